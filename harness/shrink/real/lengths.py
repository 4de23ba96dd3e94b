"""Makes a candidate shorter, or longer if it fails too seldom.

A race may be hit by one failover in twenty, so a single episode is no regression test. A candidate therefore fills the
time of the episodes that it removes with more of those that remain, and so fails more often than the recorded run.
A timeline instead loses the time between its faults, and is repeated only as a remedy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from math import ceil, inf
from typing import Final

from raftstorm.harness.schedules.passes import MIN_FAULT_S
from raftstorm.harness.shrink.real.candidate import (
    GAP_S,
    MIN_LENGTH_S,
    Candidate,
    ending_at,
    rescaled,
    schedule_of,
    variations,
    with_faults,
)
from raftstorm.harness.shrink.real.recording import Part, Recording

REPEATS: Final = 3
"""The usual number of repetitions for a failure that depends on chance."""
MAX_DOUBLINGS: Final = 7
WIDE_GAP_S: Final = 8.0
MIN_GAP_S: Final = 0.75
AMPLE_FAULT_S: Final = 5.0
"""A fault that was barely long enough in the recording is extended to this duration, or by `AMPLE_STRETCH`."""
AMPLE_STRETCH: Final = 1.5
MIN_SAVING: Final = 0.15
"""A shorter candidate is only worth its attempts if it saves this share of the time, and at least a second."""


def filling(candidate: Candidate, seconds: float) -> Candidate:
    """Repeats a candidate's episodes for about this long. An attempt plays at least REPEATS episodes."""
    lengths_s = [episode.took_s for episode in candidate.script.episodes]
    min_repeats = ceil(REPEATS / len(lengths_s))
    return replace(candidate, repeats=max(min_repeats, round(seconds / sum(lengths_s))))


def repeated(candidate: Candidate, times: int = REPEATS) -> Candidate:
    """Plays a timeline with few faults several times."""
    is_small = 0 < len(candidate.script.faults) <= REPEATS and not candidate.script.operations
    return replace(candidate, repeats=times) if is_small else candidate


def with_ample_time(candidate: Candidate, recording: Recording) -> Candidate:
    """Extends the faults of a timeline, unless that would make it longer than the recording."""
    longest_s = _longest_fault_s(candidate)
    if not longest_s:
        return candidate
    longer = rescaled(candidate, stretch=max(AMPLE_STRETCH, AMPLE_FAULT_S / longest_s))
    return longer if schedule_of(longer, recording).time_limit_s <= recording.length_s else candidate


def with_parts(candidate: Candidate, parts: Sequence[Part], turn: int, recording: Recording) -> Candidate | None:
    """Returns a candidate with only these parts, or None if they cannot show the failure by themselves."""
    ids = frozenset().union(*parts)
    fewer = with_faults(candidate, ids, recording)
    if candidate.script.episodes:
        if not fewer.script.episodes:
            return None
        seconds = schedule_of(candidate, recording).time_limit_s
        return filling(fewer, seconds * REPEATS if turn else seconds)  # it may have been lucky to fail so soon
    if recording.with_prerequisites(ids) != ids:
        return None
    if recording.needs_faults and not ids and not candidate.final_restart:
        return None
    gap_s = min(candidate.gap_s, WIDE_GAP_S) if turn == 0 else candidate.gap_s  # removing a fault joins two gaps
    return rescaled(fewer, gap_s=gap_s)


def shorter(candidate: Candidate, recording: Recording) -> Iterator[Candidate]:
    """Yields the candidates with the same faults that take notably less time."""
    repeats = _fewer_repeats(candidate, recording)
    if 2 * repeats <= candidate.repeats:
        yield replace(candidate, repeats=repeats)
    if candidate.final_restart:
        yield replace(candidate, final_restart=False)
    if candidate.script.episodes:
        return
    for compressed in sorted(dict.fromkeys(_compressions(candidate)), key=lambda each: each.length_s):
        saved_s = (candidate.length_s - compressed.length_s) * candidate.repeats
        if saved_s >= max(MIN_LENGTH_S, MIN_SAVING * candidate.length_s * candidate.repeats):
            yield compressed


def _fewer_repeats(candidate: Candidate, recording: Recording) -> int:
    """Episodes keep a quarter of theirs, and about REPEATS faults against bad luck, unless the run had fewer."""
    if not candidate.script.episodes:
        return 1
    faults_per_episode = max(len(episode.faults) for episode in candidate.script.episodes)
    fewest = min(ceil(REPEATS / faults_per_episode), len(recording.episodes.episodes))
    return max(fewest, ceil(candidate.repeats / 4))


def _compressions(candidate: Candidate) -> Iterator[Candidate]:
    """Yields a timeline with shorter gaps, with faults of half the length, with both, and with an earlier end."""
    has_recorded_gaps = candidate.gap_s == inf
    shorter_gaps_s = (GAP_S, WIDE_GAP_S) if has_recorded_gaps else (max(MIN_GAP_S, candidate.gap_s / 2),)
    for gap_s in (*shorter_gaps_s, candidate.gap_s):
        if _longest_fault_s(candidate) >= 2 * MIN_FAULT_S:
            yield rescaled(candidate, gap_s=gap_s, stretch=0.5)
        yield rescaled(candidate, gap_s=gap_s)
    if has_recorded_gaps:
        last_fault_s = max((span.until_s for span in candidate.script.spans), default=0.0)
        yield ending_at(candidate, max(last_fault_s + GAP_S, candidate.length_s / 2))


def _longest_fault_s(candidate: Candidate) -> float:
    return max((span.until_s - span.at_s for span in candidate.script.spans), default=0.0)


def more_reliable(accepted: Sequence[Candidate], recording: Recording) -> Iterator[Candidate]:
    """Yields ever larger candidates that may fail more often than the last one that was accepted."""
    smallest = accepted[-1]
    if smallest.script.episodes:
        yield from variations(smallest, recording)
        for doublings in range(1, MAX_DOUBLINGS + 1):
            yield replace(smallest, repeats=smallest.repeats * 2**doublings)
        return
    before_shortening = next(earlier for earlier in accepted if earlier.fault_ids == smallest.fault_ids)
    yield before_shortening
    yield from variations(before_shortening, recording)
    yield repeated(smallest)
    yield with_ample_time(before_shortening, recording)
    yield repeated(smallest, REPEATS**2)
    yield repeated(smallest, REPEATS**3)
    yield from reversed(accepted)
