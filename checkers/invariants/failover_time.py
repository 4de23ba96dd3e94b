"""Measures failover time: from a fault that removes the leader, to the first write that a new leader acknowledges.

**Which faults count.** The status polls identify the leader. A fault removes it if the leader was connected to a
majority before the fault and is not afterwards, while some other node still is. If the same node still leads after the
fault, there was no failover. A failover during which the user paused the load cannot be measured.

**Tiers and groups.** A system may have supporting tiers, such as a lock service, whose nodes never lead. The leader
then needs a majority of every tier. In a sharded system, each replication group is measured separately, by the writes
to its own keys. In both cases, other nodes may elect the leader, so the replicas may need no majority of their own. We
assume so if a new leader appears during the fault.

**Precision.** The time at which a real fault took effect is known only as an interval. A failover is measured from the
start of that interval, but only writes that were invoked after its end count. An isolated leader may acknowledge even
those, so a write must also go through another node, and complete after the new leader was last seen to follow the old
one. The result is thus an upper bound, whose resolution depends on the write rate.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import islice
from math import inf
from operator import attrgetter
from statistics import median
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.fault_intervals import FaultInterval
from raftstorm.checkers.cluster.leadership import MAX_POLL_AGE_NS, ReplicationGroup
from raftstorm.checkers.cluster.node_timelines import NodeState, timelines_from_statuses
from raftstorm.checkers.cluster.quorum import reaches_majority
from raftstorm.checkers.cluster.replication_groups import operations_by_group, polls_by_group, was_in_demand
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.outages import NS, is_served, is_write
from raftstorm.checkers.invariants.recovery_time import Period, any_overlaps

STOPPING: Final = frozenset({Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS})
OPAQUE: Final = frozenset({Effect.CHANGES_MEMBERSHIP, Effect.RESTARTS_PROCESS})
"""While a fault with one of these effects is active, the history does not show which nodes can vote."""
DEFERRED: Final = ("after_effects", "torn")
"""Faults with these parameters wait for the node to act, so they start only when they are confirmed."""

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
    # An outage is a fault that stops nodes or cuts links, or that may do so without the history showing it.
    outages = [fault for fault in faults if _stopped(fault) or _cut(fault) or fault.effects & OPAQUE]
    if not outages:
        return []
    polls = sorted(filter(_is_well_formed, statuses), key=lambda status: status["time"])
    writes = [operation for operation in operations if is_write(operation)]
    writes_of = {"": writes} | operations_by_group(writes, polls)  # the group "" is an unsharded cluster
    _, *supporting = _tiers(polls)
    rows: list[dict[str, Any]] = []
    for name, group_polls in (polls_by_group(polls) or {"": polls}).items():
        if name in writes_of:
            leaders = ReplicationGroup(timelines_from_statuses(group_polls), name, faults[0].from_ns)
            replicas, *_ = _tiers(group_polls)
            last_poll_ns = group_polls[-1]["time"] if group_polls else 0
            group = _Group(leaders, [replicas, *supporting], last_poll_ns, writes_of[name])
            rows += _failovers(group, outages, load_pauses)
    order = [fault.id for fault in outages]
    return sorted(rows, key=lambda row: order.index(row["fault"]))


@dataclass(frozen=True)
class _Group:
    """What is known of one replication group. `tiers` are its replicas, followed by the supporting tiers."""

    leaders: ReplicationGroup
    tiers: Sequence[Set[str]]
    last_poll_ns: int
    writes: Sequence[Operation]


def _failovers(
    group: _Group, outages: Sequence[FaultInterval], load_pauses: Sequence[Period]
) -> Iterator[dict[str, Any]]:
    """Yields a row for each outage that caused a measurable failover in a group."""
    served = sorted(filter(is_served, group.writes), key=attrgetter("done_ns"))
    last_write_ns = max((write.invoke.time for write in group.writes), default=0)
    for index, fault in enumerate(outages):
        if fault.confirmed_ns is None or last_write_ns <= fault.confirmed_ns:
            continue
        start_ns = fault.confirmed_ns if any(map(fault.details.get, DEFERRED)) else fault.from_ns
        leader = group.leaders.leader_at(start_ns)
        active = [other for other in outages[:index] if other.until_ns > start_ns]
        if leader is None or not _removes_leader(fault, active, leader.node, group.tiers):
            continue
        election, later = _next_election(group.leaders, leader, start_ns), outages[index + 1 :]
        if not _can_elect(group, fault, active, election) or _outlasts(group, leader.node, fault, later, election):
            continue
        end_ns = None
        if election is not None:
            end_ns = _first_write_ns(served, fault.confirmed_ns, election.after_ns, leader.node)
        if any_overlaps(load_pauses, start_ns, inf if end_ns is None else end_ns):
            continue
        if not _was_idle(group, election, end_ns):
            yield _row(group.leaders.name, fault, leader.node, start_ns, end_ns, later)


def _can_elect(group: _Group, fault: FaultInterval, active: Sequence[FaultInterval], election: Election | None) -> bool:
    """Returns True if some replica keeps the majorities that a leader needs during a fault."""
    replicas, *supporting = group.tiers
    was_elected = election is not None and election.seen_ns <= fault.until_ns
    is_tiered_or_sharded = bool(supporting or group.leaders.name)
    required_tiers = supporting if was_elected and is_tiered_or_sharded else group.tiers  # see "Tiers and groups"
    return bool(_with_quorum(replicas, required_tiers, [*active, fault]))


def _outlasts(
    group: _Group, leader: str, fault: FaultInterval, later: Sequence[FaultInterval], election: Election | None
) -> bool:
    """Returns True if the leader was not replaced during a fault, and still led after it."""
    next_outages_ns = [other.from_ns for other in later if other.from_ns > fault.until_ns]
    # Look at who leads soon after the healing, but no later than the last poll or the start of the next outage.
    settled_ns = min(fault.until_ns + MAX_POLL_AGE_NS, group.last_poll_ns, *next_outages_ns)
    was_replaced = election is not None and election.seen_ns <= settled_ns
    return not was_replaced and _next_leader(group.leaders, settled_ns) == leader


def _was_idle(group: _Group, election: Election | None, end_ns: int | None) -> bool:
    """Returns True if clients were busy with other groups, so that the first write says nothing about this one."""
    if not group.leaders.name or election is None:
        return False
    return not was_in_demand(group.writes, election.seen_ns, end_ns or group.last_poll_ns)


def _row(
    group: str, fault: FaultInterval, leader: str, start_ns: int, end_ns: int | None, later: Sequence[FaultInterval]
) -> dict[str, Any]:
    row: dict[str, Any] = {
        "fault": fault.id,
        "kind": fault.kind,
        "leader": leader,
        "began_s": round(start_ns / NS, 3),
        "failover_ms": None if end_ns is None else round((end_ns - start_ns) / 1e6, 1),
        "meanwhile": [other.id for other in later if end_ns is None or other.from_ns < end_ns],
    }
    if group:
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


def _tiers(polls: Sequence[Status]) -> list[set[str]]:
    """Returns the replicas, followed by the nodes of each supporting tier."""
    tiers: dict[str, set[str]] = {"": set()}  # the polls of replicas name no tier
    for poll in polls:
        tiers.setdefault(str(poll.get("tier", "")), set()).add(poll["node"])
    return list(tiers.values())


def _next_leader(group: ReplicationGroup, time_ns: int) -> str | None:
    """Returns the node that is the leader at this time, or else the first one afterwards."""
    leader = group.leader_at(time_ns) or next(group.leading_after(time_ns), None)
    return None if leader is None else leader.node


def _next_election(group: ReplicationGroup, old: NodeState, start_ns: int) -> Election | None:
    """Returns when another node first replaced the `old` leader. A system without terms always reports term 0."""
    for new in group.leading_after(start_ns - 1):
        if new.node != old.node and new.term >= old.term:
            states = group.timelines[new.node].states
            seen_in_old_term_ns = [each.time for each in states if each.time < new.time and each.term <= old.term]
            return Election(max([start_ns, *seen_in_old_term_ns]), new.time)
    return None


def _first_write_ns(served: Sequence[Operation], sent_after_ns: int, done_after_ns: int, old_leader: str) -> int | None:
    """Returns the first completion of a write through another node, among those invoked and done after these times."""
    writes = islice(served, bisect_left(served, done_after_ns, key=attrgetter("done_ns")), None)
    return next((op.done_ns for op in writes if op.invoke.time > sent_after_ns and op.node != old_leader), None)


def _removes_leader(
    fault: FaultInterval, active: Sequence[FaultInterval], leader: str, tiers: Sequence[Set[str]]
) -> bool:
    if any(other.effects & OPAQUE for other in (*active, fault)):
        return False
    had_quorum = leader in _with_quorum({leader}, tiers, active)
    return had_quorum and leader not in _with_quorum({leader}, tiers, [*active, fault])


def _with_quorum(nodes: Set[str], tiers: Sequence[Set[str]], faults: Sequence[FaultInterval]) -> set[str]:
    """Returns the running nodes that can exchange messages with a majority of every tier, counting themselves."""
    stopped = {node for fault in faults for node in _stopped(fault)}
    cut = {link for fault in faults for link in _cut(fault)}
    return {node for node in nodes - stopped if all(reaches_majority(node, tier, cut, stopped) for tier in tiers)}


def _stopped(fault: FaultInterval) -> list[str]:
    return fault.names("targets") if fault.effects & STOPPING else []


def _cut(fault: FaultInterval) -> list[str]:
    """Returns the links over which nothing passes. A clogged link holds all messages until the fault ends."""
    return fault.names("links" if fault.details.get("clogged") else "cut")
