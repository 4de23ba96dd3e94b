"""The watch: liveness that can be checked while faults are still in force.

A leader that no quorum can have answered for several election timeouts must step down (CheckQuorum, dissertation 6.2):
otherwise its clients would wait forever. And a leader that a quorum hears keeps its place, whatever a removed node may
want (dissertation 4.2.3). Whether a calm majority makes progress is judged in progress.py, whether leaders give up in
vain transfers in transfers.py, and whether followers that are behind get a snapshot in behind.py.

The watch also looks whether a leader's lease is over as soon as it has to be, though nobody may want to read just then.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, Final, Protocol

from raftstorm.checkers.raft_invariants import describe_violation
from raftstorm.harness.simulation.behind import Behind
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    LEADER,
    Node,
)
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.progress import Progress
from raftstorm.harness.simulation.rules.seen import has_quorum
from raftstorm.harness.simulation.transfers import Transfers
from raftstorm.harness.world.virtual import NS

LOOK_S: Final = 0.1


CLOCKS_DIFFER: Final = 1.07
"""A machine's clock may be slow."""
HEARD_WITHIN: Final = 0.5
"""Election timeouts. A node refuses to vote for a whole one after it has heard a leader; clocks may be fast."""
DISTURBANCES: Final = 2
"""Leaders deposed by nodes without a vote. One may be chance: a message that was sent when the node still had its
vote."""


class Find(Protocol):
    def __call__(self, rule: str, text: str, **details: Any) -> object: ...


class Watch:
    """`find` gets the rule that is broken, and how, once for each node."""

    def __init__(self, cluster: SimulatedCluster, find: Find) -> None:
        self._cluster = cluster
        self._find = find
        self._alone_since: dict[str, int] = {}
        self._told: set[str] = set()
        self._heard_leaders: dict[str, int] = {}
        """Leaders that a quorum had heard at the last check, and their terms."""
        self._terms: dict[str, int] = {}
        """The terms of all servers at the last check."""
        self._disturbances = 0
        self._behind = Behind(cluster)
        self._transfers = Transfers(cluster)
        self._progress = Progress(cluster)

    async def run(self) -> None:
        checks_progress = "a-majority-is-enough" not in self._cluster.safety.not_applicable
        while True:
            await self._cluster.world.sleep(LOOK_S)
            for machine in self._cluster.machines.values():
                self._look(machine)
                self._look_at_its_lease(machine)
            if (left := self._behind.look()) is not None:
                self._tell("who-is-behind-gets-a-snapshot", *left)
            for waits in self._transfers.look():
                self._tell_once("transfers-are-given-up", *waits)
            if checks_progress and (stall := self._progress.look(self._leader())) is not None:
                self._tell_once(*stall)
            self._look_for_disturbers()

    def _tell(self, rule: str, what: str, details: Mapping[str, Any]) -> None:
        if rule not in self._cluster.safety.not_applicable:
            self._find(rule, describe_violation(rule, what), **details)

    def _tell_once(self, rule: str, what: str, details: Mapping[str, Any]) -> None:
        if rule not in self._told:
            self._told.add(rule)
            self._tell(rule, what, details)

    def _leader(self) -> Machine | None:
        """The one of the highest term, of those that may hear a quorum."""
        leaders = [
            (node.raft.term, machine.name)
            for machine, node in self._servers()
            if node.raft.role == LEADER and machine.name not in self._alone_since
        ]
        return self._cluster.machines[max(leaders)[1]] if leaders else None

    def _look_for_disturbers(self) -> None:
        leaders, self._heard_leaders = self._heard_leaders, self._heard_by_a_quorum()
        terms, self._terms = self._terms, {machine.name: node.raft.term for machine, node in self._servers()}
        for name, term in leaders.items():
            deposer = self._deposer(self._cluster.machines[name], term, terms)
            self._disturbances += deposer is not None
            if deposer is not None and self._disturbances == DISTURBANCES:
                what = (
                    f"{deposer}, which has no vote, has deposed {name}, which led term {term} and had been heard by a "
                    f"quorum, and {DISTURBANCES} leaders were deposed in this way"
                )
                self._tell("the-removed-depose-nobody", what, {"node": deposer, "term": term})

    def _look_at_its_lease(self, machine: Machine) -> None:
        """Whether it is over when it has to be, if that is before the next look."""
        node = machine.node
        if node is None or machine.paused or node.raft.role != LEADER:
            return
        left_s = self._cluster.safety.rules.lease_ends(machine.name) - machine.clocks().monotonic
        if 0 < left_s < LOOK_S * CLOCKS_DIFFER:
            at = self._cluster.world.now() + int((left_s * CLOCKS_DIFFER + 0.0001) * NS)
            self._cluster.world.call_at(at, partial(self._ask_for_its_lease, machine, node))

    def _ask_for_its_lease(self, machine: Machine, node: Node) -> None:
        """The rules see the answer."""
        if machine.node is node and not machine.paused:
            clocks = machine.clocks()
            node.raft.lease_read(clocks.monotonic, clocks.wall)

    def _heard_by_a_quorum(self) -> dict[str, int]:
        return {
            machine.name: node.raft.term
            for machine, node in self._servers()
            if node.raft.role == LEADER and has_quorum(node.raft.configuration, {machine.name, *self._hearers(machine)})
        }

    def _servers(self) -> Iterator[tuple[Machine, Node]]:
        """Those that run."""
        for machine in self._cluster.running:
            if machine.node is not None and not machine.paused:
                yield machine, machine.node

    def _deposer(self, machine: Machine, term: int, terms: Mapping[str, int]) -> str | None:
        """The nodes without a vote that have just stood for election, in a term that this machine, the leader of an
        earlier one, has adopted. (A node to which the leadership was handed over is right to stand, and may lose its
        vote at the same moment: seed 766788841 of 60 s.) `terms`: of all nodes at the last check."""
        node = machine.node
        if node is None or machine.paused or node.raft.term <= term:
            return None
        for other, rival in self._servers():
            stood = rival.raft.vote == other.name and terms.get(other.name, rival.raft.term) < rival.raft.term
            counts = term < rival.raft.term <= node.raft.term
            asked = (other.name, rival.raft.term) in self._cluster.safety.hand_overs
            if stood and counts and not asked and not node.raft.configuration.has_voter(other.name):
                return other.name
        return None

    def _look(self, machine: Machine) -> None:
        node = machine.node
        if node is None or machine.paused or node.raft.role != LEADER or self._may_hear_a_quorum(machine):
            self._alone_since.pop(machine.name, None)
            return
        now = self._cluster.world.now()
        since = self._alone_since.setdefault(machine.name, now)
        limit_s = self._cluster.implementation.timing.step_down * machine.config.election_timeout_s
        if now - since > limit_s * NS and machine.name not in self._told:
            self._told.add(machine.name)
            what = (
                f"{machine.name} has led term {node.raft.term} for {(now - since) / NS:.1f} s without a quorum that "
                "could have answered it"
            )
            self._tell("leaders-have-a-quorum", what, {"node": machine.name, "term": node.raft.term})

    def _may_hear_a_quorum(self, machine: Machine) -> bool:
        """Whether a quorum can answer it now, or has answered: an answer may arrive late, after its sender has
        ended."""
        assert machine.node is not None
        heard = self._heard_by(machine)
        able = {
            other.name for other in self._cluster.running if other is not machine and self._can_answer(other, machine)
        }
        return has_quorum(machine.node.raft.configuration, {machine.name, *heard, *able})

    def _heard_by(self, machine: Machine) -> set[str]:
        """The nodes from which it has received something within an election timeout."""
        since = self._cluster.world.now() - int(machine.config.election_timeout_s * NS)
        network = self._cluster.network
        return {
            name
            for name in self._cluster.names
            if name != machine.name and network.has_heard(name, machine.name, since)
        }

    def _hearers(self, leader: Machine) -> Iterator[str]:
        """The nodes that have heard it so recently that they must not take part in an election."""
        since = self._cluster.world.now() - int(HEARD_WITHIN * leader.config.election_timeout_s * NS)
        for name in self._cluster.names:
            if name != leader.name and self._cluster.network.has_heard(leader.name, name, since):
                yield name

    def _can_answer(self, other: Machine, machine: Machine) -> bool:
        network = self._cluster.network
        return not other.paused and network.hears(machine.name, other.name) and network.hears(other.name, machine.name)
