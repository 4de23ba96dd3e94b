"""Progress without everybody: a cluster serves as long as any majority of it runs and hears each other (Raft paper,
section 2), whatever the other nodes do.

So whenever nothing is committed, though something ought to be, the question is whether some node could have changed
that: one that all of a quorum hear and that hears all of them, with no fault on any of them or on these links, and,
while nobody leads, with a log that none of them refuses to elect. It needs that same quorum for several election
timeouts without a break. Others may stand for election meanwhile: pre-votes, and voters that hear a leader, keep them
from disturbing more than once or twice (dissertation, 9.6 and 4.2.3).

Nothing is said while somebody leads whose quorum is hindered: its entries may be slow.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    RaftState,
)
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.rules.seen import has_quorum
from raftstorm.harness.world.virtual import NS


class Stall(NamedTuple):
    rule: str
    what: str
    details: dict[str, Any]


class _Calm(NamedTuple):
    """What a node could have relied on."""

    since: int
    around: frozenset[tuple[str, int]]
    """The processes that have heard it, and it them, ever since."""
    term: int
    """The highest of any node at the beginning."""


class Progress:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._committed = 0
        self._calm: dict[str, _Calm] = {}
        """By node, while nothing is committed."""

    def look(self, leader: Machine | None) -> Stall | None:
        """`leader`: one that runs and may hear a quorum."""
        committed = len(self._cluster.safety.committed)
        if committed > self._committed or (leader is not None and _has_committed_all(_raft(leader))):
            self._committed = committed
            self._calm = {}
            return None
        sound = {machine.name: machine for machine in self._cluster.running if machine.is_sound}
        self._calm = {name: calm for name in sound if (calm := self._relies_on(name, sound, leader)) is not None}
        if leader is None:
            able = list(self._calm)
        elif leader.name in self._calm:
            able = [leader.name]
        else:
            self._calm = {}
            return None
        now = self._cluster.world.now()
        for name in able:
            if (
                now - self._calm[name].since
                > self._cluster.implementation.timing.progress * sound[name].config.election_timeout_s * NS
            ):
                return self._told(sound[name], self._calm[name], leader)
        return None

    def _relies_on(self, name: str, sound: Mapping[str, Machine], leader: Machine | None) -> _Calm | None:
        """None: there is no quorum for it."""
        machine = sound[name]
        around = frozenset(
            (other.name, other.pid) for other in sound.values() if other is not machine and self._hear(name, other.name)
        )
        before = self._calm.get(name)
        if before is not None:
            still = before.around & around
            if _has_its_quorum(machine, (sound[other] for other, _ in still), machine is leader):
                return before._replace(around=still)
        if not _has_its_quorum(machine, (sound[other] for other, _ in around), machine is leader):
            return None
        return _Calm(self._cluster.world.now(), around, self._highest_term())

    def _hear(self, one: str, other: str) -> bool:
        network = self._cluster.network
        return network.is_fair(one, other) and network.is_fair(other, one)

    def _highest_term(self) -> int:
        return max(machine.node.raft.term for machine in self._cluster.running if machine.node is not None)

    def _told(self, machine: Machine, calm: _Calm, leader: Machine | None) -> Stall:
        for_s = f"{(self._cluster.world.now() - calm.since) / NS:.1f} s"
        others = sorted(name for name, _ in calm.around)
        well = f"though {' and '.join([machine.name, *others])} run, and {machine.name} and the others hear each other"
        if leader is None:
            return self._nobody_leads(calm, f"nobody has been elected for {for_s}, {well}", machine.name, others)
        raft = _raft(leader)
        at = {"node": leader.name, "term": raft.term, "others": others}
        who = f"{leader.name}, leading term {raft.term},"
        what = f"{who} has not committed entry {raft.commit + 1}, and nothing has been committed for {for_s}, {well}"
        return Stall("a-majority-is-enough", what, {**at, "index": raft.commit + 1})

    def _nobody_leads(self, calm: _Calm, what: str, name: str, others: list[str]) -> Stall:
        stood = range(calm.term + 1, self._highest_term() + 1)
        split = [term for term in stood if self._cluster.safety.rules.is_split(term)]
        at = {"node": name, "others": others, "split": split}
        if not split:
            return Stall("a-majority-is-enough", what, at)
        how = f"{what}; several nodes stood at the same time in {len(split)} of the last {len(stood)} terms"
        return Stall("somebody-is-elected", how, at)


def _raft(machine: Machine) -> RaftState:
    assert machine.node is not None
    return machine.node.raft


def _has_committed_all(raft: RaftState) -> bool:
    return raft.commit == raft.last_index


def _has_its_quorum(machine: Machine, others: Iterable[Machine], leads: bool) -> bool:
    """Whether these and the machine can commit something; if it does not lead yet, after they have elected it."""
    raft = _raft(machine)
    if leads:
        return has_quorum(raft.configuration, {machine.name, *(other.name for other in others)})
    own = _end_of_log(raft)
    voters = {machine.name, *(other.name for other in others if _end_of_log(_raft(other)) <= own)}
    return raft.configuration.has_voter(machine.name) and has_quorum(raft.configuration, voters)


def _end_of_log(raft: RaftState) -> tuple[int, int]:
    """What voters compare (paper, 5.4.1)."""
    return raft.term_at(raft.last_index) or 0, raft.last_index
