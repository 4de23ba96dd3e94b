"""Reads the replication groups of a sharded system from its status polls.

A poll lists the node's role in each of its groups under `groups`, and the groups of newly used keys under `keys`. Each
group is a small cluster of its own: `polls_by_group` gives it polls of the usual form, so that everything written for
one leader applies to it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.events import Event
from raftstorm.checkers.history import Operation

Poll = Mapping[str, Any]

MAX_POLL_AGE_NS: Final = 2_000_000_000
ELECTION_OVERLAP_NS: Final = 1_000_000_000
"""For this long, the latest polls may show both a leader and its successor."""


def polls_by_group(polls: Sequence[Poll]) -> dict[str, list[Poll]]:
    """Returns the polls of each group's members. It is empty if the system declares no groups.

    A member that did not respond has its unchanged poll. One that responded without naming the group has no role."""
    groups_of: dict[str, dict[str, None]] = {}
    for poll in polls:
        groups_of.setdefault(str(poll.get("node")), {}).update(dict.fromkeys(_section(poll, "groups")))
    split: dict[str, list[Poll]] = {group: [] for group in sorted(set().union(*groups_of.values()))}
    for poll in polls if split else ():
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


def first_fault_ns(nemesis: Iterable[Event]) -> float:
    return next((event.time for event in nemesis if event.fault is not None), float("inf"))


def usual_leaders(polls: Sequence[Poll], before_ns: float) -> list[str]:
    """Returns the nodes that led just before the first fault, which began at `before_ns`.

    More than one means that several leaders are the system's healthy state."""
    earlier = [poll for poll in polls if isinstance(poll.get("time"), int) and poll["time"] <= before_ns]
    now_ns = max((poll["time"] for poll in earlier), default=0)
    terms = _leader_terms(earlier, now_ns)
    lasting = _leader_terms(earlier, now_ns - ELECTION_OVERLAP_NS)
    newest = [node for node, term in terms.items() if term == max(terms.values())]
    return sorted(terms if terms.keys() <= lasting.keys() else newest)


def _leader_terms(polls: Iterable[Poll], at_ns: int) -> dict[str, int]:
    latest = {str(poll.get("node")): poll for poll in polls if at_ns - MAX_POLL_AGE_NS <= poll["time"] <= at_ns}
    leading = {node: poll.get("term") for node, poll in latest.items() if poll.get("role") == "leader"}
    return {node: term if isinstance(term, int) else 0 for node, term in leading.items()}


def _section(poll: Poll, name: str) -> Mapping[str, Any]:
    section = poll.get(name)
    return section if isinstance(section, Mapping) else {}
