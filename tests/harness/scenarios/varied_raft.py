"""The textbook server with the lawful variations of real libraries, further mistakes, and several mistakes at once."""

import json
from collections import deque

from benchmarks.raft_invariants.textbook import Raft

LEASE_S, QUORUM_S, TRANSFER_S = 0.3, 0.6, 0.6
PRE_VOTE_S = 0.15
"""With `prompt-pre-votes`, a request for a pre-vote times out after this long."""
NO_OP = {"op": "read", "key": ""}
MISTAKES = {
    "append-clears-vote": "An accepted append resets votedFor",
    "ack-before-sync": "A follower responds to an append, and then syncs it",
    "commit-without-bound": "A follower adopts the leader's commit index",
    "count-old-acks": "An acknowledgement of an earlier term counts",
    "read-before-own-commit": "A new leader serves reads before it has committed an entry",
    "late-response-confirms-read": "Any response that arrives after a read confirms it",
    "read-joins-round": "A read shares the round of heartbeats that an earlier read is waiting for",
    "old-term-confirms-read": "A response of an earlier term confirms a read",
    "campaign-with-term-zero": "A candidate whose whole log is in its snapshot asks with last term 0",
    "replaced-entries-return": "A truncation is not stored",
    "rewrite-term": "The term is rewritten in place, so a crash in that sync loses it",
    "rewrite-log": "A truncation rewrites the log in place",
    "discard-log-first": "The log is deleted before a received snapshot is on disk",
    "never-send-snapshot": "A follower that needs a snapshot gets only heartbeats",
    "never-give-up-transfer": "A failed transfer blocks writes for good",
    "keep-transfer": "A transfer that a step-down has interrupted blocks writes for good",
}


class Mistakes(frozenset):
    """Equals each of its names, since the textbook server compares its one mistake with `==`."""

    __hash__ = frozenset.__hash__

    def __eq__(self, name):
        return name in self

    def __ne__(self, name):
        return name not in self


class VariedRaft(Raft):
    def __init__(self, config, records, write, send, now, rng):
        self.has = config["variations"]
        super().__init__({**config, "bug": Mistakes(config["bug"].split("+"))}, records, write, send, now, rng)
        self._recover_wrongly(records, config.get("torn"))
        self.heard_s, self.round, self.reads, self.transfer, self.message = -LEASE_S, 0, [], None, {}
        self.is_deferring = False
        self.published = deque([super().status()], maxlen=2)

    def _recover_wrongly(self, records, torn):
        if "replaced-entries-return" in self.bug:
            log = {}
            for *_, first, entries, snapshot in records:
                log = (log if snapshot is None else {}) | dict(enumerate(entries, first))
            self.log += [log[index] for index in sorted(log) if index > self.last]
        if torn:
            _, _, first, entries, snapshot = torn
            if "rewrite-term" in self.bug and not entries:
                self.term, self.vote = 0, None
            is_truncation = snapshot is None and first <= self.last
            if ("rewrite-log" in self.bug and is_truncation) or ("discard-log-first" in self.bug and snapshot):
                self.compact(0, "{}", [[0, None]])
                self.commit, self.applied, self.data = 0, 0, {}

    def store(self, first=None, entries=()):
        if not self.is_deferring:
            return super().store(first, entries)
        self.log[first - self.base :] = entries
        return self.write([self.term, self.vote, first, entries, None], sync=False)

    def send(self, peer, kind, **fields):
        if kind == "appended":
            fields["round"] = self.message["round"]
            if fields.get("match", 0) is None:
                index = self.message["previous"][0]
                own = (at for at in range(self.base + 1, index + 1) if self.term_at(at) == self.term_at(index))
                fields |= {"rejected": index, "term_begins": min(next(own, index), self.last + 1)}
        if kind in ("request_vote", "pre_vote") and "campaign-with-term-zero" in self.bug and len(self.log) == 1:
            fields["last"] = [0, self.last]
        if kind == "pre_voted":
            fields["was_waiting"] = self.now() > self.message["asked_s"] + PRE_VOTE_S
        super().send(peer, kind, **{"round": self.round, **fields})

    # Elections

    def tick(self):
        if self.role == "leader":
            self._give_up_in_time()
        if "pre-vote" in self.has and self.role != "leader" and self.now() > self.deadline:
            self.role, self.votes = "pre-candidate", {self.name}
            self.reset_timer()
            for peer in self.peers:
                self.send(peer, "pre_vote", last=[self.log[-1][0], self.last], asked_s=self.now())
        else:
            super().tick()
        self._serve_reads()
        if "late-status" in self.has:
            self.published.append(super().status())

    def _heard(self):
        return [self.name, *(peer for peer, heard_s in self.responded_s.items() if heard_s >= self.now() - QUORUM_S)]

    def _hears_majority(self):
        return len(self._heard()) >= self.majority

    def _give_up_in_time(self):
        if "step-down" in self.has and not self._hears_majority():
            self.role = "follower"
            self.reset_timer()
        elif self.transfer and self.now() > self.transfer[1] and "never-give-up-transfer" not in self.bug:
            self.transfer = None
        elif self.transfer and self.match[self.transfer[0]] == self.last:
            self.send(self.transfer[0], "timeout_now")

    def _campaign(self, **fields):
        self.term, self.role, self.votes, self.vote = self.term + 1, "candidate", {self.name}, self.name
        self.store()
        self.reset_timer()
        for peer in self.peers:
            self.send(peer, "request_vote", last=[self.log[-1][0], self.last], **fields)

    def receive(self, message):
        self.message, kind = message, message["kind"]
        has_leader = self.role == "leader" or self.now() < self.heard_s + LEASE_S
        if kind == "pre_vote":
            granted = not has_leader and message["term"] >= self.term and self._is_fit(message)
            self.send(message["from"], "pre_voted", granted=granted, asked=message["term"])
        elif kind == "pre_voted" and "prompt-pre-votes" in self.has and self.message["was_waiting"]:
            pass
        elif not (kind == "request_vote" and has_leader and "sticky" in self.has and "transfer" not in message):
            super().receive(message)
        self._serve_reads()

    def _is_fit(self, message):
        if "vote-by-length" in self.bug:
            return message["last"][1] >= self.last
        return "vote-without-log-check" in self.bug or message["last"] >= [self.log[-1][0], self.last]

    def on_request_vote(self, peer, is_current, message):
        super().on_request_vote(peer, is_current, {"last": [self.term + 1, 0] if self._is_fit(message) else [-1, 0]})

    def on_pre_voted(self, peer, is_current, message):
        if (self.role, self.term, True) == ("pre-candidate", message["asked"], message["granted"]):
            self.votes.add(peer)
            if len(self.votes) >= self.majority:
                self._campaign()

    def on_timeout_now(self, peer, is_current, message):
        if is_current:
            self._campaign(transfer=True)

    def count_votes(self):
        if len(self.votes) < self.majority - ("short-majority" in self.bug):
            return
        self.role, self.next, self.offsets = "leader", dict.fromkeys(self.peers, self.last + 1), {}
        self.match = self.match if "keep-match" in self.bug else dict.fromkeys(self.peers, 0)
        self.responded_s, self.confirmed = dict.fromkeys(self.peers, self.now()), dict.fromkeys(self.peers, 0)
        if "rounds-by-term" in self.has:
            self.round = 0
        is_stuck = self.transfer and self.bug & {"keep-transfer", "never-give-up-transfer"}
        self.transfer = (self.transfer[0], float("inf")) if is_stuck else None
        if "first-entry" in self.has:
            self.store(entries=[[self.term, NO_OP]])
        self.tick()

    def follows(self, is_current):
        if is_current := super().follows(is_current):
            self.heard_s = self.now()
        return is_current

    # Replication

    def replicate(self, peer):
        at = self.next[peer]
        if at > self.base:
            size = 1 if "batch-of-one" in self.has else None if "whole-batch" in self.has else 50
            entries = self.log[at - self.base :][:size]
            self.send(peer, "append", previous=[at - 1, self.term_at(at - 1)], entries=entries, commit=self.commit)
        elif "never-send-snapshot" in self.bug:
            self.send(peer, "append", previous=[self.last, self.log[-1][0]], entries=[], commit=0)
        else:
            super().replicate(peer)

    def on_append(self, peer, is_current, message):
        index, term = message["previous"]
        is_accepted, end = is_current and self.term_at(index) == term, (self.last, self.log[-1][0])
        self.is_deferring = "ack-before-sync" in self.bug
        super().on_append(peer, is_current, message)
        was_deferring, self.is_deferring = self.is_deferring, False
        if was_deferring and end != (self.last, self.log[-1][0]):
            self.store()
        if is_accepted and "append-clears-vote" in self.bug:
            self.vote = None
        if is_accepted and "commit-without-bound" in self.bug:
            self.commit = max(self.commit, message["commit"])

    def on_appended(self, peer, is_current, message):
        is_old = message["asked"] != self.term
        if self.role == "leader" and is_old and "old-term-confirms-read" in self.bug:
            self.confirmed[peer] = message["round"]
        if self.role != "leader" or (is_old and not (message.get("match") and "count-old-acks" in self.bug)):
            return
        before = self.next[peer], dict(self.offsets)
        self.responded_s[peer] = self.now()
        self.confirmed[peer] = self.round if "late-response-confirms-read" in self.bug else message["round"]
        if "rejected" in message and self.has & {"back-up-by-entry", "back-up-by-term"} and self.bug != "no-back-up":
            hint = message["term_begins"] if "back-up-by-term" in self.has else message["rejected"]
            self.next[peer] = max(min(self.next[peer], hint), 1)
        else:
            super().on_appended(peer, is_current, message | {"asked": self.term})
        if "eager" in self.has and before != (self.next[peer], self.offsets) and self.next[peer] <= self.last:
            self.replicate(peer)

    def install(self, index, term, snapshot):
        bug, names = self.bug, {"cut-at-snapshot", "keep-log-after-snapshot"}
        self.bug = next(iter(bug & names), bug)  # the base class looks these up in a dictionary
        super().install(index, term, snapshot)
        self.bug = bug

    # Clients

    def status(self):
        if "late-vote-status" in self.has and self.log[-1][0] < self.term:  # a vote shows with the first entry
            return super().status() | {"vote": None}
        return self.published[0] if "late-status" in self.has else super().status()

    def request(self, request, respond):
        op, last = request["op"], self.last
        if self.role != "leader" or op in ("status", "log"):
            return super().request(request, respond)
        if op == "transfer":
            self.transfer = self.transfer or (request["to"], self.now() + TRANSFER_S)
            return respond({})
        if op != "read" and self.transfer:
            return respond({"error": "transferring"})
        if op == "read" and "heartbeat-reads" in self.has and "local-reads" not in self.bug:
            if not (self.reads and "read-joins-round" in self.bug):
                self.round += 1
            self.reads.append((self.term, self.round, request, respond))
            if self.log[-1][0] != self.term:
                self.store(entries=[[self.term, NO_OP]])
        else:
            super().request(request, respond)
        for peer in self.peers if "eager" in self.has else ():
            if self.next[peer] > last:
                self.replicate(peer)
        return None

    def _is_confirmed(self, heartbeat):
        return sorted(self.confirmed.values())[1 - self.majority] >= heartbeat

    def _serve_reads(self):
        while self.reads:
            term, needed, request, respond = self.reads[0]
            if (self.role, self.term) != ("leader", term):
                respond({"error": "not-leader"})
            else:
                is_ready = self.term_at(self.commit) == term or "read-before-own-commit" in self.bug
                if not is_ready or not self._is_confirmed(needed):
                    return
                respond(json.loads(json.dumps(self.execute(**request))))
            del self.reads[0]
