"""Compiles episodes to an ordinary schedule with conditions, which any worker can run and `replay` can repeat.

An episode is a list of steps:

    a Fault        injects it
    a Heal         heals a fault; those that are left at the end are healed then, the latest first
    a Load         changes the rate of requests; while that is 0, no condition waits for writes
    a number       lets that many seconds pass
    a Condition    is awaited before the next injection or healing
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.timeline import TimedCommand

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


Step = Fault | Heal | Load | Condition | float
Steps = Sequence[Step]


class Episode(NamedTuple):
    family: str
    name: str
    steps: Steps
    choices: tuple[str, ...] = ()
    """Identifies the entry of the tables that it comes from."""
    aim: tuple[str, str] | None = None
    """For a strike at a moment, this describes its action there, and then any action there."""

    @property
    def faults(self) -> list[Fault]:
        return [step for step in self.steps if isinstance(step, Fault)]


def compile_episodes(
    episodes: Iterable[Episode], ready: Condition, limit_s: float, throughout: Fault | None = None
) -> Script:
    """Returns a schedule in which each episode waits for `ready`. Those that cannot end by `limit_s` are left out.

    The fault `throughout` is active during all of them."""
    faults: list[ScriptedFault] = []
    loads: list[TimedCommand] = []
    clock_s = START_S
    for episode in episodes:
        (first, *others), own_loads, end_s = _compile([ready, *episode.steps], clock_s)
        if max([*(fault.until_s for fault in (first, *others)), *(load.at_s for load in own_loads)]) <= limit_s:
            faults += [replace(first, episode=episode.name), *others]
            loads += own_loads
            clock_s = end_s
    if throughout is not None and faults:
        entry = ScriptedFault(
            START_S - TICK_S, min(round(clock_s, 3), limit_s), throughout.kind, exact=throughout.details
        )
        faults.insert(0, replace(entry, begin_when=ready, end_when=BRIEFLY))
    return Script(tuple(faults), timed_commands=tuple(loads))


def _compile(steps: Steps, clock_s: float) -> tuple[list[ScriptedFault], list[TimedCommand], float]:
    """Returns the faults of one episode in the order of their injection, its loads, and the time at which it ends."""
    entries: list[ScriptedFault] = []
    loads: list[TimedCommand] = []
    active: list[tuple[Fault, int]] = []
    remaining, awaited, is_paused = list(steps), None, False
    while remaining or active:
        step = remaining.pop(0) if remaining else Heal(active[-1][0])
        now_s = round(clock_s, 3)
        if awaited and is_paused:
            awaited = replace(awaited, writes=0)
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
        elif isinstance(step, Load):
            loads.append(TimedCommand(now_s, step))
            clock_s, is_paused = clock_s + TICK_S, step.per_second == 0
        else:
            clock_s += step
    return entries, loads, clock_s
