"""The varied server with further features of real libraries, and the mistakes that their histories show in them.

Followers may forward requests, storage takes several steps and can fail, and messages can overtake each other.
"""

import json

from tests.harness.scenarios.varied_raft import LEASE_S, VariedRaft

FORWARD_S = 1.2
MISTAKES = {
    "ignore-acks": "A leader counts no acknowledgement",
    "needs-every-vote": "A candidate waits for all votes",
    "needs-every-copy": "A leader waits for all copies",
    "entries-keep-timer": "A follower that is busy with entries misses the heartbeats (as in SOFAJRaft 969)",
    "candidate-stores-nothing": "A node stores only the terms that it has learnt from others (SOFAJRaft 1245)",
    "follower-reads-locally": "A follower reads its state without asking anyone",
    "follower-reads-before-apply": "A follower gets a read index, but does not wait for it (RATIS-2547)",
    "read-locally-after-restart": "A follower reads its state until it has heard from a leader",
    "read-locally-during-install": "It does so while it receives a snapshot (RATIS-2511, ra b5f0f65d)",
    "forward-again": "A follower forwards a pending write to the next leader too",
    "forward-after-timeout": "It does so only with a write that has timed out meanwhile (Open vSwitch 4.0.0)",
    "deny-forwarded": "A follower that loses its leader reports its forwarded writes as failed",
    "deny-at-transfer": "A transfer reports the pending writes as failed (as in hashicorp/raft 581)",
    "transfer-before-catch-up": "The target of a transfer campaigns at once, and no voter compares logs (ra 636)",
    "wait-for-target": "A transfer has no timeout once its target has been asked to campaign (canonical/raft 64b0b8b)",
    "lease-kept-through-transfer": "A leader serves reads under its lease during a transfer (as in braft d23dd8c)",
    "cut-at-every-append": "An append removes the entries after it",
    "append-below-snapshot": "An append overwrites what a snapshot covers",
    "install-old-snapshot": "A snapshot is installed although the log is further (as in etcd-io/raft d87942f)",
    "rejection-below-match": "A leader asserts that no rejection is below the match index (openraft fbbf37b1)",
    "ack-without-role-check": "Any node of the right term handles an acknowledgement",
    "vote-without-role-check": "Any node of the right term counts a vote (as in openraft 511f33c7)",
    "unfinished-install": "A node cannot start after a crash between two steps of an installation (RATIS-2430)",
    "unfinished-compaction": "The same for its own snapshot",
    "unfinished-truncation": "The same for a truncation (as in RATIS-2507)",
    "unfinished-vote": "The same for a term and a vote",
    "term-before-vote": "A new term is stored beside the old vote at first (hashicorp/raft 661)",
    "previous-only-in-log": "After a restart, the snapshot's last entry is not found before other ones (MicroRaft 54)",
    "one-pre-vote-a-term": "A follower that has asked for pre-votes in vain does not ask again in that term",
    "resume-mid-snapshot": "A restarted receiver accepts the next chunk, without the earlier ones",
    "wait-for-old-sender": "A receiver ignores a new leader's snapshot while it has another's chunks (NuRaft 647)",
    "leader-ignores-disk-error": "A leader counts a copy that it could not store (canonical/raft 23ed201)",
    "follower-ignores-disk-error": "A follower acknowledges one (canonical/raft 857e17e)",
    "stuck-after-disk-error": "A node keeps running after an error, but handles no more messages",
    "gap-after-disk-error": "A node goes on after an error, and leaves a gap in its file (Open vSwitch 4.0.0)",
    "ignore-failed-vote": "A node votes although it could not store that (SOFAJRaft 1243)",
    "heartbeats-at-snapshot": "A follower whose next index is the snapshot's last one gets only empty appends",
    "install-clears-vote": "Loading a snapshot clears the vote",
    "install-resets-term": "Loading a snapshot sets the term to that of the snapshot",
    "compaction-drops-vote": "The files that a compaction leaves have no vote",
    "failed-install-is-final": "After a failed load of a snapshot, the follower gets only empty appends",
    "lead-without-quorum": "A leader that hears nobody keeps a majority from electing another (openraft 2080)",
}


class LibraryRaft(VariedRaft):
    def __init__(self, config, records, write, send, now, rng):
        if unfinished := self._unfinished(records, config["bug"]):
            raise ValueError(f"the files of a {unfinished} do not fit together")
        self._disk, self._stored = write, records[-1][:2] if records else [0, None]
        if any(record[5:] == ["gap"] for record in records):
            raise ValueError("the log skips an entry")
        self._network, self.is_failing = send, False
        super().__init__(config, [record[:5] for record in records], self._write, self._send, now, rng)
        self.leader, self.is_stuck, self.has_restarted = None, False, bool(records)
        self.forwarded, self.sent_on, self.applying, self.sender, self.busy_s = {}, 0, [], None, 0
        self.pre_voted_term, self.restored_base = None, self.base
        self.given_up, self.compacted_term = set(), None
        if "lead-without-quorum" in self.bug:
            self.has = self.has - {"step-down"}

    # Storage

    @staticmethod
    def _unfinished(records, bug):
        step = records[-1][5] if records and len(records[-1]) > 5 else None
        return step if f"unfinished-{step}" in bug else None

    def _write(self, record, sync):
        if "candidate-stores-nothing" in self.bug and self.vote == self.name:
            record = [*self._stored, *record[2:]]
        if "term-before-vote" in self.bug and record[0] > self._stored[0]:
            self._disk([record[0], self._stored[1], self.last + 1, [], None], True)
        if "compaction-drops-vote" in self.bug and (record[4] or self.compacted_term == self.term):
            self.compacted_term = self.term
            record = [record[0], None, *record[2:]]
        self._stored = record[:2]
        try:
            self._disk([*record[:5], "gap"] if self.is_failing else record, sync or self.is_failing)
            self.is_failing = False
        except OSError:
            self.is_failing = "gap-after-disk-error" in self.bug
            self.is_stuck = "stuck-after-disk-error" in self.bug
            mistake = f"{self.role}-ignores-disk-error" if record[3] else "ignore-failed-vote"
            if not (self.is_stuck or self.is_failing) and mistake not in self.bug:
                raise

    def _send(self, *message, **fields):
        if not self.is_failing:
            self._network(*message, **fields)

    def _begin(self, step):
        if "several-files" in self.has:
            self.write([self.term, self.vote, self.last + 1, [], None, step], sync=True)

    def store(self, first=None, entries=()):
        if first is not None and first <= self.last:
            self._begin("truncation")
        if self.vote not in (None, self._stored[1]):
            self._begin("vote")
        super().store(first, entries)

    def compact(self, index, snapshot, log, save=True):
        if hasattr(self, "leader"):
            self._begin("install" if index > self.applied else "compaction")
        super().compact(index, snapshot, log, save)

    def install(self, index, term, snapshot):
        super().install(index, term, snapshot)
        if "install-clears-vote" in self.bug:
            self.vote = None
        if "install-resets-term" in self.bug:
            self.term = term

    def send(self, peer, kind, **fields):
        if not self.is_stuck:
            super().send(peer, kind, **fields)

    def receive(self, message):
        if not self.is_stuck:
            super().receive(message)
            self._serve_forwarded()

    def tick(self):
        if self.role == "pre-candidate":
            self.pre_voted_term = self.term
        if "one-pre-vote-a-term" in self.bug and (self.role, self.term) == ("follower", self.pre_voted_term):
            self.reset_timer()
        if not self.is_stuck:
            super().tick()
            if "slow-apply" in self.has:
                super().apply()
            self._serve_forwarded()

    def apply(self):
        if self.role == "leader" or "slow-apply" not in self.has:
            super().apply()

    # Elections and transfers

    def count_votes(self):
        if "needs-every-vote" not in self.bug or len(self.votes) > len(self.peers):
            super().count_votes()

    def on_vote(self, peer, is_current, message):
        if "vote-without-role-check" in self.bug and message["granted"] and is_current and self.role == "follower":
            self.votes.add(peer)
        super().on_vote(peer, is_current, message)

    def _is_fit(self, message):
        return ("transfer" in message and "transfer-before-catch-up" in self.bug) or super()._is_fit(message)

    def _give_up_in_time(self):
        if self.transfer and "transfer-before-catch-up" in self.bug:
            self.send(self.transfer[0], "timeout_now")
        if self.transfer and "wait-for-target" in self.bug and self.match[self.transfer[0]] == self.last:
            self.transfer = self.transfer[0], float("inf")
        super()._give_up_in_time()

    def follows(self, is_current):
        timers = self.deadline, self.heard_s
        if is_current := super().follows(is_current):
            self.leader, self.has_restarted = (self.message["from"], self.term), False
        self.busy_s = self.now() + 0.1 if self.message.get("entries") else self.busy_s
        if "entries-keep-timer" in self.bug and self.now() < self.busy_s:
            self.deadline, self.heard_s = timers
        return is_current

    # Replication

    def replicate(self, peer):
        at = self.next[peer]
        if (peer, self.term) in self.given_up or (at == self.base and "heartbeats-at-snapshot" in self.bug):
            self.send(peer, "append", previous=[self.last + 1, -1], entries=[], commit=0)
        elif at <= self.base and "whole-snapshot" in self.has:
            self.send(peer, "install", last=[self.base, self.log[0][0]], offset=0, data=self.snapshot, done=True)
        elif at <= self.last or "no-heartbeats" not in self.bug:
            super().replicate(peer)

    def advance_commit(self):
        is_held_up = "needs-every-copy" in self.bug and min(self.match.values()) <= self.commit
        if not is_held_up and "ignore-acks" not in self.bug:
            super().advance_commit()

    def on_append(self, peer, is_current, message):
        (index, term), entries = message["previous"], message["entries"]
        if is_current and entries and "cut-at-every-append" in self.bug and self.term_at(index) == term:
            self.store(index + 1, entries)
        if is_current and entries and "append-below-snapshot" in self.bug and index < self.base:
            self.store(index + 1, entries)
        is_at_snapshot = self.base and index <= self.base == self.restored_base < self.last
        if is_at_snapshot and "previous-only-in-log" in self.bug:
            message = message | {"previous": [self.base, -1]}  # which matches no entry
        super().on_append(peer, is_current, message)

    def on_appended(self, peer, is_current, message):
        is_mine = message["asked"] == self.term
        if is_mine and "failed" in message and "failed-install-is-final" in self.bug:
            self.given_up.add((peer, self.term))
        if is_mine and self.role == "leader" and self.next[peer] == self.base and "heartbeats-at-snapshot" in self.bug:
            message = message | {"hint": self.base, "rejected": self.base, "term_begins": self.base}
        if is_mine and "ack-without-role-check" in self.bug and message.get("match") is not None:
            self.next[peer] = self.next[peer]
        if is_mine and self.role == "leader" and "rejection-below-match" in self.bug and "rejected" in message:
            assert message["rejected"] > self.match[peer], "a rejection below the match index"
        super().on_appended(peer, is_current, message)

    def on_install(self, peer, is_current, message):
        (index, term), offset = message["last"], message["offset"]
        if is_current and "install-old-snapshot" in self.bug and message["done"] and not offset:
            self.install(index, term, message["data"])
        if "resume-mid-snapshot" in self.bug and offset and self.incoming[0] is None:
            self.incoming = [index, " " * offset]
        if "wait-for-old-sender" in self.bug and self.incoming[1] and self.sender != (peer, message["term"]):
            return self.follows(is_current)
        self.sender = peer, message["term"]
        if is_current and message["done"] and "outlives-failed-install" in self.has and not self._download():
            self.incoming = [None, ""]
            return self.send(peer, "appended", index=index, offset=0, failed=True, asked=message["term"])
        return super().on_install(peer, is_current, message)

    def _download(self):
        try:
            self._disk([self.term, self.vote, self.last + 1, [], None, "download"], True)
        except OSError:
            return False
        return True

    # Clients

    def request(self, request, respond):
        op = request["op"]
        if op == "transfer" and self.role == "leader" and "deny-at-transfer" in self.bug:
            while self.waiting:
                self.waiting.popitem()[1]({"error": "transferring"})
        if op == "read" and self._reads_locally():
            return respond(json.loads(json.dumps(self.execute(**request))))
        if op in ("status", "log", "transfer") or not (self._known_leader() and "forwards" in self.has):
            return super().request(request, respond)
        self.sent_on += 1
        self.forwarded[number := f"{self.now()} {self.sent_on}"] = self.leader, request, respond
        return self.send(self.leader[0], "forward", number=number, request=request)

    def _known_leader(self):
        return self.leader if self.role == "follower" and self.leader and self.leader[1] == self.term else None

    def _reads_locally(self):
        if self.role == "leader":
            has_lease = sorted(self.responded_s.values())[1 - self.majority] > self.now() - LEASE_S
            return self.transfer and has_lease and "lease-kept-through-transfer" in self.bug
        return (
            "follower-reads-locally" in self.bug
            or ("read-locally-after-restart" in self.bug and self.has_restarted)
            or ("read-locally-during-install" in self.bug and self.incoming[1])
        )

    def on_forward(self, peer, is_current, message):
        def respond(response):
            self.send(peer, "forwarded", number=message["number"], response=response, index=self.applied)

        VariedRaft.request(self, message["request"], respond)

    def on_forwarded(self, peer, is_current, message):
        if pending := self.forwarded.pop(message["number"], None):
            _, request, respond = pending
            if request["op"] == "read" and "error" not in message["response"]:
                self.applying.append((message["index"], request, respond))
            else:
                respond(message["response"])

    def _serve_forwarded(self):
        for each in [*self.applying]:
            index, request, respond = each
            if index <= self.applied or "follower-reads-before-apply" in self.bug:
                self.applying.remove(each)
                respond(json.loads(json.dumps(self.execute(**request))))
        for number, (leader, request, respond) in [*self.forwarded.items()]:
            if leader == self._known_leader():
                continue
            if request["op"] == "read" or "deny-forwarded" in self.bug:
                self.forwarded.pop(number)[2]({"error": "not-leader"})
            elif self._known_leader() or self.role == "leader":
                del self.forwarded[number]
                has_timed_out = self.now() > float(number.split()[0]) + FORWARD_S
                if "forward-again" in self.bug or ("forward-after-timeout" in self.bug and has_timed_out):
                    self.request(request, respond)
