"""Measures failover time: from a fault that removes the leader, to the first write that a new leader acknowledges.

The status polls identify the leader. A fault removes it if the leader was connected to a majority before the fault and
is not afterwards, while some other node still is. If the leader outlasts the fault, there was no failover.

Nodes of a supporting tier, such as a lock service, never lead, and each such tier has its own majority. The leader
needs all of them. The replicas may need no majority of their own, which shows if a new leader appears during the fault.
The same holds for a replication group, whose leader other groups may elect. Only writes to its own keys count for it.

A real fault takes effect somewhere between its request and its confirmation. The time counts from the request, but only
writes invoked after the confirmation end it. An isolated leader may acknowledge even those, so a write must also go
through another node, and complete after the new leader was last seen to follow the old one. The result is thus an upper
bound, whose resolution depends on the write rate. A failover during which the user paused the load cannot be measured.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from itertools import islice
from math import inf
from operator import attrgetter
from statistics import median_high
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.leadership import MAX_POLL_AGE_NS, ReplicationGroup
from raftstorm.checkers.cluster.node_timelines import NodeState, timelines_from_statuses
from raftstorm.checkers.cluster.replication_groups import operations_by_group, polls_by_group, was_in_demand
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.outages import NS, is_served, is_write
from raftstorm.checkers.invariants.recovery_time import Window, any_overlaps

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
    windows: Sequence[Window],
    statuses: Sequence[Status],
    load_pauses: Sequence[Window] = (),
) -> list[dict[str, Any]]:
    """Returns one row per failover. `meanwhile` lists further outages that began before the first write succeeded."""
    outages = [window for window in windows if _stopped(window) or _cut(window) or window.effects & OPAQUE]
    if not outages:
        return []
    polls = sorted(filter(_is_well_formed, statuses), key=lambda status: status["time"])
    writes = [operation for operation in operations if is_write(operation)]
    writes_of = {"": writes} | operations_by_group(writes, polls)
    supporting = _tiers(polls)[1:]
    rows: list[dict[str, Any]] = []
    for name, own in (polls_by_group(polls) or {"": polls}).items():
        if name in writes_of:
            group = ReplicationGroup(timelines_from_statuses(own), name, windows[0].begin_ns)
            tiers = [_tiers(own)[0], *supporting]
            rows += _failovers(group, own, tiers, writes_of[name], outages, load_pauses)
    order = [window.fault for window in outages]
    return sorted(rows, key=lambda row: order.index(row["fault"]))


def _failovers(
    group: ReplicationGroup,
    polls: Sequence[Status],
    tiers: Sequence[Set[str]],
    writes: Sequence[Operation],
    outages: Sequence[Window],
    load_pauses: Sequence[Window],
) -> Iterator[dict[str, Any]]:
    served = sorted(filter(is_served, writes), key=attrgetter("done_ns"))
    last_write_ns = max((write.invoke.time for write in writes), default=0)
    for index, window in enumerate(outages):
        if window.confirmed_ns is None or last_write_ns <= window.confirmed_ns:
            continue
        start_ns = window.confirmed_ns if any(map(window.details.get, DEFERRED)) else window.begin_ns
        leader = group.leader_at(start_ns)
        active = [other for other in outages[:index] if other.end_ns > start_ns]
        if leader is None or not _removes_leader(window, active, leader.node, tiers):
            continue
        election = _next_election(group, leader, start_ns)
        elected = bool(tiers[1:] or group.name) and election is not None and election.seen_ns <= window.end_ns
        if not _with_quorum(tiers[0], tiers[1:] if elected else tiers, [*active, window]):
            continue
        later = [other.begin_ns for other in outages[index + 1 :] if other.begin_ns > window.end_ns]
        settled_ns = min(window.end_ns + MAX_POLL_AGE_NS, polls[-1]["time"], *later)
        if (election is None or election.seen_ns > settled_ns) and _next_leader(group, settled_ns) == leader.node:
            continue
        end_ns = election and _first_write_ns(served, window.confirmed_ns, election.after_ns, leader.node)
        if any_overlaps(load_pauses, start_ns, inf if end_ns is None else end_ns):
            continue
        if group.name and election and not was_in_demand(writes, election.seen_ns, end_ns or polls[-1]["time"]):
            continue
        yield {
            "fault": window.fault,
            "kind": window.kind,
            "leader": leader.node,
            "began_s": round(start_ns / NS, 3),
            "failover_ms": None if end_ns is None else round((end_ns - start_ns) / 1e6, 1),
            "meanwhile": [other.fault for other in outages[index + 1 :] if end_ns is None or other.begin_ns < end_ns],
        } | ({"group": group.name} if group.name else {})


def summarize_failovers(rows: Iterable[Mapping[str, Any]]) -> dict[str, float] | None:
    """Returns the count, median and maximum of the failovers that completed without a further outage."""
    times_ms = [row["failover_ms"] for row in rows if row["failover_ms"] is not None and not row["meanwhile"]]
    return {"count": len(times_ms), "p50": median_high(times_ms), "max": max(times_ms)} if times_ms else None


def _is_well_formed(status: Status) -> bool:
    return (
        isinstance(status.get("node"), str)
        and isinstance(status.get("time"), int)
        and isinstance(status.get("term", 0), int)
    )


def _tiers(polls: Sequence[Status]) -> list[set[str]]:
    """Returns the replicas, followed by the nodes of each supporting tier."""
    tiers: dict[str, set[str]] = {"": set()}
    for poll in polls:
        tiers.setdefault(str(poll.get("tier", "")), set()).add(poll["node"])
    return list(tiers.values())


def _next_leader(group: ReplicationGroup, time_ns: int) -> str | None:
    """Returns the node that is the leader at this time, or else the first one afterwards."""
    leader = group.leader_at(time_ns) or next(group.leading_after(time_ns), None)
    return None if leader is None else leader.node


def _next_election(group: ReplicationGroup, old: NodeState, start_ns: int) -> Election | None:
    """Returns when another node first replaced the `old` leader. In a system without terms, they are all 0."""
    new = next(
        (each for each in group.leading_after(start_ns - 1) if each.node != old.node and each.term >= old.term), None
    )
    if new is None:
        return None
    earlier = (each.time for each in group.timelines[new.node].states if each.time < new.time and each.term <= old.term)
    return Election(max([start_ns, *earlier]), new.time)


def _first_write_ns(served: Sequence[Operation], invoked_ns: int, done_after_ns: int, old_leader: str) -> int | None:
    """Returns the first completion of a write through another node, among those invoked and done after these times."""
    writes = islice(served, bisect_left(served, done_after_ns, key=attrgetter("done_ns")), None)
    return next((op.done_ns for op in writes if op.invoke.time > invoked_ns and op.node != old_leader), None)


def _removes_leader(window: Window, active: Sequence[Window], leader: str, tiers: Sequence[Set[str]]) -> bool:
    if any(other.effects & OPAQUE for other in (*active, window)):
        return False
    return bool(_with_quorum({leader}, tiers, active) - _with_quorum({leader}, tiers, [*active, window]))


def _with_quorum(nodes: Set[str], tiers: Sequence[Set[str]], faults: Sequence[Window]) -> set[str]:
    """Returns the running nodes that can exchange messages with a majority of every tier, counting themselves."""
    stopped = {node for fault in faults for node in _stopped(fault)}
    cut = {link for fault in faults for link in _cut(fault)}
    return {
        node
        for node in nodes - stopped
        if all(
            2 * sum(cut.isdisjoint((f"{node}->{peer}", f"{peer}->{node}")) for peer in tier - stopped) > len(tier)
            for tier in tiers
        )
    }


def _stopped(fault: Window) -> list[str]:
    return _names(fault, "targets") if fault.effects & STOPPING else []


def _cut(fault: Window) -> list[str]:
    return _names(fault, "links" if fault.details.get("clogged") else "cut")


def _names(fault: Window, key: str) -> list[str]:
    value = fault.details.get(key)
    return [*map(str, value)] if isinstance(value, list | tuple) else []
