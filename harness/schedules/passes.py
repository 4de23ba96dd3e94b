"""The passes that make a script smaller, shorter or likelier to fail. Both shrinkers, and replays, use them.

Each is a pure function from a script to a script. Faults keep their ids, so a result can be compared with its source.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import accumulate, pairwise
from math import inf
from typing import Any, Final

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.program import Episode, ProgramStep, Sleep, Until, sleeps_s
from raftstorm.harness.schedules.script import TICK_S, Script, from_timetable

MIN_FAULT_S: Final = 0.5


def keep_faults(script: Script, ids: Collection[str]) -> Script:
    """Drops all other faults, and the episodes that have none left. What remains of an episode keeps its timing."""
    return replace(script, steps=_keep(script.steps, ids))


def _keep(steps: Iterable[ProgramStep], ids: Collection[str]) -> tuple[ProgramStep, ...]:
    kept: list[ProgramStep] = []
    for step in steps:
        if isinstance(step, Episode):
            if any(fault.id in ids for fault in step.faults):
                kept.append(_keep_in_episode(step, ids))
            elif any(isinstance(each, Heal) and each.id in ids for each in step.steps):  # an earlier fault ends in it
                kept += _keep(step.steps, ids)
        elif isinstance(step, Inject | Heal) and step.id not in ids:
            if kept and isinstance(kept[-1], Until):
                kept.pop()
        elif isinstance(step, Sleep) and kept and isinstance(kept[-1], Sleep):
            kept[-1] = Sleep((kept[-1].nanoseconds + step.nanoseconds) / NS)
        else:
            kept.append(step)
    return tuple(kept)


def _keep_in_episode(episode: Episode, ids: Collection[str]) -> Episode:
    """The first fault that remains waits for whatever the episode began with."""
    steps = list(_keep(episode.steps, ids))
    ready = _condition_of(episode.faults[0], episode.steps)
    first = next(fault for fault in episode.faults if fault.id in ids)
    position = steps.index(first)
    if ready is not None and _condition_of(first, steps) is not None:
        steps[position - 1] = ready
    elif ready is not None:
        steps.insert(position, ready)
    return replace(episode, steps=tuple(steps))


def _condition_of(action: ProgramStep, steps: Sequence[ProgramStep]) -> Until | None:
    for previous, step in pairwise(steps):
        if step == action and isinstance(previous, Until):
            return previous
    return None


def with_details(script: Script, details: Mapping[str, Mapping[str, Any]]) -> Script:
    """Gives some faults, by their ids, other targets or arguments."""
    return script.map_faults(lambda fault: replace(fault, exact=details.get(fault.id, fault.exact)))


def relax_power(script: Script) -> Script:
    """Lets power failures lose only what ext4 or XFS can."""
    return script.with_power_semantics(strict=False)


def truncate(script: Script, end_s: float) -> Script:
    """Drops what begins at `end_s` or later, and heals the other faults by then."""
    spans = [replace(span, until_s=min(span.until_s, end_s)) for span in script.spans if span.at_s < end_s]
    changes = [(at_s, change) for at_s, change in script.timetable.changes if at_s < end_s]
    return from_timetable(spans, changes, [each for each in script.operations if each.time < end_s * NS])


def skip_start(script: Script, seconds: float) -> Script:
    """Drops the first `seconds` and moves the rest forward. Faults that are active by then begin at once."""
    spans = [
        replace(span, at_s=max(span.at_s - seconds, 0.0), until_s=span.until_s - seconds)
        for span in script.spans
        if span.until_s > seconds + 1e-6
    ]
    changes = [(max(at_s - seconds, 0.0), change) for at_s, change in script.timetable.changes]
    skipped_ns = round(seconds * NS)
    operations = [
        msgspec.structs.replace(operation, time=operation.time - skipped_ns)
        for operation in script.operations
        if operation.time >= skipped_ns
    ]
    return from_timetable(spans, changes, operations)


def repeat(script: Script, times: int, length_s: float) -> Script:
    """Plays a script's episodes several times. A script without any is repeated whole, every `length_s`."""
    if times == 1:
        return script
    if episodes := script.episodes:
        start = script.steps.index(episodes[0])
        end = start + len(episodes)
        return replace(script, steps=(*script.steps[:start], *episodes * times, *script.steps[end:]))
    if not script.steps:
        return script
    pause = Sleep(round(length_s - sleeps_s(script.steps), 9))
    return replace(script, steps=(*script.steps, pause) * (times - 1) + script.steps)


def _periods_s(script: Script, length_s: float) -> list[tuple[float, float, bool]]:
    """Returns the periods between the starts and ends of faults. The third item is True if one is active."""
    spans = script.spans
    times_s = sorted({0.0, length_s, *(span.at_s for span in spans), *(span.until_s for span in spans)})
    return [
        (begin_s, end_s, any(span.at_s <= begin_s < span.until_s for span in spans))
        for begin_s, end_s in pairwise(times_s)
    ]


def rescale(script: Script, length_s: float, *, stretch: float = 1.0, gap_s: float = inf) -> tuple[Script, float]:
    """Scales the periods with a fault by `stretch`, and cuts the others to `gap_s`. Also returns the new length.

    The faults keep their order and their overlaps. For example, with stretch=2 and gap_s=3:

                 gap       fault      gap
        before   0-20 s    20-22 s    22-60 s
        after    0-3 s     3-7 s      7-10 s
    """
    periods = _periods_s(script, length_s)
    old_s = [0.0, *(end_s for _, end_s, _ in periods)]
    lengths_s = [
        (end_s - begin_s) * stretch if has_fault else min(end_s - begin_s, gap_s)
        for begin_s, end_s, has_fault in periods
    ]
    new_s = _boundaries_s(lengths_s)

    def moved(time_s: float) -> float:
        after = min(bisect_right(old_s, time_s), len(old_s) - 1)
        before = after - 1
        share = (time_s - old_s[before]) / (old_s[after] - old_s[before])
        return round(new_s[before] + share * (new_s[after] - new_s[before]), 2)

    spans = [replace(span, at_s=moved(span.at_s), until_s=moved(span.until_s)) for span in script.spans]
    changes = [(moved(at_s), change) for at_s, change in script.timetable.changes]
    new_length_s = moved(length_s)
    return from_timetable(spans, [change for change in changes if change[0] < new_length_s]), new_length_s


def _boundaries_s(lengths_s: Sequence[float]) -> list[float]:
    """Returns when consecutive periods of these lengths begin and end: rounded, but at least a tick apart."""
    digits = 1 if min(lengths_s) >= MIN_FAULT_S else 2  # people will read and edit these times
    times_s = [0.0]
    for time_s in accumulate(lengths_s):
        times_s.append(max(round(time_s, digits), times_s[-1] + TICK_S))
    return times_s
