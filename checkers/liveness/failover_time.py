"""Measures failover time: from a fault that removes the leader, to the first write that a new leader acknowledges.

A fault removes the leader if it takes away the leader's quorum, while some other node still has one. A quorum is a
majority of the replicas, and of each *supporting tier*: a service such as a lock server, whose nodes never lead. The
status polls identify the leader. In a sharded system, each replication group is measured by the writes to its own keys.

The fault takes effect between `start_ns` and `confirmed_ns`, and a new leader is elected between the polls at
`after_ns` and `seen_ns`. The failover lasts from `start_ns` until the first acknowledgement, from `after_ns` on, of a
write that was sent after `confirmed_ns`. The result is thus an upper bound.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from functools import cached_property
from math import inf
from operator import attrgetter
from statistics import median
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.fault_intervals import NEVER_NS, FaultInterval
from raftstorm.checkers.cluster.leadership import MAX_POLL_AGE_NS, ReplicationGroup
from raftstorm.checkers.cluster.node_timelines import NodeState, timelines_from_statuses
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.quorum import reaches_majority
from raftstorm.checkers.cluster.replication_groups import operations_by_group, polls_by_group, was_in_demand
from raftstorm.checkers.cluster.service_columns import ServiceColumns
from raftstorm.checkers.cluster.tolerance import STOPPING
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import Operation
from raftstorm.checkers.liveness.recovery_time import Period, any_overlaps
from raftstorm.checkers.units import NS

OPAQUE: Final = frozenset({Effect.CHANGES_MEMBERSHIP, Effect.RESTARTS_PROCESS})
"""While a fault with one of these effects is active, the history does not show which nodes can vote."""
DEFERRED: Final = ("after_effects", "torn")
"""Faults with these parameters wait for the node to act, so they start only when they are confirmed."""

_UNSHARDED: Final = ""
"""The name of the only replication group of a system without shards."""

Status = Mapping[str, Any]


class Election(NamedTuple):
    """A node became leader between the polls at these two times."""

    after_ns: int
    seen_ns: int


def measure_failovers(
    operations: Sequence[Operation],
    faults: Sequence[FaultInterval],
    statuses: Sequence[Status],
    load_pauses: Sequence[Period] = (),
) -> list[dict[str, Any]]:
    """Returns one row per failover. `meanwhile` lists further outages that began before the first write succeeded."""
    outages = list(_outages(faults))
    if not outages:
        return []
    groups = list(_groups(operations, statuses, first_fault_ns=faults[0].from_ns))
    rows = [group.measure_failover(outage, load_pauses) for outage in outages for group in groups]
    return [row for row in rows if row is not None]


class Vacancy(NamedTuple):
    """A time in which a leader was away and no node took over, although the others had a quorum."""

    seconds: float
    leader: str
    group: str


def longest_vacancies(
    operations: Sequence[Operation], faults: Sequence[FaultInterval], statuses: Sequence[Status]
) -> list[Vacancy]:
    """Returns the longest vacancy of each replication group in which no leader was replaced during a fault."""
    outages = list(_outages(faults))
    groups = _groups(operations, statuses, first_fault_ns=faults[0].from_ns) if outages else ()
    return [vacancy for group in groups if (vacancy := group.longest_vacancy(outages))]


class _Outage(NamedTuple):
    """A confirmed fault that stops nodes or cuts links, or that may do so without the history showing it."""

    fault: FaultInterval
    start_ns: int
    confirmed_ns: int
    already_active: Sequence[FaultInterval]
    """The earlier faults of this sort that had not been healed by `start_ns`."""
    position: int
    disruptive: PeriodIndex[tuple[int, FaultInterval]]
    """All faults of this sort, with their positions."""

    def later(self, until_ns: float) -> list[FaultInterval]:
        """Returns the following faults of this sort that began before this time."""
        overlapping = self.disruptive.overlapping(self.fault.requested_ns, until_ns - 1)
        return [fault for position, fault in overlapping if position > self.position]

    @property
    def all_active(self) -> list[FaultInterval]:
        return [*self.already_active, self.fault]

    @property
    def release_ns(self) -> int:
        return self.fault.release(NEVER_NS).earliest


def _outages(faults: Sequence[FaultInterval]) -> Iterator[_Outage]:
    disruptive = [fault for fault in faults if _stopped_nodes(fault) or _cut_links(fault) or fault.effects & OPAQUE]
    by_time = PeriodIndex(enumerate(disruptive), lambda each: (each[1].from_ns, each[1].until_ns))
    for index, fault in enumerate(disruptive):
        if fault.begun is not None and fault.confirmed_ns is not None:
            is_deferred = any(fault.details.get(parameter) for parameter in DEFERRED)
            start_ns = fault.confirmed_ns if is_deferred else fault.from_ns
            already_active = [
                each for position, each in by_time.overlapping(start_ns + 1, fault.begun.time) if position < index
            ]
            yield _Outage(fault, start_ns, fault.confirmed_ns, already_active, index, by_time)


def _groups(operations: Sequence[Operation], statuses: Sequence[Status], first_fault_ns: int) -> Iterator[_Group]:
    polls = sorted(filter(_is_well_formed, statuses), key=lambda status: status["time"])
    table = ServiceColumns.of(operations)
    writes = table.take(table.writes)
    writes_by_group: dict[str, Sequence[Operation]] = {_UNSHARDED: writes, **operations_by_group(writes, polls)}
    supporting_tiers = _supporting_tiers(polls)
    for name, group_polls in (polls_by_group(polls) or {_UNSHARDED: polls}).items():
        if name in writes_by_group:
            leaders = ReplicationGroup(timelines_from_statuses(group_polls), name, first_fault_ns)
            yield _Group(leaders, group_polls, writes_by_group[name], supporting_tiers)


class _Group:
    """The leaders, nodes and writes of one replication group."""

    def __init__(
        self,
        leaders: ReplicationGroup,
        polls: Sequence[Status],
        writes: Sequence[Operation],
        supporting_tiers: Sequence[Set[str]],
    ) -> None:
        self._leaders = leaders
        self._is_shard = leaders.name != _UNSHARDED
        self._replicas = {poll["node"] for poll in polls if poll.get("tier", "") == ""}  # replicas name no tier
        self._supporting_tiers = supporting_tiers
        self._all_tiers = [self._replicas, *supporting_tiers]
        self._last_poll_ns: int = polls[-1]["time"] if polls else 0
        self._writes = ServiceColumns.of(writes)
        self._demand = PeriodIndex(writes if self._is_shard else (), attrgetter("span_ns"))
        self._last_write_ns = int(self._writes.called.max(initial=0))

    @cached_property
    def _served_writes(self) -> ServiceColumns:
        return self._writes.served_writes()

    def measure_failover(self, outage: _Outage, load_pauses: Sequence[Period]) -> dict[str, Any] | None:
        """Returns None if the outage caused no failover, or if clients were not sending the writes to measure it."""
        if self._last_write_ns <= outage.confirmed_ns:
            return None
        leader = self._leaders.leader_at(outage.start_ns)
        if leader is None or not self._loses_quorum(leader.node, outage):
            return None
        election = self._next_election(leader, outage.start_ns)
        if not self._can_elect(outage, election) or self._stays_leader(leader.node, outage, election):
            return None

        first_write_ns = None  # the failover may never complete
        if election is not None:
            first_write_ns = self._first_write_ns(outage, election, leader.node)
            if self._is_shard and not was_in_demand(
                self._demand, election.seen_ns, first_write_ns or self._last_poll_ns
            ):
                return None  # clients were busy with other groups
        if any_overlaps(load_pauses, outage.start_ns, inf if first_write_ns is None else first_write_ns):
            return None
        row = _row(self._leaders.name, outage, leader.node, first_write_ns)
        if election and first_write_ns and min(election.seen_ns, first_write_ns) > outage.release_ns:
            row["after_healing"] = True  # the election may have needed the old leader's vote
        return row

    def longest_vacancy(self, outages: Sequence[_Outage]) -> Vacancy | None:
        """Returns None if the leader was never away, or if it was ever replaced while it was away."""
        vacancies = []
        for outage in outages:
            leader = self._leaders.leader_at(outage.start_ns)
            if leader is None or not self._loses_quorum(leader.node, outage):
                continue
            election = self._next_election(leader, outage.start_ns)
            if election is not None and election.seen_ns <= outage.release_ns:
                return None
            if self._can_elect(outage, None):
                ends_ns = [fault.release(NEVER_NS).earliest for fault in outage.all_active]
                until_ns = min(self._last_poll_ns, *ends_ns, *(fault.from_ns for fault in outage.later(min(ends_ns))))
                vacancies.append(Vacancy((until_ns - outage.confirmed_ns) / NS, leader.node, self._leaders.name))
        return max(vacancies, default=None)

    def _loses_quorum(self, leader: str, outage: _Outage) -> bool:
        if any(fault.effects & OPAQUE for fault in outage.all_active):
            return False
        had_quorum = _has_quorum(leader, self._all_tiers, outage.already_active)
        return had_quorum and not _has_quorum(leader, self._all_tiers, outage.all_active)

    def _next_election(self, old: NodeState, start_ns: int) -> Election | None:
        """Returns when another node first replaced the `old` leader. A system without terms always reports term 0."""
        for new in self._leaders.leading_after(start_ns - 1):
            if new.node != old.node and new.term >= old.term:
                states = self._leaders.timelines[new.node].within(start_ns, new.time)
                in_old_term_ns = [state.time for state in states if state.time < new.time and state.term <= old.term]
                return Election(max([start_ns, *in_old_term_ns]), new.time)
        return None

    def _can_elect(self, outage: _Outage, election: Election | None) -> bool:
        """Returns True if some replica has a quorum during the outage.

        With tiers or shards, nodes outside the group may choose the leader, and the replicas then need no majority of
        their own. We assume that this is so if a new leader appears during the outage."""
        may_be_chosen_outside = self._is_shard or bool(self._supporting_tiers)
        has_new_leader = election is not None and election.seen_ns <= outage.fault.until_ns
        tiers = self._supporting_tiers if may_be_chosen_outside and has_new_leader else self._all_tiers
        return any(_has_quorum(replica, tiers, outage.all_active) for replica in self._replicas)

    def _stays_leader(self, leader: str, outage: _Outage, election: Election | None) -> bool:
        """Returns True if the leader was not replaced during the outage, and still led after it."""
        healed_ns = outage.fault.until_ns
        next_outages_ns = [
            fault.from_ns for fault in outage.later(healed_ns + MAX_POLL_AGE_NS) if fault.from_ns > healed_ns
        ]
        # Look at who leads soon after the healing, but no later than the last poll or the start of the next outage.
        settled_ns = min(healed_ns + MAX_POLL_AGE_NS, self._last_poll_ns, *next_outages_ns)
        if election is not None and election.seen_ns <= settled_ns:
            return False
        next_leader = self._leaders.leader_at(settled_ns) or next(self._leaders.leading_after(settled_ns), None)
        return next_leader is not None and next_leader.node == leader

    def _first_write_ns(self, outage: _Outage, election: Election, old_leader: str) -> int | None:
        """Returns when the first write succeeded after the election. An isolated old leader's writes do not count."""
        writes = self._served_writes
        for row in range(writes.done.searchsorted(election.after_ns), len(writes)):
            if writes.called[row] > outage.confirmed_ns and writes.nodes[writes.node[row]] != old_leader:
                return int(writes.done[row])
        return None


def _row(group: str, outage: _Outage, leader: str, first_write_ns: int | None) -> dict[str, Any]:
    row: dict[str, Any] = {
        "fault": outage.fault.id,
        "kind": outage.fault.kind,
        "leader": leader,
        "began_s": round(outage.start_ns / NS, 3),
        "failover_ms": None if first_write_ns is None else round((first_write_ns - outage.start_ns) / 1e6, 1),
        "meanwhile": [fault.id for fault in outage.later(first_write_ns or inf)],
    }
    if group != _UNSHARDED:
        row["group"] = group
    return row


def summarize_failovers(rows: Iterable[Mapping[str, Any]]) -> dict[str, float] | None:
    """Returns the count, median and maximum of the failovers that completed without a further outage."""
    times_ms = [row["failover_ms"] for row in rows if row["failover_ms"] is not None and not row["meanwhile"]]
    return {"count": len(times_ms), "p50": median(times_ms), "max": max(times_ms)} if times_ms else None


def _is_well_formed(status: Status) -> bool:
    return (
        isinstance(status.get("node"), str)
        and isinstance(status.get("time"), int)
        and isinstance(status.get("term", 0), int)
    )


def _supporting_tiers(polls: Sequence[Status]) -> list[set[str]]:
    tiers: dict[str, set[str]] = {}
    for poll in polls:
        if tier := str(poll.get("tier", "")):
            tiers.setdefault(tier, set()).add(poll["node"])
    return list(tiers.values())


def _has_quorum(node: str, tiers: Sequence[Set[str]], faults: Sequence[FaultInterval]) -> bool:
    """Returns True if a node is running and can exchange messages with a majority of every tier, counting itself."""
    stopped = {target for fault in faults for target in _stopped_nodes(fault)}
    cut = {link for fault in faults for link in _cut_links(fault)}
    return node not in stopped and all(reaches_majority(node, tier, cut, stopped) for tier in tiers)


def _stopped_nodes(fault: FaultInterval) -> list[str]:
    return fault.names("targets") if fault.effects & STOPPING else []


def _cut_links(fault: FaultInterval) -> list[str]:
    """Returns the links over which nothing passes. A clogged link holds all messages until the fault ends."""
    return fault.names("links" if fault.details.get("clogged") else "cut")
