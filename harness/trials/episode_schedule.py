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
"""By default, a fault is healed after a brief wait for the previous healing. A longer wait could be in vain, because a
server that is still cut off may be unable to complete its restart."""


@dataclass(frozen=True)
class Fault:
    """A fault has either a variant or exact details, as in a schedule file."""

    kind: str
    variant: str | None = None
    details: Mapping[str, Any] | None = None
    is_prompt: bool = False
    """True if it must not wait until the previous fault has been verified, which may take a second."""

    @property
    def actions(self) -> list[str]:
        """The actions of a trigger's steps. Other faults have none."""
        return [step["do"] for step in (self.details or {}).get(STEPS, ())]


class Heal(NamedTuple):
    fault: Fault


EpisodeStep = Fault | Heal | Load | Condition | float
Steps = Sequence[EpisodeStep]


class Episode(NamedTuple):
    family: str
    """The group of similar episodes that it belongs to, such as "failover"."""
    name: str
    steps: Steps
    choices: tuple[str, ...] = ()
    """Identifies the entry of the tables that it comes from."""
    strike_labels: tuple[str, str] | None = None
    """If the episode strikes at an event, a narrow and a wide description of that (avoidance.py), such as
    ("kill when a node is elected", "any strike when a node is elected")."""

    @property
    def faults(self) -> list[Fault]:
        return [step for step in self.steps if isinstance(step, Fault)]

    def fits(self, limit_s: float) -> bool:
        return bool(compile_episodes([self], Condition(), limit_s).faults)


def compile_episodes(
    episodes: Iterable[Episode], ready: Condition, limit_s: float, throughout: Fault | None = None
) -> Script:
    """Returns a schedule in which each episode waits for `ready`. Episodes that cannot end by `limit_s` are left out.

    The fault `throughout` is active during all episodes."""
    faults: list[ScriptedFault] = []
    loads: list[TimedCommand] = []
    clock_s = START_S
    for episode in episodes:
        timeline = _Timeline(clock_s)
        timeline.add_steps([ready, *episode.steps])
        if timeline.ends_by(limit_s):
            first, *others = timeline.faults
            faults += [replace(first, episode=episode.name), *others]
            loads += timeline.loads
            clock_s = timeline.clock_s
    if throughout is not None and faults:
        end_s = min(round(clock_s, 3), limit_s)
        entry = ScriptedFault(START_S - TICK_S, end_s, throughout.kind, exact=throughout.details)
        faults.insert(0, replace(entry, begin_when=ready, end_when=BRIEFLY))
    return Script(tuple(faults), timed_commands=tuple(loads))


class _Timeline:
    """Turns the steps of one episode into schedule entries, starting at `clock_s`."""

    def __init__(self, clock_s: float) -> None:
        self.clock_s = clock_s
        self.faults: list[ScriptedFault] = []
        self.loads: list[TimedCommand] = []
        self._unhealed: dict[int, Fault] = {}  # by position in `faults`
        self._condition: Condition | None = None  # for the next injection or healing

    def add_steps(self, steps: Steps) -> None:
        for step in steps:
            self._add(step)
        for fault in reversed(list(self._unhealed.values())):
            self._add(Heal(fault))

    def ends_by(self, limit_s: float) -> bool:
        times_s = [fault.until_s for fault in self.faults] + [load.at_s for load in self.loads]
        return max(times_s) <= limit_s

    def _add(self, step: EpisodeStep) -> None:
        is_load_paused = bool(self.loads) and self.loads[-1].command == Load(0)
        if self._condition and is_load_paused:
            self._condition = replace(self._condition, writes=0)
        if isinstance(step, Condition):
            self._condition = step
        elif isinstance(step, Fault):
            self._inject(step)
        elif isinstance(step, Heal):
            self._heal(step.fault)
        elif isinstance(step, Load):
            self.loads.append(TimedCommand(self._tick(), step))
        else:
            self.clock_s += step

    def _inject(self, fault: Fault) -> None:
        now_s = self._tick()
        entry = ScriptedFault(now_s, now_s, fault.kind, fault.variant, fault.details)  # `_heal` sets its end
        self._unhealed[len(self.faults)] = fault
        self.faults.append(entry if fault.is_prompt else replace(entry, begin_when=self._condition or Condition()))
        self._condition = None

    def _heal(self, fault: Fault) -> None:
        index = next(index for index, unhealed in self._unhealed.items() if unhealed == fault)
        del self._unhealed[index]
        self.faults[index] = replace(self.faults[index], until_s=self._tick(), end_when=self._condition or BRIEFLY)
        self._condition = None

    def _tick(self) -> float:
        """Returns the time for a new entry, and advances the clock past it."""
        now_s = round(self.clock_s, 3)
        self.clock_s += TICK_S
        return now_s
