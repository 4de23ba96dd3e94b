"""Chooses what the triggers of a run wait for, and what they do: the rare and the least tried first."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from math import sqrt
from random import Random
from typing import Any, Final

from raftstorm.harness.execution.crash_points import unsynced_things
from raftstorm.harness.exploring.real_search.log_events import LOG, POINT
from raftstorm.harness.exploring.real_search.reach import ANY_TIME
from raftstorm.harness.exploring.real_search.space import ACTIONS, SearchSpace
from raftstorm.harness.exploring.real_search.timing import Observed
from raftstorm.harness.nemesis.targets import log_uniform
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, CALL_ACTIONS, DISK_PREFIX
from raftstorm.harness.plugins.system import traits

Steps = list[dict[str, Any]]
POWER: Final = "power"
STALL: Final = "stall"
STEPS_PER_TRIGGER: Final = 8
"""A server that is interrupted in some task repeats it when it is back, and can then be interrupted a little later."""
DELAY_S: Final = (0.0003, 0.02)
"""A line is often logged just before the step that it describes, so half of the triggers wait about this long."""
POWER_SHARE: Final = 0.75
"""Of the actions at crash points. A power failure there stands for every crash since the previous sync."""
ROUTINE_SHARE: Final = 0.15
"""Of the triggers on all nodes, those that are open to crash points that need no fault, and so come first."""


def _aspects(point: str) -> list[tuple[str, str]]:
    """Tasks of a server that overlap by chance make many points from a few pairs of a call and one unsynced thing."""
    return [(point.partition("; ")[0], thing) for thing in unsynced_things(point) or [""]]


class TriggerChooser:
    """An event is a candidate if the tested build has shown it under settings that this run has too."""

    def __init__(self, space: SearchSpace, runs: Sequence[Observed], changed: frozenset[str], rng: Random) -> None:
        self._actions, self._rng = space.actions, rng
        self._own = [LOG + pattern for pattern in traits(space.plan.system).log_events.values()]
        self._tries = Counter(pair for run in runs for pair in (*run.reach.armed, *run.reach.interrupted))
        """A trigger for a line that fired counts twice."""
        self._aspect_tries = Counter(
            (aspect, action)
            for event, action in self._tries.elements()
            if event.startswith(POINT)
            for aspect in _aspects(event.removeprefix(POINT))
        )
        of_this_build = [run for run in runs if run.reach.build == runs[-1].reach.build]
        self._is_routine = _routine_points(of_this_build)
        self._odds = _event_odds(of_this_build, changed)

    def at_crash_points(self, *, for_recovery: bool) -> Steps:
        """Returns steps that fire at any crash point, also an unknown one, except most that are tried or routine."""
        others = [action for action in CALL_ACTIONS if action in self._actions]
        action = self._rng.choice(others) if others and self._rng.random() > POWER_SHARE else POWER
        if action == STALL:  # nobody waits for one follower, and the call matters less than the node's silence
            return [{"on": f"{DISK_PREFIX}sync", "node": "leader", "do": action}]
        # Only a sync makes anything durable, but any call can fail.
        call = "sync" if action == POWER else ""
        points = [point for point in self._is_routine if point.startswith(call)]
        step: dict[str, Any] = {"on": f"{DISK_PREFIX}{call}".strip(), "do": action}
        with_routine = for_recovery or self._rng.random() < ROUTINE_SHARE
        repetitions = STEPS_PER_TRIGGER if for_recovery and action == POWER else 1
        if closed := self._closed_points(points, action, repetitions, with_routine=with_routine):
            step["other_than"] = closed
        if for_recovery:
            step["node"] = ABSENT
        return [step] * repetitions

    def _closed_points(self, points: Sequence[str], action: str, steps: int, *, with_routine: bool) -> list[str]:
        known = dict.fromkeys(aspect for point in points for aspect in _aspects(point))
        # What a power failure loses is random, so one try does not settle a point.
        wanted = {each for each in known if self._rng.random() < 1 / (1 + self._aspect_tries[each, action])}
        # Points are closed to leave steps for others, which gains nothing if the server has few.
        wanted.update(sorted(known, key=lambda each: self._aspect_tries[each, action])[:steps])
        if not with_routine:
            routine = [point for point in points if self._is_routine[point]]
            wanted -= {aspect for point in routine for aspect in _aspects(point)}
        return [point for point in points if wanted.isdisjoint(_aspects(point))]

    def at_event(self, cause: str | None) -> Steps:
        """Returns a step for a line or a change of status that a fault of this class may cause, if there is one."""
        events = self._event_weights(cause)
        pairs = [(event, action) for event in events for action in self._actions if action not in CALL_ACTIONS]
        if not pairs:
            return []
        weights = [events[event] * self._share(action) / (2 + self._tries[event, action]) for event, action in pairs]
        [(event, action)] = self._rng.choices(pairs, weights)
        self._tries[event, action] += 2
        delay_s = self._rng.choice((0, log_uniform(self._rng, *DELAY_S)))
        return [{"on": event, "do": action, "after": round(delay_s, 4)}]

    def _share(self, action: str) -> float:
        """The system's own faults together have the weight of one built-in action."""
        return 1.0 if action in ACTIONS else 1 / len(self._actions.keys() - ACTIONS.keys())

    def _event_weights(self, cause: str | None) -> dict[str, float]:
        """Events that follow the same faults equally often belong to one task, such as a restart. Each task has the
        same weight, however much it logs. The routine of a healthy cluster is one task."""
        tasks = defaultdict(list)
        for event, odds in self._odds.items():
            chance = max(odds.get(cause or ANY_TIME, 0.0), odds[ANY_TIME])
            if chance:
                task = () if odds[ANY_TIME] > 1 / 2 else tuple((name, round(3 * odds[name])) for name in sorted(odds))
                tasks[task].append((event, chance))
        # The root, because an event that seldom follows is also less tested.
        weights = {event: sqrt(chance) / len(events) for events in tasks.values() for event, chance in events}
        return weights | dict.fromkeys(self._own, 1.0)


def _routine_points(runs: Sequence[Observed]) -> defaultdict[str, bool]:
    """Returns for each known crash point whether it has occurred without a fault."""
    is_routine: defaultdict[str, bool] = defaultdict(bool)
    for run in runs:
        for event, causes in run.reach.events.items():
            if event.startswith(POINT):
                is_routine[event.removeprefix(POINT)] |= ANY_TIME in causes
    return is_routine


def _event_odds(runs: Sequence[Observed], changed: frozenset[str]) -> dict[str, dict[str, float]]:
    """Returns for each event and class of fault the share of those faults that it followed; for ANY_TIME, of the runs.

    An event is left out if it has only occurred with a parameter that is not among the `changed` ones."""
    odds = {}
    for event in dict.fromkeys(event for run in runs for event in run.reach.events):
        if event.startswith(POINT):
            continue
        needed = frozenset.intersection(*(run.changed for run in runs if event in run.reach.events))
        if not needed <= changed:
            continue
        alike = [run.reach for run in runs if needed <= run.changed]
        followed: Counter[str] = Counter()
        faults = Counter({ANY_TIME: len(alike)})
        for reach in alike:
            followed += Counter(reach.events.get(event))
            faults += Counter(reach.causes)
        odds[event] = {cause: min(1.0, followed[cause] / count) for cause, count in faults.items()}
    return odds
