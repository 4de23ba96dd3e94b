"""Compiles episodes to an ordinary schedule with conditions, which any worker can run and `replay` can repeat.

An episode is a list of steps:

    a Fault        injects it
    a Heal         heals a fault; those that are left at the end are healed then, the latest first
    a number       lets that many seconds pass
    a Condition    is awaited before the next injection or healing
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.schedules import Script, ScriptedFault

TICK_S: Final = 0.01
"""The time between two entries that only have to keep their order."""
START_S: Final = 0.5
BRIEFLY: Final = Condition(timeout_s=0.5)
"""One healing hardly waits for another, because a server that is cut off may be unable to complete its restart."""


@dataclass(frozen=True)
class Fault:
    """A fault has either a variant or exact details, as in a schedule file."""

    kind: str
    variant: str | None = None
    details: Mapping[str, Any] | None = None

    @property
    def actions(self) -> list[str]:
        """The actions of a trigger's steps. Other faults have none."""
        return [step["do"] for step in (self.details or {}).get(STEPS, ())]


class Heal(NamedTuple):
    fault: Fault


Steps = Sequence[Fault | Heal | Condition | float]


class Episode(NamedTuple):
    family: str
    name: str
    steps: Steps

    @property
    def faults(self) -> list[Fault]:
        return [step for step in self.steps if isinstance(step, Fault)]


def compile_episodes(episodes: Iterable[Episode], ready: Condition, limit_s: float) -> Script:
    """Returns a schedule in which each episode waits for `ready`. Those that cannot end by `limit_s` are left out."""
    faults: list[ScriptedFault] = []
    clock_s = START_S
    for episode in episodes:
        (first, *others), end_s = _compile([ready, *episode.steps], clock_s)
        if max(fault.until_s for fault in (first, *others)) <= limit_s:
            faults += [replace(first, episode=episode.name), *others]
            clock_s = end_s
    return Script(tuple(faults))


def _compile(steps: Steps, clock_s: float) -> tuple[list[ScriptedFault], float]:
    """Returns the faults of one episode in the order of their injection, and the time at which it ends."""
    entries: list[ScriptedFault] = []
    active: list[tuple[Fault, int]] = []
    remaining, awaited = list(steps), None
    while remaining or active:
        step = remaining.pop(0) if remaining else Heal(active[-1][0])
        now_s = round(clock_s, 3)
        if isinstance(step, Condition):
            awaited = step
        elif isinstance(step, Fault):
            active.append((step, len(entries)))
            entry = ScriptedFault(now_s, now_s, step.kind, step.variant, step.details)
            entries.append(replace(entry, begin_when=awaited or Condition()))
            clock_s, awaited = clock_s + TICK_S, None
        elif isinstance(step, Heal):
            position = next(position for fault, position in active if fault == step.fault)
            active.remove((step.fault, position))
            entries[position] = replace(entries[position], until_s=now_s, end_when=awaited or BRIEFLY)
            clock_s, awaited = clock_s + TICK_S, None
        else:
            clock_s += step
    return entries, clock_s
