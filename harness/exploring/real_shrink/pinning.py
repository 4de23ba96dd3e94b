"""Rewrites a trigger that caused a failure, so that it fires at the same crash point several times in one run.

A random trigger takes any crash point, and what a power failure loses is random too, so a plain replay seldom fails.
The call at which the trigger fired identifies the moment badly, because it may belong to an unrelated task of the
server. So the new trigger waits until the rarest of the changes that were unsynced then is unsynced again, and lets as
many calls pass as had passed in the failing run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftstorm.checkers.crash_points import CrashPoint, Unsynced, crash_point_of
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History
from raftstorm.harness.execution.crash_points import Occurrences
from raftstorm.harness.plugins.node.trigger_steps import DISK_PREFIX
from raftstorm.results.storage.untrusted_values import mapping

TRIES: Final = 8
"""The number of times that the new trigger fires."""
Step = Mapping[str, Any]


class _Hit(NamedTuple):
    node: str
    point: CrashPoint


def pinned_steps(
    trigger: str, steps: Sequence[Step], blamed: frozenset[str], history: History, seen: Sequence[Occurrences]
) -> list[Step]:
    """Returns the new steps for the trigger with this id, or none unless a `blamed` action hit a crash point.

    `seen` has the run's crash points. In the history, step 2 of the trigger f7 is the fault f7-2."""
    trigger_events = _events(trigger, history)
    armed_ns = trigger_events[0].time if trigger_events else None  # when the current step began to wait
    for number, step in enumerate(steps, start=1):
        action = f"{trigger}-{number}"
        events = _events(action, history)
        # An action's events are its request, its injection, and then the request to heal it. If the history ends
        # before the third, the last one stands in for it.
        healing_ns = events[:3][-1].time if events else None
        hit = _hit(events) if action in blamed else None
        if hit and armed_ns is not None and healing_ns is not None:
            kept = {key: value for key, value in step.items() if key not in ("other_than", "skip")}
            return [kept | _condition(hit, armed_ns, healing_ns, seen)] * TRIES
        armed_ns = healing_ns
    return []


def _events(fault: str, history: History) -> list[Event]:
    return [event for event in history.nemesis if event.fault == fault]


def _hit(events: Sequence[Event]) -> _Hit | None:
    """Returns the node and the crash point at which an action took place, if its evidence has one."""
    for event in events:
        for node, report in mapping(event.evidence).items():
            if point := crash_point_of(mapping(report)):
                return _Hit(node, point)
    return None


def _condition(hit: _Hit, since_ns: int, until_ns: int, seen: Sequence[Occurrences]) -> dict[str, Any]:
    """Returns the keys that make a step wait for the moment of a hit.

    The original step waited from `since_ns` to `until_ns`. The new one skips as many calls as passed in that time."""
    if not hit.point.unsynced:
        return {"points": [str(hit.point)]}
    counts: Counter[Unsynced] = Counter()
    for each in seen:
        counts.update(dict.fromkeys(each.crash_point.unsynced, each.count))
    rarest = min(hit.point.unsynced, key=counts.__getitem__)
    with_rarest = [each for each in seen if each.node == hit.node and rarest in each.crash_point.unsynced]
    calls_ns = [time_ns for each in with_rarest for time_ns in each.times_ns if since_ns < time_ns <= until_ns]
    condition: dict[str, Any] = {"on": DISK_PREFIX.strip(), "points": [str(CrashPoint(unsynced=(rarest,)))]}
    if len(calls_ns) > 1:
        condition["skip"] = len(calls_ns) - 1
    return condition
