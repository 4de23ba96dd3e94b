"""Rewrites a trigger that caused a failure, so that it fires at the same crash point several times in one run.

A random trigger takes any crash point, and what a power failure loses is random too, so a plain replay seldom fails.
The call at which the trigger fired identifies the moment badly, because it may belong to an unrelated task of the
server. The changes that were unsynced at that call identify it better. So the new trigger waits for the rarest of
them, such as "truncation of vote", and then lets as many calls pass as had passed in the failing run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftstorm.checkers.events import Event
from raftstorm.checkers.faults.crash_points import CrashPoint, Unsynced, crash_point_of
from raftstorm.checkers.history import History
from raftstorm.harness.plugins.node.trigger_steps import DISK_PREFIX
from raftstorm.harness.run.real.crash_points import Occurrences
from raftstorm.results.storage.untrusted_values import mapping

TRIES: Final = 8
"""The number of times that the new trigger fires."""
StoredStep = Mapping[str, Any]


class _Hit(NamedTuple):
    node: str
    point: CrashPoint


def pinned_steps(
    trigger: str, steps: Sequence[StoredStep], blamed: frozenset[str], history: History, points: Sequence[Occurrences]
) -> list[StoredStep]:
    """Returns the new steps for the trigger with this id, or none unless a `blamed` step hit a crash point.

    `points` has the run's crash points. In the history, step 2 of the trigger f7 is the fault f7-2."""
    for number, step in enumerate(steps, start=1):
        step_id = f"{trigger}-{number}"
        if step_id not in blamed:
            continue
        events = _events(step_id, history)
        hit = _hit(events)
        armed_ns = _armed_ns(trigger, number, history)
        if hit and armed_ns is not None:
            new_step = {key: value for key, value in step.items() if key not in ("other_than", "skip")}
            new_step |= _condition(hit, armed_ns, _healing_ns(events), points)
            return [new_step] * TRIES
    return []


def _armed_ns(trigger: str, step_number: int, history: History) -> int | None:
    """Returns when a step began to wait: when the trigger was requested, or when the previous step was healed."""
    if step_number == 1:
        events = _events(trigger, history)
        return events[0].time if events else None
    events = _events(f"{trigger}-{step_number - 1}", history)
    return _healing_ns(events) if events else None


def _healing_ns(events: Sequence[Event]) -> int:
    """A step's events are its request, its injection, and the request to heal it. The history may end before that."""
    return events[2].time if len(events) > 2 else events[-1].time


def _events(fault: str, history: History) -> list[Event]:
    return [event for event in history.nemesis if event.fault == fault]


def _hit(events: Sequence[Event]) -> _Hit | None:
    """Returns the node and the crash point at which an action took place, if its evidence has one."""
    for event in events:
        for node, report in mapping(event.evidence).items():
            if point := crash_point_of(mapping(report)):
                return _Hit(node, point)
    return None


def _condition(hit: _Hit, since_ns: int, until_ns: int, points: Sequence[Occurrences]) -> dict[str, Any]:
    """Returns the keys that make a step wait for the moment of a hit.

    The original step waited from `since_ns` to `until_ns`. The new one skips as many calls as passed in that time."""
    if not hit.point.unsynced:
        return {"points": [str(hit.point)]}
    counts: Counter[Unsynced] = Counter()
    for each in points:
        counts.update(dict.fromkeys(each.record.unsynced, each.count))
    rarest = min(hit.point.unsynced, key=counts.__getitem__)
    with_rarest = [each for each in points if each.node == hit.node and rarest in each.record.unsynced]
    calls_ns = [time_ns for each in with_rarest for time_ns in each.times_ns if since_ns < time_ns <= until_ns]
    condition: dict[str, Any] = {"on": DISK_PREFIX.strip(), "points": [str(CrashPoint(unsynced=(rarest,)))]}
    if len(calls_ns) > 1:
        condition["skip"] = len(calls_ns) - 1
    return condition
