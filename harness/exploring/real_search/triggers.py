"""Chooses what the triggers of a run wait for, and what they do: the rare and the least tried first."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from math import sqrt
from random import Random
from statistics import fmean
from typing import Any, Final

from raftstorm.harness.exploring.real_search.log_events import LOG, POINT
from raftstorm.harness.exploring.real_search.reach import ANY_TIME
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.exploring.real_search.timing import Observed
from raftstorm.harness.nemesis.targets import log_uniform
from raftstorm.harness.plugins.node.trigger_steps import CALL_ACTIONS, DISK_PREFIX
from raftstorm.harness.plugins.system import traits

Steps = list[dict[str, Any]]
POWER: Final = "power"
STEPS_PER_TRIGGER: Final = 3
"""A server that is interrupted in some task repeats it when it is back, and can then be interrupted a little later."""
DELAY_S: Final = (0.0003, 0.02)
"""A line is often logged just before the step that it describes, so half of the triggers wait about this long."""
POWER_SHARE: Final = 0.7
"""Of the actions at crash points. A power failure there stands for every crash since the previous sync."""
UNSEEN_POINT_SHARE: Final = 0.2
"""Of the triggers at crash points, those that wait for one that no run has shown yet."""


def _parts(point: str) -> list[str]:
    call, _, unsynced = point.partition("; unsynced: ")
    return [call, *filter(None, unsynced.split(", "))]


class TriggerChooser:
    """An event is a candidate if the tested build has shown it under settings that this run has too."""

    def __init__(self, space: SearchSpace, runs: Sequence[Observed], changed: frozenset[str], rng: Random) -> None:
        self._actions, self._rng = space.actions, rng
        self._own = [LOG + pattern for pattern in traits(space.plan.system).log_events.values()]
        self._tries = Counter(pair for run in runs for pair in (*run.reach.armed, *run.reach.interrupted))
        """A trigger for a line that fired counts twice."""
        self._part_tries = Counter(
            (part, action)
            for event, action in self._tries.elements()
            if event.startswith(POINT)
            for part in _parts(event.removeprefix(POINT))
        )
        self._hit_parts = set(self._part_tries)
        runs = [run for run in runs if run.reach.build == runs[-1].reach.build]
        self._odds: dict[str, dict[str, float]] = {}
        """For each event and class of fault, the share of those faults that it followed. For ANY_TIME, of the runs."""
        for event in dict.fromkeys(event for run in runs for event in run.reach.events):
            needed = frozenset.intersection(*(run.changed for run in runs if event in run.reach.events))
            if needed <= changed:
                alike = [run.reach for run in runs if needed <= run.changed]
                followed = sum((Counter(run.events.get(event)) for run in alike), Counter[str]())
                faults = sum((Counter(run.causes) for run in alike), Counter({ANY_TIME: len(alike)}))
                self._odds[event] = {cause: min(1.0, followed[cause] / count) for cause, count in faults.items()}

    def at_crash_points(self) -> Steps:
        """Returns steps that fire at whichever of some crash points come first.

        Tasks of a server that overlap by chance make many points from a few parts: the call, and each thing that is
        unsynced. One part is drawn, and armed with all that deserve it more or have never been hit. A part that occurs
        all the time is armed only when it is drawn, because it would hide the others."""
        others = [action for action in CALL_ACTIONS if action in self._actions]
        action = self._rng.choice(others) if others and self._rng.random() > POWER_SHARE else POWER
        # Only a sync makes anything durable, but any call can fail or stall.
        call = "sync" if action == POWER else ""
        points = [event.removeprefix(POINT) for event in self._odds if event.startswith(POINT + call)]
        step: dict[str, Any] = {"on": f"{DISK_PREFIX}{call}".strip(), "do": action}
        if points and self._rng.random() < UNSEEN_POINT_SHARE:
            step["other_than"] = points
        elif points:
            weights = self._part_weights(points, action)
            [drawn] = self._rng.choices(list(weights), list(weights.values()))
            self._part_tries[drawn, action] += 1
            wanted = {part for part, weight in weights.items() if weight >= weights[drawn]}
            routine = {part for point in points if self._odds[POINT + point][ANY_TIME] > 0 for part in _parts(point)}
            untried = {part for part in weights if (part, action) not in self._hit_parts}
            wanted = {drawn} | ((wanted | untried) - routine)
            step["points"] = [point for point in points if not wanted.isdisjoint(_parts(point))]
        return [step] * (STEPS_PER_TRIGGER if action == POWER else 1)

    def _part_weights(self, points: Sequence[str], action: str) -> dict[str, float]:
        frequencies: dict[str, float] = {}
        for point in points:
            odds = self._odds[POINT + point]
            frequency = fmean(odds.values()) + odds[ANY_TIME]
            for part in _parts(point):
                frequencies[part] = max(frequencies.get(part, 0.0), frequency)
        return {part: 1 / (1 + each * (1 + self._part_tries[part, action])) ** 2 for part, each in frequencies.items()}

    def at_event(self, cause: str | None) -> Steps:
        """Returns a step for a line or a change of status that a fault of this class may cause, if there is one."""
        events = self._event_weights(cause)
        pairs = [(event, action) for event in events for action in self._actions if action not in CALL_ACTIONS]
        if not pairs:
            return []
        [(event, action)] = self._rng.choices(pairs, [events[pair[0]] / (2 + self._tries[pair]) for pair in pairs])
        self._tries[event, action] += 2
        delay_s = self._rng.choice((0, log_uniform(self._rng, *DELAY_S)))
        return [{"on": event, "do": action, "after": round(delay_s, 4)}]

    def _event_weights(self, cause: str | None) -> dict[str, float]:
        """Events that follow the same faults equally often belong to one task, such as a restart. Each task has the
        same weight, however much it logs. The routine of a healthy cluster is one task."""
        tasks = defaultdict(list)
        for event, odds in self._odds.items():
            chance = max(odds.get(cause or ANY_TIME, 0.0), odds[ANY_TIME])
            if chance and not event.startswith(POINT):
                task = () if odds[ANY_TIME] > 1 / 2 else tuple((name, round(3 * odds[name])) for name in sorted(odds))
                tasks[task].append((event, chance))
        # The root, because an event that seldom follows is also less tested.
        weights = {event: sqrt(chance) / len(events) for events in tasks.values() for event, chance in events}
        return weights | dict.fromkeys(self._own, 1.0)
