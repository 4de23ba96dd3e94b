"""Reads from a history when each node changed its version.

Both completions of a fault that `changes-version` list every node's version in their evidence: the first from before
the change, and the second from after it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect, effects_of
from raftstorm.checkers.faults.fault_event import Action, fault_events
from raftstorm.checkers.verdict import Gap

VERSIONS: Final = "versions"
"""The evidence key that maps nodes to the names of their versions."""
NOT_LAUNCHED: Final = "not_launched"
"""The evidence key that says why a restarted server does not run the version that was selected for it."""


class VersionChange(NamedTuple):
    node: str
    kind: str
    fault: str
    old: str
    new: str
    time: int
    """When the node was first started with the new version."""

    def describe(self) -> str:
        return f"{self.kind} from {self.old} to {self.new}"


def _versions(event: Event) -> dict[str, str]:
    listed = event.evidence.get(VERSIONS) if isinstance(event.evidence, dict) else None
    if not isinstance(listed, dict) or Effect.CHANGES_VERSION not in effects_of(event):
        return {}
    return {str(node): str(version) for node, version in listed.items()}


def not_launched(nemesis: Iterable[Event]) -> list[Event]:
    """Returns the end of each fault that restarted a server without changing its version."""
    return [event for event in nemesis if _versions(event) and NOT_LAUNCHED in event.evidence]


def initial_versions(nemesis: Iterable[Event]) -> dict[str, str]:
    """Returns the version that each node began with. It is empty if no version was changed."""
    return next(filter(None, map(_versions, nemesis)), {})


def version_changes(nemesis: Sequence[Event]) -> list[VersionChange]:
    """Returns the changes in order, including those to a version that failed to start."""
    current, changes, requested = initial_versions(nemesis), [], dict[str, int]()
    for healing in fault_events(nemesis, Action.END):
        if healing.type is EventType.INVOKE:
            requested.setdefault(healing.attempt, healing.time)
        for node, new in _versions(healing.event).items():
            if node in healing.targets and (old := current.get(node, new)) != new:
                time = requested.get(healing.attempt, healing.time)
                changes.append(VersionChange(node, healing.kind, healing.attempt, old, new, time))
                current[node] = new
    return sorted(changes, key=lambda change: change.time)


def describe_changes(changes: Sequence[VersionChange]) -> Iterator[str]:
    """Yields a sentence for each kind of change."""
    for kind in dict.fromkeys(change.kind for change in changes):
        same = [change for change in changes if change.kind == kind]
        steps = ", ".join(f"{change.node} at {change.time / 1e9:.1f} s" for change in same)
        yield f"The {same[-1].describe()} reached {steps}."


def assess_changes(nemesis: Sequence[Event]) -> Iterator[str | Gap]:
    """Yields what was changed, and a gap if some nodes never left their first version."""
    changes = version_changes(nemesis)
    yield from describe_changes(changes)
    changed = {change.node for change in changes}
    if changes and (left := [node for node in initial_versions(nemesis) if node not in changed]):
        yield Gap("mixed-versions", f"{', '.join(left)} never ran the new version.", count=len(left))
