"""Aims a trigger at the moment at which it once did harm, again and again.

A random trigger takes any crash point, and what a power failure loses is random, so a replay seldom fails. The
call itself may belong to another task of the server, and come by chance. So the moment is described by the rarest thing
that was unsynced, and by the number of calls that had been made while it was.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.crash_points import CrashPoint, Unsynced, crash_point_of
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History
from raftstorm.harness.execution.crash_points import Occurrences
from raftstorm.harness.plugins.node.trigger_steps import DISK_PREFIX
from raftstorm.results.storage.untrusted_values import mapping

TRIES: Final = 8
Step = Mapping[str, Any]


def pinned_steps(
    trigger: str, steps: Sequence[Step], blamed: frozenset[str], history: History, seen: Sequence[Occurrences]
) -> list[Step]:
    """Returns nothing unless the cause blames an action of this trigger, at a crash point."""
    earlier = _events(trigger, history)[:1]
    for number, step in enumerate(steps, start=1):
        action = f"{trigger}-{number}"
        events = _events(action, history)
        if action in blamed and earlier and (hit := _hit(events)):
            node, point, until_ns = hit
            kept = {key: value for key, value in step.items() if key not in ("other_than", "skip")}
            return [kept | _aim(point, node, earlier[-1].time, until_ns, seen)] * TRIES
        earlier = events[:3]  # up to the request to heal it
    return []


def _events(fault: str, history: History) -> list[Event]:
    return [event for event in history.nemesis if event.fault == fault]


def _hit(events: Sequence[Event]) -> tuple[str, CrashPoint, int] | None:
    """Returns the node and the crash point of an action, and when its healing began."""
    for event in events:
        for node, report in mapping(event.evidence).items():
            if point := crash_point_of(mapping(report)):
                return node, point, events[:3][-1].time
    return None


def _aim(point: CrashPoint, node: str, since_ns: int, until_ns: int, seen: Sequence[Occurrences]) -> dict[str, Any]:
    if not point.unsynced:
        return {"points": [str(point)]}
    counts: Counter[Unsynced] = Counter()
    for each in seen:
        counts.update(dict.fromkeys(each.crash_point.unsynced, each.count))
    rarest = min(point.unsynced, key=counts.__getitem__)
    alike = [each for each in seen if each.node == node and rarest in each.crash_point.unsynced]
    calls = sum(since_ns < time_ns <= until_ns for each in alike for time_ns in each.times_ns)
    aim = {"on": DISK_PREFIX.strip(), "points": [str(CrashPoint(unsynced=(rarest,)))]}
    return aim | {"skip": calls - 1} if calls > 1 else aim
