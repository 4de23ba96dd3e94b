"""A script: the fault program of a run (nemesis/program.py), and its operations if those are scripted too.

A schedule file lists each fault with its times instead. `Script.timetable` and `from_timetable` convert both ways.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import count, pairwise
from typing import Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.commands import Heal, Inject, Load, Note
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.program import (
    Action,
    Episode,
    ProgramStep,
    Sleep,
    Span,
    Steps,
    Until,
    faults_in,
    flatten,
    from_times,
)
from raftstorm.harness.plugins.client import Invocation

MAX: Final = "max"
"""How schedule files spell an unlimited request rate."""
TICK_S: Final = 0.01
"""A timetable separates two steps by this time, if it would otherwise lose their order."""
_ORDER: Final = {Heal: 0, Load: 1, Note: 1, Inject: 2}
"""The order of the entries of a timetable that have the same time."""

Change = tuple[float, Load | Note]
"""A change of the load, or a note, with its time."""


class Timetable(NamedTuple):
    spans: Sequence[Span]
    changes: Sequence[Change] = ()

    @property
    def end_s(self) -> float:
        return max([0.0, *(span.until_s for span in self.spans), *(at_s for at_s, _ in self.changes)])

    def with_repeats(self, at_s: float, length_s: float, times: int) -> Timetable:
        """Returns the timetable with what begins in a period played `times` times, back to back."""
        repeated_spans = [span for span in self.spans if 0 <= round(span.at_s - at_s, 9) < length_s]
        repeated_changes = [change for change in self.changes if 0 <= round(change[0] - at_s, 9) < length_s]
        spans = list(self.spans)
        changes = list(self.changes)
        for number in range(1, times):
            shift_s = number * length_s
            spans += [_shifted(span, shift_s) for span in repeated_spans]
            changes += [(round(time_s + shift_s, 9), change) for time_s, change in repeated_changes]
        return Timetable(spans, sorted(changes, key=lambda change: change[0]))


def _shifted(span: Span, seconds: float) -> Span:
    return replace(span, at_s=round(span.at_s + seconds, 9), until_s=round(span.until_s + seconds, 9))


@dataclass(frozen=True)
class Script:
    steps: tuple[ProgramStep, ...] = ()
    operations: tuple[Invocation, ...] = field(default=(), hash=False)
    """Sorted by time, in nanoseconds since the main phase began. Without any, the workloads generate operations."""
    warning: str = field(default="", compare=False)
    """A likely mistake in the file that does not prevent a run."""

    @cached_property
    def faults(self) -> list[Inject]:
        return faults_in(self.steps)

    @property
    def episodes(self) -> list[Episode]:
        return [step for step in self.steps if isinstance(step, Episode)]

    @property
    def kinds(self) -> tuple[str, ...]:
        """The fault kinds in the script, sorted."""
        return tuple(sorted({fault.kind for fault in self.faults}))

    @property
    def has_conditions(self) -> bool:
        """True if the main phase ends with the program, and the time limit is only an upper bound."""
        return any(isinstance(step, Until) for step in flatten(self.steps))

    @property
    def changes_load(self) -> bool:
        return any(isinstance(step, Load) for step in flatten(self.steps))

    @property
    def cuts_power(self) -> bool:
        return any(cuts_power(fault.kind, fault.exact) for fault in self.faults)

    @property
    def has_strict_power(self) -> bool:
        return any(fault.strict and cuts_power(fault.kind, fault.exact) for fault in self.faults)

    def with_power_semantics(self, *, strict: bool) -> Script:
        """Returns the script with all its power failures, including those of triggers, strict or not."""
        return self.map_faults(lambda fault: replace(fault, strict=strict and cuts_power(fault.kind, fault.exact)))

    def map_faults(self, change: Callable[[Inject], Inject]) -> Script:
        """Returns the script with each fault changed. The faults must keep their ids."""
        return self._map(lambda step: change(step) if isinstance(step, Inject) else step)

    def with_episodes(self, episodes: Iterable[Episode]) -> Script:
        """Returns the script with each episode replaced by the next of these."""
        remaining = iter(episodes)
        return replace(self, steps=tuple(next(remaining) if isinstance(step, Episode) else step for step in self.steps))

    def numbered(self, first: int = 1) -> Script:
        """Returns the script with the ids that a run's history gives its faults: f1, f2 and so on."""
        numbers = count(first)
        unhealed: defaultdict[str, list[str]] = defaultdict(list)

        def renumber(step: ProgramStep) -> ProgramStep:
            if isinstance(step, Inject):
                unhealed[step.id].append(f"f{next(numbers)}")
                return replace(step, id=unhealed[step.id][-1])
            if isinstance(step, Heal):
                return Heal(unhealed[step.id].pop(0))
            return step

        return self._map(renumber)

    def _map(self, change: Callable[[ProgramStep], ProgramStep]) -> Script:
        def visit(step: ProgramStep) -> ProgramStep:
            if isinstance(step, Episode):
                return replace(step, steps=tuple(map(visit, step.steps)))
            return change(step)

        return replace(self, steps=tuple(map(visit, self.steps)))

    def program(self) -> list[ProgramStep]:
        """Returns the steps to play. A scripted fault is retried only in its own variant.

        If only a fault's end has a condition, its start gets an empty one. It then lasts from when it took effect."""
        numbered = self.numbered().map_faults(lambda fault: replace(fault, insist=True))
        awaited = {span.fault.id for span in numbered.spans if span.end_when and not span.begin_when}
        steps: list[ProgramStep] = []
        for step in flatten(numbered.steps):
            if isinstance(step, Inject) and step.id in awaited:
                steps.append(Until())
            steps.append(step)
        return steps

    @property
    def spans(self) -> Sequence[Span]:
        return self.timetable.spans

    @cached_property
    def timetable(self) -> Timetable:
        spans: list[Span] = []
        changes: list[Change] = []
        unhealed: defaultdict[str, list[int]] = defaultdict(list)  # positions in `spans`
        clock_ns = 0
        previous_order = (0, 0)
        for entry in _entries(self.steps):
            action = entry.action
            position = unhealed[action.id].pop(0) if isinstance(action, Heal) else len(spans)
            order = (_ORDER[type(action)], position)
            clock_ns += entry.slept_ns
            if entry.slept_ns == 0 and order < previous_order:
                clock_ns += round(TICK_S * NS)
            previous_order = order
            at_s = clock_ns / NS
            if isinstance(action, Inject):
                unhealed[action.id].append(position)
                spans.append(Span(at_s, at_s, action, begin_when=entry.condition, episode=entry.episode))
            elif isinstance(action, Heal):
                spans[position] = replace(spans[position], until_s=at_s, end_when=entry.condition)
            else:
                changes.append((at_s, action))
        return Timetable(spans, changes)


class _Entry(NamedTuple):
    """An action, with what precedes it."""

    action: Action
    slept_ns: int
    condition: Until | None
    episode: str


def _entries(steps: Steps) -> Iterator[_Entry]:
    slept_ns = 0
    condition = None
    for outer in steps:
        name = outer.name if isinstance(outer, Episode) else ""
        for step in flatten([outer]):
            if isinstance(step, Sleep):
                slept_ns += step.nanoseconds
                continue
            if isinstance(step, Until):
                condition = step
                continue
            yield _Entry(step, slept_ns, condition, name)
            slept_ns = 0
            if isinstance(step, Inject | Heal):
                condition = None
            if isinstance(step, Inject):
                name = ""


def from_timetable(
    spans: Iterable[Span], changes: Iterable[Change] = (), operations: Iterable[Invocation] = ()
) -> Script:
    """Returns the script that plays a timetable. At the same instant, faults end before others begin."""
    ordered = sorted(spans, key=lambda span: span.at_s)
    entries: list[tuple[float, Action, Until | None, str]] = []
    for span in ordered:
        entries.append((span.at_s, span.fault, span.begin_when, span.episode))
        entries.append((span.until_s, Heal(span.fault.id), span.end_when, ""))
    entries += [(at_s, change, None, "") for at_s, change in changes]
    entries.sort(key=lambda entry: (round(entry[0] * NS), _ORDER[type(entry[1])]))

    timed: list[tuple[float, ProgramStep]] = []
    for at_s, action, condition, name in entries:
        if name:
            timed.append((at_s, Episode(name, ())))
        if condition is not None:
            timed.append((at_s, condition))
        timed.append((at_s, action))
    return Script(_fill_episodes(list(from_times(timed))), tuple(operations))


def _fill_episodes(steps: list[ProgramStep]) -> tuple[ProgramStep, ...]:
    """Moves the steps that follow each empty episode into it, since a timetable marks only where one begins.

    A fault that begins before the first episode and ends after the last stays outside them."""
    marks = {position: step for position, step in enumerate(steps) if isinstance(step, Episode)}
    if not marks:
        return tuple(steps)
    starts = [_start_of_episode(steps, position) for position in marks]
    outer_heals = {Heal(fault.id) for fault in faults_in(steps[: starts[0]])}
    end = len(steps)
    while steps[end - 1] in outer_heals or isinstance(steps[end - 1], Sleep | Until):
        end -= 1
    episodes = []
    for mark, (start, stop) in zip(marks.values(), pairwise([*starts, end]), strict=True):
        episodes.append(replace(mark, steps=tuple(step for step in steps[start:stop] if step is not mark)))
    return (*steps[: starts[0]], *episodes, *steps[end:])


def _start_of_episode(steps: Steps, mark: int) -> int:
    """An episode may change the load before its first fault. Changes come in pairs, of which the second restores it."""
    loads = [position for position in range(mark) if isinstance(steps[position], Load)]
    is_changed = len(loads) % 2 == 1
    if is_changed and all(isinstance(step, Sleep | Note) for step in steps[loads[-1] + 1 : mark]):
        return loads[-1]
    return mark
