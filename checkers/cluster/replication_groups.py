"""Reads the replication groups of a sharded system from its status polls.

A poll lists the node's role in each of its groups under `groups`, and the groups of newly used keys under `keys`. Each
group is a small cluster of its own: `polls_by_group` gives it polls of the usual form, so that everything written for
one leader applies to it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import Operation

Poll = Mapping[str, Any]

MAX_IDLE_NS: Final = 1_000_000_000
DECLARE_GROUPS: Final = "If they lead different shards, let status() return a role per group: {GROUP: ROLE}."
"""The hint for a system in which several nodes lead without any fault."""


def polls_by_group(polls: Sequence[Poll]) -> dict[str, list[Poll]]:
    """Returns the polls of each group's members. It is empty if the system declares no groups.

    A member that did not respond has its unchanged poll. One that responded without naming the group has no role."""
    groups_of: dict[str, dict[str, None]] = {}
    for poll in polls:
        groups_of.setdefault(str(poll.get("node")), {}).update(dict.fromkeys(_section(poll, "groups")))
    split: dict[str, list[Poll]] = {group: [] for group in sorted(set().union(*groups_of.values()))}
    if split:
        for poll in polls:
            shared = {name: poll[name] for name in ("time", "node", "error", "offset_ns") if name in poll}
            for group in groups_of[str(poll.get("node"))]:
                own = _section(poll, "groups").get(group)
                split[group].append({**own, **shared} if isinstance(own, Mapping) else shared)
    return split


def key_groups(polls: Iterable[Poll]) -> dict[str, str]:
    """Returns the group of each key that the client has located."""
    return {key: str(group) for poll in polls for key, group in _section(poll, "keys").items()}


def groups_of_operation(operation: Operation, groups: Mapping[str, str]) -> set[str]:
    """Returns the groups that hold the operation's key, or the keys of its transaction."""
    invoke = operation.invoke
    keys = [step[1] for step in invoke.value or ()] if invoke.f == "txn" and invoke.key is None else [invoke.key]
    return {groups[str(key)] for key in keys if str(key) in groups}


def operations_by_group(operations: Iterable[Operation], polls: Iterable[Poll]) -> dict[str, list[Operation]]:
    """Returns the operations of each group that had any."""
    located = key_groups(polls)
    found: dict[str, list[Operation]] = {}
    if located:
        for operation in operations:
            for group in groups_of_operation(operation, located):
                found.setdefault(group, []).append(operation)
    return dict(sorted(found.items()))


def was_in_demand(operations: PeriodIndex[Operation], begin_ns: int, end_ns: int) -> bool:
    """Returns whether clients kept sending these operations throughout a period.

    Workloads move from key to key. The time until a group responds again says nothing if nobody asked it."""
    for operation in operations.overlapping(begin_ns, end_ns + MAX_IDLE_NS):
        if begin_ns >= end_ns or operation.invoke.time > begin_ns + MAX_IDLE_NS:
            break
        begin_ns = max(begin_ns, operation.done_ns)
    return begin_ns + MAX_IDLE_NS >= end_ns


def first_fault_ns(nemesis: Iterable[Event]) -> float:
    return next((event.time for event in nemesis if event.fault is not None), float("inf"))


def _section(poll: Poll, name: str) -> Mapping[str, Any]:
    section = poll.get(name)
    return section if isinstance(section, Mapping) else {}
