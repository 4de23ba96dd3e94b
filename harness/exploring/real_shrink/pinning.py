"""Aims a trigger at the moment at which it once did harm, again and again.

The search's triggers take any new crash point, and what a power failure loses is random, so a replay seldom fails. The
call itself may belong to another task of the server, and come by chance. So the moment is described by the rarest thing
that was unsynced, and by the number of calls that had been made while it was.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History
from raftstorm.harness.execution.crash_points import UNSYNCED, CrashPoint, unsynced_things
from raftstorm.harness.nemesis.node_trigger import POINT
from raftstorm.harness.plugins.node.trigger_steps import DISK_PREFIX
from raftstorm.results.storage.untrusted_values import mapping

TRIES: Final = 8
Step = Mapping[str, Any]


def pinned_steps(
    trigger: str, steps: Sequence[Step], blamed: frozenset[str], history: History, seen: Sequence[CrashPoint]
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


def _hit(events: Sequence[Event]) -> tuple[str, str, int] | None:
    """Returns the node and the crash point of an action, and when its healing began."""
    for event in events:
        for node, report in mapping(event.evidence).items():
            if point := mapping(report).get(POINT):
                return node, str(point), events[:3][-1].time
    return None


def _aim(point: str, node: str, since_ns: int, until_ns: int, seen: Sequence[CrashPoint]) -> dict[str, Any]:
    if not (things := unsynced_things(point)):
        return {"points": [point]}
    counts: Counter[str] = Counter()
    for each in seen:
        counts.update(dict.fromkeys(unsynced_things(each.point), each.count))
    rarest = min(things, key=counts.__getitem__)
    alike = [each for each in seen if each.node == node and rarest in unsynced_things(each.point)]
    calls = sum(since_ns < time_ns <= until_ns for each in alike for time_ns in each.times_ns)
    aim = {"on": DISK_PREFIX.strip(), "points": [UNSYNCED + rarest]}
    return aim | {"skip": calls - 1} if calls > 1 else aim
