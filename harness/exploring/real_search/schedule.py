"""Writes the faults of one run as a schedule, with triggers for the events that those faults should cause.

Faults that take nodes away follow one another, so that a quorum works most of the time. Most last long enough for a new
leader to commit writes that the absent nodes must fetch. The other kinds have tracks of their own, as in a random run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from math import sqrt
from random import Random
from typing import Any, Final

from raftstorm.harness.exploring.real_search.log_events import OTHER, PASSIVE, SNAPSHOT, topic_of
from raftstorm.harness.exploring.real_search.reach import (
    ANY_TIME,
    CRASH,
    CUT,
    FREEZE,
    MEMBERSHIP,
    cause_of,
    is_leader_outage,
)
from raftstorm.harness.exploring.real_search.space import SearchSpace, effects_of_kind
from raftstorm.harness.exploring.real_search.timing import CALIBRATION_S, Observed, Timing
from raftstorm.harness.nemesis.commands import Begin, End
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.schedule import generate_schedule
from raftstorm.harness.nemesis.targets import FOLLOWERS, MAJORITY, log_uniform
from raftstorm.harness.nemesis.trigger import FAULT as TRIGGER
from raftstorm.harness.plugins.fault import IN_ROLE, FaultKind, Variant, stage_of
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.schedules import Script, ScriptedFault

QUIET_S: Final = 1.0
"""The time without faults at each end of a run."""
SHORT_PROBABILITY: Final = 0.4
LONG_PROBABILITY: Final = 0.12
MISSED_WRITES: Final = 60
"""An absent node should fall this far behind, to pass a lowered snapshot threshold."""
MAX_WRITING_S: Final = 1.5
OVERLAP_PROBABILITY: Final = 0.15
WIDE_WEIGHT: Final = 0.4
REMOVAL_WEIGHT: Final = 0.4
BACKGROUND_INTERVAL_S: Final = 4.0
TRIGGERS_PER_FAULT: Final = 3
"""They share a topic, because a server that is interrupted in some step repeats that step when it is back."""
FIRING_ALLOWANCE: Final = 0.25
"""The share of a trigger's action that the next fault waits for. Many never fire, or fire during their own fault."""
MAX_ARMED: Final = 9
ARMING_S: Final = 0.3
DELAY_S: Final = (0.0003, 0.02)
"""A line is often logged just before the step that it describes, so half of the triggers wait about this long."""
ACTION_WEIGHTS: Final = {"power": 12.0, "kill": 1.5, "pause": 1.0, "isolate": 1.0}
"""A power failure is a kill that also loses unsynced data."""
OWN_EVENT_WEIGHT: Final = 2.0
TOPIC_WEIGHTS: Final = {
    SNAPSHOT: 3.5,
    "election": 1.0,
    "compaction": 0.8,
    "recovery": 0.6,
    "membership": 0.6,
    OTHER: 0.2,
}
"""By how much durable state a node replaces in such a step."""
ROUTINE_WEIGHT: Final = 0.3
PASSIVE_WEIGHT: Final = 0.2
UNTRIED_CAUSE_WEIGHT: Final = 0.5


def is_outage(kind: FaultKind) -> bool:
    return cause_of(effects_of_kind(kind)) is not None and not stage_of(kind)


def _leader_outages(kind: FaultKind) -> list[str]:
    return [each for each in kind.variants if is_outage(kind) and is_leader_outage(effects_of_kind(kind), each)]


def _variant_weight(name: str, variant: Variant) -> float:
    """Makes the variants rarer that stop the whole cluster, or that take long to heal."""
    is_wide = variant.brief or name.partition(IN_ROLE)[0].endswith((FOLLOWERS, MAJORITY))
    return variant.weight * (WIDE_WEIGHT if is_wide else 1) * (REMOVAL_WEIGHT if variant.feature == MEMBERSHIP else 1)


def calibration_script(kinds: Mapping[str, FaultKind], outage_s: float) -> tuple[Script, float]:
    """Returns a schedule that takes the leader away once, if some kind of fault can, and the length of its run."""
    outages = [(name, variant) for name, kind in kinds.items() for variant in _leader_outages(kind)]
    begin_s = 2 * QUIET_S
    if not outages:
        return Script(), begin_s
    # A partition needs no restart, but some systems fail over only when the leader's process is gone.
    order = (CUT, CRASH, FREEZE) if outage_s == CALIBRATION_S[0] else (CRASH, CUT, FREEZE)
    kind, variant = min(outages, key=lambda outage: order.index(cause_of(effects_of_kind(kinds[outage[0]])) or ""))
    return Script((ScriptedFault(begin_s, begin_s + outage_s, kind, variant),)), begin_s + outage_s + QUIET_S


class TriggerChooser:
    """Works through the pairs of an event and an action, the least tried first.

    An event is a candidate if it has followed the same class of fault, under settings that this run has too."""

    def __init__(self, space: SearchSpace, runs: Sequence[Observed], changed: frozenset[str]) -> None:
        self._actions = space.actions
        self._own = [f"log {pattern}" for pattern in traits(space.plan.system).log_events.values()]
        self._tries = Counter(pair for run in runs for pair in (*run.reach.armed, *run.reach.interrupted))
        """A trigger that fired counts twice."""
        self._odds: dict[str, dict[str, float]] = {}
        """For each event and class of fault, the share of those faults that it followed. For ANY_TIME, of the runs."""
        for event in dict.fromkeys(event for run in runs for event in run.reach.events):
            needed = frozenset.intersection(*(run.changed for run in runs if event in run.reach.events))
            if needed <= changed:
                alike = [run.reach for run in runs if needed <= run.changed]
                followed = sum((Counter(run.events.get(event)) for run in alike), Counter[str]())
                faults = sum((Counter(run.causes) for run in alike), Counter({ANY_TIME: len(alike)}))
                self._odds[event] = {cause: min(1.0, followed[cause] / count) for cause, count in faults.items()}

    def choose(self, cause: str | None, rng: Random, topic: str | None = None) -> tuple[str, str] | None:
        """Returns an event that a fault of this class may cause, and an action."""
        events = self._event_weights(cause)
        pairs = [(event, action) for event in events if topic in (None, topic_of(event)) for action in self._actions]
        if not pairs:
            return None
        weights = [events[event] * ACTION_WEIGHTS[action] / (2 + self._tries[event, action]) for event, action in pairs]
        [chosen] = rng.choices(pairs, weights)
        self._tries[chosen] += 2
        return chosen

    def _event_weights(self, cause: str | None) -> dict[str, float]:
        odds = {
            event: _likelihood(each, cause) * (PASSIVE_WEIGHT if PASSIVE.search(event) else 1)
            for event, each in self._odds.items()
        }
        topics = {event: topic_of(event) for event, share in odds.items() if share}
        sizes = Counter(topics.values())
        # A topic with many messages gets more tries, but not in proportion: most of them mark the same few moments.
        weights = {event: odds[event] * TOPIC_WEIGHTS[topic] / sqrt(sizes[topic]) for event, topic in topics.items()}
        return weights | dict.fromkeys(self._own, OWN_EVENT_WEIGHT)


def _likelihood(odds: Mapping[str, float], cause: str | None) -> float:
    if odds[ANY_TIME] > 1 / 2:
        return ROUTINE_WEIGHT
    share = odds.get(cause or ANY_TIME, UNTRIED_CAUSE_WEIGHT**2 * max(odds.values()))
    return sqrt(max(share, odds[ANY_TIME] * ROUTINE_WEIGHT**2))  # the root, because a rare event is also less tested


class ScheduleWriter:
    """Writes the schedule of one run. `interval_s` is the user's mean time between two faults."""

    def __init__(self, space: SearchSpace, timing: Timing, rng: Random, triggers: TriggerChooser | None) -> None:
        self._space, self._timing, self._rng, self._triggers = space, timing, rng, triggers
        self._interval_s = space.plan.experiment.nemesis_interval

    def write(self, names: Sequence[str], length_s: float, nodes: int) -> Script:
        kinds = {name: self._space.kinds[name] for name in names}
        outages = {name: kind for name, kind in kinds.items() if is_outage(kind)}
        others = {name: kind for name, kind in kinds.items() if name not in outages}
        end_s = max(length_s - QUIET_S, 0.9 * length_s)
        faults = [*self._outages(outages, end_s), *self._background(others, length_s, nodes)]
        faults = [*_within_trigger_limit(faults)]
        return Script(tuple(sorted(faults, key=lambda fault: fault.at_s)))

    def _outages(self, kinds: Mapping[str, FaultKind], end_s: float) -> Iterator[ScriptedFault]:
        rng, timing, order = self._rng, self._timing, list[str]()
        at_s, measured = min(QUIET_S, end_s / 4), False
        while kinds and at_s < end_s - min(timing.failover_s, end_s / 2):
            order = order or rng.sample(sorted(kinds), len(kinds))
            name = order.pop()
            variants = kinds[name].variants
            [variant] = rng.choices(list(variants), [_variant_weight(*each) for each in variants.items()])
            if not measured and (leader_outages := _leader_outages(kinds[name])):
                variant = leader_outages[0]  # so that every run measures a failover under its own settings
            brief = variants[variant].brief
            may_be_short = measured and self._triggers is None  # triggers wait for what a real absence causes
            measured = measured or variant in _leader_outages(kinds[name])
            duration_s = self._duration_s(brief=brief, long=variants[variant].long, may_be_short=may_be_short)
            duration_s = max(duration_s, variants[variant].min_duration_s)
            until_s = min(at_s + 1.2 * timing.inject_s(name) + duration_s, end_s)
            yield _fault(at_s, until_s, name, variant=variant)
            healed_s = until_s + timing.heal_s(name) + timing.failover_s * brief
            rest_s = timing.rest * rng.uniform(0.5, 1.5) * (0.3 + timing.failover_s / 2)
            for trigger, takes_s in self._armed(kinds[name], at_s, healed_s, end_s):
                yield trigger
                rest_s += timing.rest * takes_s * FIRING_ALLOWANCE
            if self._interval_s is not None:
                at_s += self._interval_s * rng.uniform(0.5, 1.5)
            elif not brief and rng.random() < OVERLAP_PROBABILITY:
                at_s = rng.uniform((at_s + until_s) / 2, healed_s)
            else:
                at_s = healed_s + rest_s

    def _duration_s(self, *, brief: bool, long: bool = False, may_be_short: bool = False) -> float:
        failover_s, draw = self._timing.failover_s, self._rng.random()
        if brief or (draw < SHORT_PROBABILITY and may_be_short and not long):
            return 0.05 + failover_s * self._rng.uniform(0.0, 0.5)
        if long or draw > 1 - LONG_PROBABILITY:
            return MAX_WRITING_S + self._rng.uniform(0.5, 2.5) + 2.5 * failover_s
        writing_s = min(MISSED_WRITES / max(self._timing.writes_per_s, 1.0), MAX_WRITING_S)
        return 0.3 + writing_s + failover_s * self._rng.uniform(1.5, 2.2)

    def _armed(
        self, kind: FaultKind, at_s: float, healed_s: float, end_s: float
    ) -> Iterator[tuple[ScriptedFault, float]]:
        """Yields triggers for the time of a fault and its recovery, each with the time that its action takes."""
        rng, timing, cause, topic = self._rng, self._timing, cause_of(effects_of_kind(kind)), None
        for _ in range(TRIGGERS_PER_FAULT):
            if self._triggers is None or (pair := self._triggers.choose(cause, rng, topic)) is None:
                return
            event, action = pair
            topic = topic_of(event)
            like = self._space.actions[action]
            # A crash has done its harm at once. A pause or an isolation needs an election behind the node's back.
            duration_s = self._duration_s(brief=action in ("power", "kill"))
            step = {
                "on": event,
                "do": action,
                "after": round(rng.choice((0, log_uniform(rng, *DELAY_S))), 4),
                "for": round(duration_s, 3),
            }
            takes_s = timing.inject_s(like) + duration_s + timing.heal_s(like)
            healed_s += takes_s
            until_s = min(healed_s + 1.0 + timing.failover_s, end_s)
            yield (
                _fault(max(0.0, at_s - ARMING_S), until_s, TRIGGER.name, exact={STEPS: [step], "optional": True}),
                takes_s,
            )

    def _background(self, kinds: Mapping[str, FaultKind], length_s: float, nodes: int) -> Iterator[ScriptedFault]:
        interval_s = self._interval_s or BACKGROUND_INTERVAL_S + self._timing.failover_s
        commands = generate_schedule(self._rng, kinds, time_limit_s=length_s, interval_s=interval_s, nodes=nodes)
        ends_s = {each.command.fault: each.at_s for each in commands if isinstance(each.command, End)}
        for each in commands:
            if isinstance(begin := each.command, Begin) and ends_s[begin.fault] > each.at_s + 0.01:
                yield _fault(each.at_s, ends_s[begin.fault], begin.kind, variant=begin.variant)


def _within_trigger_limit(faults: Sequence[ScriptedFault]) -> Iterator[ScriptedFault]:
    ends_s: list[float] = []
    for fault in faults:
        if fault.exact is not None:
            if sum(end_s > fault.at_s for end_s in ends_s) >= MAX_ARMED:
                continue
            ends_s.append(fault.until_s)
        yield fault


def _fault(at_s: float, until_s: float, kind: str, **details: Any) -> ScriptedFault:
    return ScriptedFault(round(at_s, 3), round(until_s, 3), kind, **details)
