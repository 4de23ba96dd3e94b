"""Model nodes that consist only of logs. They violate no invariant unless a test makes them, so the trace checkers
must accept their traces."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random
from typing import Any

NODES = ("n1", "n2", "n3", "n4", "n5")
FIRST = (NODES, (), ())
"""Voters, outgoing, learners."""
Entry = tuple[int, Any]
"""Its term, and the members that it names, if any."""


@dataclass
class Disk:
    term: int = 0
    log: list[Entry] = field(default_factory=list)
    snapshot: int = 0
    """The index of its last entry."""


@dataclass
class Node:
    name: str
    term: int = 0
    log: list[Entry] = field(default_factory=list)
    commit: int = 0
    durable: int = 0
    snapshot: int = 0
    leads: bool = False
    pid: int = 1
    disk: Disk = field(default_factory=Disk)
    """What a power failure leaves."""
    removed: list[Entry] = field(default_factory=list)
    removed_at: int = 0
    """The end of its log that another leader has replaced last, and how many entries were before that."""

    @property
    def end(self) -> Entry:
        return (self.log[-1][0] if self.log else 0, len(self.log))

    @property
    def members(self) -> Any:
        return next((named for _, named in reversed(self.log) if named is not None), FIRST)


class Cluster:
    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.nodes = {name: Node(name) for name in NODES}
        self.traces: dict[str, list[dict[str, Any]]] = {name: [] for name in NODES}
        for node in self.nodes.values():
            self.write(node, "start")

    def run(self, steps: int) -> None:
        actions = (self.elect, self.append, self.replicate, self.replicate, self.replicate, self.sync, self.restart)
        for action in self.rng.choices(actions, weights=(2, 6, 8, 8, 8, 10, 1), k=steps):
            node = self.nodes[self.rng.choice(NODES)]
            action(node)
            if self.rng.random() < 0.7:
                self.write(node, "interval")

    def write(self, node: Node, event: str) -> None:
        voters, outgoing, learners = node.members
        line = {"node": node.name, "event": event, "pid": node.pid, "term": node.term, "commit": node.commit}
        line |= {"role": "leader" if node.leads else "follower", "durable_index": node.durable}
        line |= {"last_term": node.end[0], "last_index": len(node.log), "first_index": node.snapshot + 1}
        digest = str(hash(tuple(node.log[: node.snapshot])))
        line["snapshot"] = {"index": node.snapshot, "digest": digest}
        self.traces[node.name].append(line | {"voters": voters, "outgoing": outgoing, "learners": learners})

    def elect(self, node: Node) -> None:
        """Elects the node in a new term, by a majority whose logs are not ahead of its own. Membership changes
        do not affect the majority here, since only the traces are checked."""
        voters = [other for other in self.nodes.values() if other.end <= node.end]
        if len(voters) <= len(NODES) // 2:
            return
        term = max(other.term for other in self.nodes.values()) + 1
        for voter in voters:
            voter.term = voter.disk.term = term
            voter.leads = False
        node.leads = True
        node.log.append((term, None))

    def append(self, node: Node) -> None:
        if node.leads:
            count = self.rng.randint(1, 3)
            node.log += [(node.term, None)] * count
            if self.rng.random() < 0.3:
                gone = self.rng.choice(NODES)
                node.log.append((node.term, (tuple(name for name in NODES if name != gone), (), (gone,))))

    def replicate(self, node: Node) -> None:
        """From the newest leader, a part of what the node lacks."""
        leader = max((other for other in self.nodes.values() if other.leads), key=lambda one: one.term, default=node)
        if leader is node or leader.term < node.term:
            return
        node.term, node.leads = leader.term, False
        same = next(
            (position for position, (one, other) in enumerate(zip(node.log, leader.log, strict=False)) if one != other),
            min(len(node.log), len(leader.log)),
        )
        upto = self.rng.randint(same, len(leader.log))
        if upto > same:
            if same < len(node.log):
                node.removed, node.removed_at = node.log[same:], same
                node.durable = min(node.durable, same)
            node.log[same:] = leader.log[same:upto]
            same = upto
        node.commit = max(node.commit, min(leader.commit, same))

    def sync(self, node: Node) -> None:
        """A leader counts what is on the disks of a majority."""
        node.durable = len(node.log)
        if self.rng.random() < 0.2:
            node.snapshot = max(node.snapshot, min(node.commit, node.durable))
        node.disk = Disk(node.term, [*node.log], node.snapshot)
        if node.leads:
            holders = [self._agrees(other, node) for other in self.nodes.values()]
            majority = sorted(holders)[len(NODES) // 2]
            if majority > node.commit and node.log[majority - 1][0] == node.term:
                node.commit = majority

    def _agrees(self, node: Node, leader: Node) -> int:
        """Up to where its disk has the leader's log, and it has heard from it."""
        if node.term != leader.term:
            return 0
        pairs = zip(node.disk.log, leader.log, strict=False)
        return next((position for position, (one, other) in enumerate(pairs) if one != other), len(node.disk.log))

    def restart(self, node: Node) -> None:
        """What it had not synced is in the kernel's memory. It syncs that before it takes part, unless the power fails
        at once."""
        node.leads = False
        if self.rng.random() < 0.5:
            self.recover(node, node.term, node.log)
        if self.rng.random() < 0.5:
            self.recover(node, node.disk.term, [*node.disk.log])
        self.sync(node)

    def recover(self, node: Node, term: int, log: list[Entry]) -> None:
        node.term, node.log, node.durable, node.pid, node.leads = term, log, len(log), node.pid + 1, False
        node.commit = node.snapshot = min(node.disk.snapshot, len(log))
        self.write(node, "start")

    @property
    def committed(self) -> list[Entry]:
        """All that any node ever knew to be committed, from the one that knows the most of them."""
        node = max(self.nodes.values(), key=lambda node: node.commit)
        return node.log[: node.commit]
