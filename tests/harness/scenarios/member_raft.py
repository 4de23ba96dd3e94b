"""The varied server with the three lawful ways to change members, and with mistakes in them.

A configuration is a write to one key, so snapshots carry it. It takes effect when it is appended, or with `on-apply`
when it is applied. With `joint`, voters change through a joint configuration, which with `joint-needs-retry` a
new leader leaves only if it is asked again.
"""

import json

from tests.harness.scenarios.library_raft import LibraryRaft

KEY = "members"
WAYS = ("on-append", "on-apply", "joint")
MISTAKES = {
    "truncation-keeps-members": "A configuration stays in force after its entry was replaced (ra 82e5ca2f)",
    "restart-forgets-members": "A restarted node uses the first configuration until it is sent another",
    "restore-forgets-members": "A node that restarts from a snapshot uses the first configuration",
    "install-keeps-members": "An installed snapshot does not replace the configuration",
    "snapshot-has-newest-members": "A snapshot has the latest configuration, committed or not (canonical/raft 250)",
    "install-keeps-later-members": "A configuration beyond an installed snapshot stays in force (openraft 1808)",
    "snapshot-lacks-own-change": "A snapshot that ends with a change has the configuration before it",
    "skip-inherited-change": "A change that is applied in a later term than its own has no effect",
    "change-clears-vote": "A new configuration resets the vote",
    "one-voter-reads-locally": "A leader confirms no read if there is one voter, although that is another node",
    "last-voter-waits": "A read waits for a response although there is no other voter",
    "learners-confirm-reads": "A learner's response confirms a read",
    "removed-nodes-confirm-reads": "A leader goes on sending heartbeats to a removed node, which confirms reads",
    "overlapping-changes": "A change is accepted before the last one is committed",
    "early-change": "A change is accepted before the leader has committed an entry of its term",
    "count-learner-copies": "A learner's acknowledgement counts",
    "count-learner-votes": "A learner's vote counts",
    "count-removed-votes": "A candidate asks a removed node too, and counts its vote (NATS f618bca80)",
    "count-removed-copies": "A leader goes on sending entries to a removed node, and counts its copy",
    "count-removed-leader": "A leader that is no voter counts its own copy",
    "removed-leader-stays": "It refuses writes, and goes on sending heartbeats (etcd-io/raft 72d62a1)",
    "learner-abstains": "A node that takes itself for a learner does not vote",
    "refuse-strangers": "A voter ignores a candidate that it does not know as a voter",
    "keep-removed-match": "A leader remembers the match index of a removed node, and never backs up below it",
    "joiner-gives-up": "An empty node whose election timer fires before it is added is stuck (as in NATS 8b006f5ba)",
    "skip-silent-members": "A new leader gives up on a member that does not respond at first (as in NATS 91600e5f0)",
}
RESULTS = {"add_member": "voters", "promote_learner": "voters", "add_learner": "learners", "remove_member": None}


def _configuration(voters=(), learners=(), outgoing=()):
    return {"voters": sorted(voters), "learners": sorted(learners), "outgoing": sorted(outgoing)}


class MemberRaft(LibraryRaft):
    def __init__(self, config, records, write, send, now, rng):
        self.exit, self.first = config["exit"], _configuration(() if config["joins"] else config["members"])
        self.pinned = self.first if records and "restart-forgets-members" in config["bug"] else None
        self.responses, self.elected_s, self.was_member, self.started_s = [], 0, False, now()
        self.last_change = None, None
        super().__init__(config, records, write, send, now, rng)
        if "restore-forgets-members" in self.bug and self.base and not self._changes(self.base):
            self.pinned = self.first
        self.shown = [self.members]

    # Configurations

    def _changes(self, since):
        entries = enumerate(self.log[since - self.base + 1 :], since + 1)
        return [(index, command["value"]) for index, (_, command) in entries if command and command["key"] == KEY]

    @property
    def members(self):
        """A change in the log proves that the one before it is committed."""
        pending = self._changes(self.applied)[: -1 if "on-apply" in self.has else None]
        return self.pinned or (pending[-1][1] if pending else self.data.get(KEY, self.first))

    def _is(self, node, *lists):
        return any(node in self.members[name] for name in lists or ("voters", "outgoing", "learners"))

    def _is_voter(self, node):
        return self._is(node, "voters", "outgoing")

    def _is_majority(self, nodes, extra=()):
        electorates = (voters for name in ("voters", "outgoing") if (voters := self.members[name]))
        return all(len({*nodes} & {*voters, *extra}) > len({*voters, *extra}) // 2 for voters in electorates)

    def store(self, first=None, entries=()):
        before, is_cut = self.members, first is not None and first <= self.last
        super().store(first, entries)
        if is_cut and "truncation-keeps-members" in self.bug and self.members != before:
            self.pinned = before
        if any(command["key"] == KEY for _, command in entries):
            self.pinned = None
            self.vote = None if "change-clears-vote" in self.bug else self.vote

    def execute(self, op, key, **fields):
        is_change = (op, key) == ("write", KEY)
        if is_change:
            self.last_change = self.applied, self.data.get(KEY, self.first)
        if is_change and "skip-inherited-change" in self.bug and self.term_at(self.applied) < self.term:
            return {}
        return super().execute(op, key, **fields)

    def install(self, index, term, snapshot):
        before = self.members
        keeps = "install-keeps-members" in self.bug and before["voters"]
        if "install-keeps-later-members" in self.bug:
            keeps = any(position > index for position, _ in self._changes(self.base))
        super().install(index, term, snapshot)
        self.pinned = before if keeps else None

    def compact(self, index, snapshot, log, save=True):
        if "snapshot-has-newest-members" in self.bug and index <= self.applied and self._changes(index):
            snapshot = json.dumps(json.loads(snapshot) | {KEY: self.members}, sort_keys=True)
        if "snapshot-lacks-own-change" in self.bug and self.last_change[0] == index:
            snapshot = json.dumps(json.loads(snapshot) | {KEY: self.last_change[1]}, sort_keys=True)
        super().compact(index, snapshot, log, save)

    # Elections

    def tick(self):
        if self.role != "leader" and not self._is_voter(self.name) and not self._may_be_needed():
            self.is_stuck |= "joiner-gives-up" in self.bug and not self.last and self.now() > self.started_s + 1
            self.reset_timer()
        if self.role == "candidate":
            self.count_votes()
        if self.role == "pre-candidate" and self._has_votes():  # it is the only voter
            self._campaign()
        super().tick()
        self.shown = [self.shown[-1], self.members]
        self._finish_change()

    def _hears_majority(self):
        return super()._hears_majority() or self._is_majority(self._heard())

    def _may_be_needed(self):
        """A node whose removal is not committed may have the only complete log (dissertation, 4.2.2)."""
        return bool(self._changes(self.applied)) and self.name in self.data.get(KEY, self.first)["voters"]

    def send(self, peer, kind, **fields):
        if kind not in ("request_vote", "pre_vote") or self._is(peer) or "count-removed-votes" in self.bug:
            super().send(peer, kind, **fields)

    def receive(self, message):
        is_asked, is_learner = message["kind"] in ("request_vote", "pre_vote"), self._is(self.name, "learners")
        if is_asked and is_learner and "learner-abstains" in self.bug:
            return
        if is_asked and not self._is_voter(message["from"]) and "refuse-strangers" in self.bug:
            return
        super().receive(message)
        self._finish_change()

    def _has_votes(self):
        extra = self.members["learners"] if "count-learner-votes" in self.bug else ()
        return self._is_majority(self.votes, self._removed() if "count-removed-votes" in self.bug else extra)

    def _removed(self):
        return [peer for peer in self.peers if not self._is(peer)]

    def on_pre_voted(self, peer, is_current, message):
        if (self.role, self.term, True) == ("pre-candidate", message["asked"], message["granted"]):
            self.votes.add(peer)
            if self._has_votes():
                self._campaign()

    def count_votes(self):
        if self._has_votes():
            self.votes, self.elected_s = {self.name, *self.peers}, self.now()
            super().count_votes()

    # Replication

    def replicate(self, peer):
        if "keep-removed-match" in self.bug:
            self.next[peer] = max(self.next[peer], self.match[peer] + 1)
        is_silent = self.responded_s[peer] <= self.elected_s + 0.01 < self.now() - 0.1 and self.term > 1
        if is_silent and "skip-silent-members" in self.bug and self.elected_s:
            return
        is_leaving = self._changes(self.applied) and peer in self.data.get(KEY, self.first)["voters"]
        if self._is(peer) or is_leaving or self.bug & {"count-removed-copies", "removed-nodes-confirm-reads"}:
            super().replicate(peer)

    def _is_confirmed(self, heartbeat):
        responded = [self.name, *(peer for peer in self.peers if self.confirmed[peer] >= heartbeat)]
        is_alone = len(self.members["voters"]) == 1 and not self.members["outgoing"]
        if is_alone and self.bug & {"one-voter-reads-locally", "last-voter-waits"}:
            return "one-voter-reads-locally" in self.bug
        extra = self.members["learners"] if "learners-confirm-reads" in self.bug else ()
        return self._is_majority(responded, self._removed() if "removed-nodes-confirm-reads" in self.bug else extra)

    def advance_commit(self):
        extra = self.members["learners"] if "count-learner-copies" in self.bug else []
        extra = [self.name] if "count-removed-leader" in self.bug else extra
        extra = self._removed() if "count-removed-copies" in self.bug else extra
        copies = {**self.match, self.name: self.last}
        for index in range(self.last, self.commit, -1):
            holders = [node for node, match in copies.items() if match >= index]
            is_enough = self._is_majority(holders, extra) or self._is_enough_half(holders, extra)
            if self.term_at(index) == self.term and is_enough:
                self.commit = index
                return

    def _is_enough_half(self, holders, extra):
        voters = {*self.members["voters"], *extra}
        return "half-commits" in self.has and 2 * len(voters.intersection(holders)) >= len(self.members["voters"])

    # Changes

    def _append(self, members):
        for peer in (each for each in self.peers if not self._is(each) and "keep-removed-match" not in self.bug):
            self.match[peer], self.next[peer] = 0, self.last + 1
        self.store(entries=[[self.term, {"op": "write", "key": KEY, "value": members}]])

    def _change(self, kind, node, respond):
        is_open = self._changes(self.applied) or self.members["outgoing"]
        if self.term_at(self.commit) != self.term and "early-change" not in self.bug:
            return respond({"error": "not-ready"})
        if self.members["outgoing"] and "joint-needs-retry" in self.has and not self._changes(self.applied):
            return self.responses.append((self.term, respond))
        if is_open and "overlapping-changes" not in self.bug:
            return respond({"error": "change-under-way"})
        lists = {name: {*self.members[name]} - {node} for name in ("voters", "learners")}
        lists.get(RESULTS[kind], set()).add(node)
        is_joint = "joint" in self.has and lists["voters"] != {*self.members["voters"]}
        self._append(_configuration(**lists, outgoing=self.members["voters"] * is_joint))
        return self.responses.append((self.term, respond))

    def _finish_change(self):
        is_committed = not self._changes(self.applied)
        if self.role == "leader" and is_committed and self.members["outgoing"]:
            if "joint-needs-retry" not in self.has or any(term == self.term for term, _ in self.responses):
                self._append(self.members | {"outgoing": []})
        elif self.role == "leader" and is_committed:
            while self.responses:
                term, respond = self.responses.pop()
                if term == self.term:
                    respond({})
            if not self._is_voter(self.name) and "removed-leader-stays" not in self.bug:
                for peer in self.peers:
                    self.replicate(peer)
                self.role = "follower"
        is_out = is_committed and not self._is(self.name)
        if is_out and self.was_member and self.role != "leader" and "exits-on-removal" in self.has:
            self.exit()
        self.was_member |= is_committed and not is_out and self.term_at(self.applied) == self.term > 0

    def status(self):
        return super().status() | (self.shown[0] if "late-status" in self.has else self.members)

    def request(self, request, respond):
        if request["op"] in RESULTS and self.role == "leader":
            return self._change(request["op"], request["node"], respond)
        is_blocked = self.role == "leader" and not self._is_voter(self.name) and not self._changes(self.applied)
        if request["op"] in RESULTS or (is_blocked and request["op"] not in ("status", "log")):
            return respond({"error": "not-leader"})
        return super().request(request, respond)
