"""A model of Raft in virtual time, which the real monitor polls, and which knows the invariants that it has broken.

It has every weakness that a poll must allow for: fields and entries are read one by one while it moves on, terms are
reported before they are synced, indexes fall in a restart, logs are compacted, and nodes are replaced.
"""

import json
from dataclasses import dataclass, field
from random import Random

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.polled_invariants import PolledInvariants
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.world.virtual import VirtualWorld
from tests.workloads.memory_system import make_nodes

NODES = make_nodes(3)
STEP_S = 0.03
FIELDS = ("role", "term", "vote", "commit", "applied", "last_index", "last_term", "hash")


@dataclass(eq=False)
class Server:
    name: str
    role: str = "follower"
    term: int = 0
    vote: str | None = None
    log: list = field(default_factory=list)
    """Pairs of a term and a value."""
    commit: int = 0
    state: list = field(default_factory=list)
    snapshot: int = 0
    disk: tuple = (0, None)
    is_up: bool = True

    applied = property(lambda self: len(self.state))
    hash = property(lambda self: repr(self.state))
    last_index = property(lambda self: len(self.log))
    last_term = property(lambda self: self.log[-1][0] if self.log else 0)


class ModelRaft:
    name, implements_raft = "model", True

    def __init__(self, seed, mistake=""):
        self.world, self.rng, self.mistake = VirtualWorld(seed), Random(seed), mistake
        self.servers = {node.name: Server(node.name) for node in NODES}
        self.order = self.rng.sample(FIELDS, len(FIELDS))
        self.isolated, self.fault = None, None
        self.lines, self.events, self.broken = [], [], set()
        self._leaders, self._votes, self._committed, self._entries, self._states = {}, {}, {}, {}, {}
        self._commit_terms = {}
        self.monitor = Monitor(
            self.world, self, NODES, lambda line: self.lines.append(json.loads(line)), wall_base_ns=0
        )

    # The plug-in's interface

    async def status(self, world, node, *, timeout_s):
        fields = {}
        for name in self.order:
            await world.sleep(self.rng.choice((0, 0, 0.02)))
            if not self.servers[node.name].is_up:
                return None
            fields[name] = getattr(self.servers[node.name], name)
        return Status(id=node.name, **fields)

    async def log_entries(self, world, node, first, last, *, group, timeout_s):
        entries = []
        for index in range(first, last + 1):
            server = self.servers[node.name]
            if server.snapshot < index <= len(server.log):
                entries.append((index, *server.log[index - 1]))
                await world.sleep(self.rng.choice((0, 0, 0, 0.01)))
        return entries

    # Raft

    def _peers(self, server):
        reachable = [each for each in self.servers.values() if each.is_up and each.name != self.isolated]
        return [each for each in reachable if each is not server] if server in reachable else []

    def _learn(self, server, term):
        if term > server.term:
            server.term, server.vote, server.role = term, None, "follower"

    def _campaign(self, server):
        server.term, server.vote, server.role = server.term + 1, server.name, "candidate"
        server.disk, votes = (server.term, server.vote), 1
        for peer in self.rng.sample(peers := self._peers(server), self.rng.randint(min(1, len(peers)), len(peers))):
            self._learn(peer, server.term)
            is_behind = (server.last_term, server.last_index) < (peer.last_term, peer.last_index)
            is_free = peer.vote is None or self.mistake == "votes twice"
            if peer.term == server.term and is_free and (not is_behind or self.mistake == "ignores the log"):
                peer.role, peer.vote, peer.disk, votes = "follower", server.name, (peer.term, server.name), votes + 1
        if votes >= (1 if self.mistake == "needs no majority" else 2):
            server.role = "leader"
            server.log.append((server.term, server.name))

    def _replicate(self, leader):
        leader.log.append((leader.term, self.rng.random()))
        copies = 1
        for peer in self._peers(leader):
            if peer.term > leader.term:
                return self._learn(leader, peer.term)
            self._learn(peer, leader.term)
            peer.role, peer.disk, copies = "follower", (peer.term, peer.vote), copies + 1
            kept = peer.log[: len(leader.log) - 1] if self.mistake == "keeps conflicts" else []
            peer.log, peer.commit = kept + leader.log[len(kept) :], max(peer.commit, leader.commit)
        if copies > 1 or self.mistake == "commits alone":
            leader.commit = len(leader.log)
        return None

    def _step(self):
        server = self.rng.choice([each for each in self.servers.values() if each.is_up])
        hears_leader = any(each.role == "leader" for each in self._peers(server))
        if server.role == "leader":
            self._replicate(server)
        elif self.rng.random() < (0.01 if hears_leader else 0.15):
            self._campaign(server)
        for each in self.servers.values():
            for _, value in each.log[each.applied : each.commit]:
                is_wrong = self.mistake == "applies wrongly" and each.name == "n2" and each.applied == 20
                each.state.append(None if is_wrong else value)
        if self.rng.random() < 0.02:
            server.snapshot = max(server.snapshot, server.applied)
            if self.mistake == "a snapshot clears its vote" and server.role == "follower" and server.vote:
                server.vote, server.disk = None, (server.term, None)
                self.broken.add("votes-are-final")

    # Faults

    def _record(self, kind, action, server, type):
        effects = {"kill": ["stops-process"], "replace": ["stops-process", "replaces-node"]}[kind]
        event = Event(
            index=len(self.events), time=self.world.now(), process=NEMESIS, type=type, f=kind, effects=effects,
            value={"action": action, "targets": [server.name]}, fault=f"f{len(self.events) // 4}",
        )  # fmt: skip
        self.events.append(event)
        self.monitor.observe(event)

    def _restart(self, kind, old):
        term, vote = {"forgets its term": (1, None), "forgets its vote": (old.disk[0], None)}.get(
            self.mistake, old.disk
        )
        new = Server(old.name, term=term, vote=vote, disk=(term, vote), log=old.log, snapshot=old.snapshot)
        new.state, new.commit = old.state[: old.snapshot], old.snapshot
        if kind == "replace":  # it catches up, and has no say until a term in which it has never voted
            leader = self._newest_leader()
            new = Server(old.name, term=leader.term, vote="nobody", disk=(leader.term, "nobody"), log=[*leader.log])
        elif term < old.disk[0] or (term, vote) != old.disk:
            self.broken |= {"terms-are-kept", "votes-are-kept"} if term < old.disk[0] else {"votes-are-kept"}
        self.servers[old.name] = new

    async def _inject_faults(self):
        while True:
            await self.world.sleep(self.rng.uniform(0.1, 2.5))
            server = self.rng.choice([*self.servers.values()])
            if self.rng.random() < 0.5:
                self.isolated = server.name
                await self.world.sleep(self.rng.uniform(0.1, 2))
                self.isolated = None
                continue
            kind = "kill" if self.mistake or self.rng.random() < 0.7 else "replace"
            self._record(kind, "begin", server, EventType.INVOKE)
            server.is_up, server.role = False, "follower"
            self._record(kind, "begin", server, EventType.OK)
            await self.world.sleep(self.rng.uniform(0.05, 1))
            while kind == "replace" and not self._newest_leader():
                await self.world.sleep(STEP_S)
            self._record(kind, "end", server, EventType.INVOKE)
            self._restart(kind, server)
            self._record(kind, "end", server, EventType.OK)

    def _newest_leader(self):
        term = max(each.term for each in self.servers.values())
        return next((each for each in self.servers.values() if (each.role, each.term) == ("leader", term)), None)

    # The oracle

    def _judge(self):
        def agree(rule, known, key, value):
            if known.setdefault(key, value) != value:
                self.broken.add(rule)

        for each in self.servers.values():
            if each.vote is not None:
                agree("one-vote-a-term", self._votes, (each.name, each.term), each.vote)
            agree("same-log-same-state", self._states, each.applied, each.state[:])
            for index, entry in enumerate(each.log[: each.commit]):
                agree("committed-for-good", self._committed, index, entry)
                self._commit_terms.setdefault((index, entry), each.term)  # a deposed leader may commit a second one
            if each.log:
                agree("logs-match", self._entries, (each.last_index, each.last_term), each.log[:])
            if each.role == "leader":
                agree("one-leader-a-term", self._leaders, each.term, each.name)
                earlier = (commit for commit, term in self._commit_terms.items() if term < each.term)
                if any(each.log[index : index + 1] != [entry] for index, entry in earlier):
                    self.broken.add("leaders-are-complete")

    def run(self, seconds, withdrawn=()):
        """Returns the checker's result. Only a model with a mistake asks its oracle, which is slow."""

        async def main():
            self.monitor.watch_raft()
            self.monitor.start()
            faults = self.world.spawn(self._inject_faults(), name="faults")
            while self.world.now() < seconds * 1e9:
                await self.world.sleep(STEP_S)
                self._step()
                if self.mistake:
                    self._judge()
            faults.cancel()
            self.monitor.stop()
            self.monitor.raise_error()

        self.world.run(main())
        return PolledInvariants(withdrawn).check(Recording(History(self.events), statuses=self.lines), Budget())
