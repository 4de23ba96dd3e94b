"""The candidates for a run that is not made of episodes: a few of its faults, with less time between them.

The shrinker asks for them in this order:

1. `guesses`: the related fault alone and its variations, the run up to its failure, and then other suspects.
2. `parts` and `with_only`: subsets of the faults of a candidate that has failed.
3. `shorter`: the same faults in less time.
4. `more_reliable`: longer candidates again, if the shortest fails too seldom.

A candidate gives its faults by their positions in `Recording.faults`. It scales their durations by `stretch`, and cuts
the periods without a fault to `gap_s`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from math import inf
from typing import Final

from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.shrink.real.candidate import (
    GAP_S,
    GUESS_ROUNDS,
    MIN_FAULT_S,
    MIN_LENGTH_S,
    REPEATS,
    FaultSelection,
    schedule_of,
    up_to_failure,
    variations,
    whole_run,
    without_faults,
)
from raftstorm.harness.shrink.real.recording import Recording

WIDE_GAP_S: Final = 8.0
MIN_GAP_S: Final = 0.75
AMPLE_FAULT_S: Final = 5.0
"""A fault that was barely long enough in the recording is extended to this duration, or by `AMPLE_STRETCH`."""
AMPLE_STRETCH: Final = 1.5
MIN_SAVING: Final = 0.15
"""A shorter candidate is only worth its trials if it saves this share of the time, and at least a second."""


def _distinct_suspects(recording: Recording) -> list[int]:
    """Returns the positions of the faults, likeliest first, with only one for each kind of fault and its targets."""
    likeliest: dict[str, int] = {}
    for position in recording.suspects():
        fault = recording.faults[position].by_role
        likeliest.setdefault(repr((fault.kind, fault.exact)), position)
    return list(likeliest.values())


def _without_duplicates(candidates: Iterable[FaultSelection], recording: Recording) -> list[FaultSelection]:
    """Leaves out each candidate that has the same schedule as an earlier one."""
    by_schedule: dict[str, FaultSelection] = {}
    for candidate in candidates:
        by_schedule.setdefault(repr(schedule_of(candidate, recording)), candidate)
    return list(by_schedule.values())


def repeated(candidate: FaultSelection, recording: Recording, times: int = REPEATS) -> FaultSelection:
    """Returns a candidate with few faults played several times, for a failure that depends on chance."""
    is_small = 0 < len(candidate.faults) <= REPEATS and not recording.operations
    return replace(candidate, repeats=times) if is_small else candidate


def with_ample_time(candidate: FaultSelection, recording: Recording) -> FaultSelection:
    """Extends a candidate's faults, unless that would make it longer than the recording."""
    longest_s = _longest_fault_s(candidate, recording)
    if not longest_s:
        return candidate
    longer = replace(candidate, stretch=candidate.stretch * max(AMPLE_STRETCH, AMPLE_FAULT_S / longest_s))
    return longer if schedule_of(longer, recording).time_limit_s <= recording.length_s else candidate


def _longest_fault_s(candidate: FaultSelection, recording: Recording) -> float:
    return max((fault.until_s - fault.at_s for fault in schedule_of(candidate, recording).script.faults), default=0.0)


@dataclass(frozen=True)
class TimelineCandidates:
    """Proposes candidates for a run that is not made of episodes. `EpisodeCandidates` has the same methods."""

    recording: Recording

    def guesses(self) -> list[FaultSelection]:
        """Returns the candidates to try first. Without a related fault, they begin with the run's own."""
        recording = self.recording
        whole = whole_run(recording)
        suspects = _distinct_suspects(recording)
        single_faults = [FaultSelection(recording.with_prerequisites([position]), GAP_S) for position in suspects[:3]]
        pinnable = {position for position, fault in enumerate(recording.faults) if fault.pinned_steps}

        guesses = [*self._first_guesses(single_faults[:1], pinnable), up_to_failure(recording)]
        guesses += [replace(guess, pinned=True) for guess in single_faults if guess.faults & pinnable]
        guesses += [with_ample_time(guess, recording) for guess in single_faults]
        if not recording.needs_faults:
            guesses.append(without_faults(recording))
        if single_faults:
            likeliest = single_faults[0]
            guesses.append(replace(likeliest, final_restart=recording.final_restart))
            guesses.append(FaultSelection(recording.with_prerequisites(suspects[:2]), GAP_S))
            guesses.append(repeated(likeliest, recording))
        guesses.append(whole)
        guesses.append(replace(whole, by_name=True))  # the failure may depend on a particular node
        return _without_duplicates(guesses, recording) * GUESS_ROUNDS

    def _first_guesses(self, likeliest: Sequence[FaultSelection], pinnable: set[int]) -> Iterator[FaultSelection]:
        recording = self.recording
        if likeliest and recording.related_ids:
            alone = replace(likeliest[0], removed=recording.other_workloads)
            if not recording.related_ids[0]:  # the final restart
                alone = replace(without_faults(recording), removed=recording.other_workloads)
            yield alone
            if alone.faults & pinnable:
                yield replace(alone, pinned=True)
            # What was active at the same time may have prepared the fault, as a pause causes the election that it hits.
            spans = [(recording.faults[each].at_s, recording.faults[each].until_s) for each in alone.faults]
            faults = enumerate(recording.faults)
            overlapping = (at for at, each in faults if any(each.at_s <= b and a <= each.until_s for a, b in spans))
            yield from islice(variations(alone, recording), 1)
            yield replace(alone, faults=recording.with_prerequisites(overlapping))
            related = recording.suspects()[: len({*map(scripted_id, recording.related_ids)})]
            yield replace(alone, faults=recording.with_prerequisites(related))
            yield from variations(alone, recording)

    def parts(self, candidate: FaultSelection) -> list[int]:
        """Returns the positions of a candidate's faults, the likeliest cause first."""
        return [position for position in self.recording.suspects() if position in candidate.faults]

    def with_only(self, candidate: FaultSelection, parts: Sequence[int], attempt: int) -> FaultSelection | None:
        """Returns a candidate with only these faults, or None if a trigger among them needs one of the others.

        The first attempt also shortens long gaps."""
        if self.recording.with_prerequisites(parts) != set(parts):
            return None
        if self.recording.needs_faults and not parts and not candidate.final_restart:
            return None
        gap_s = min(candidate.gap_s, WIDE_GAP_S) if attempt == 0 else candidate.gap_s
        return replace(candidate, faults=frozenset(parts), gap_s=gap_s)

    def shorter(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """Yields the candidates with the same faults that take notably less time."""
        if candidate.repeats > 1:
            yield replace(candidate, repeats=1)
        if candidate.final_restart:
            yield replace(candidate, final_restart=False)
        length_s = self._length_s(candidate)
        for compressed in sorted(
            _without_duplicates(self._compressions(candidate), self.recording), key=self._length_s
        ):
            if length_s - self._length_s(compressed) >= max(MIN_LENGTH_S, MIN_SAVING * length_s):
                yield compressed

    def _compressions(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """Yields a candidate with shorter gaps, with faults of half the length, with both, and with an earlier end."""
        recording = self.recording
        has_recorded_gaps = candidate.gap_s == inf
        shorter_gaps_s = (GAP_S, WIDE_GAP_S) if has_recorded_gaps else (max(MIN_GAP_S, candidate.gap_s / 2),)
        for gap_s in (*shorter_gaps_s, candidate.gap_s):
            if _longest_fault_s(candidate, recording) >= 2 * MIN_FAULT_S:
                yield replace(candidate, gap_s=gap_s, stretch=candidate.stretch / 2)
            yield replace(candidate, gap_s=gap_s)
        if has_recorded_gaps or recording.operations:
            last_fault_s = max((recording.faults[position].until_s for position in candidate.faults), default=0.0)
            half_s = min(candidate.end_s, recording.length_s) / 2
            yield replace(candidate, end_s=max(last_fault_s + GAP_S, half_s))

    def _length_s(self, candidate: FaultSelection) -> float:
        return schedule_of(candidate, self.recording).time_limit_s

    def more_reliable(self, accepted: Sequence[FaultSelection]) -> Iterator[FaultSelection]:
        """Yields ever larger candidates that may fail more often than the last one that was accepted."""
        smallest = accepted[-1]
        before_shortening = next(earlier for earlier in accepted if earlier.faults == smallest.faults)
        yield before_shortening
        yield from variations(before_shortening, self.recording)
        yield repeated(smallest, self.recording)
        yield with_ample_time(before_shortening, self.recording)
        yield repeated(smallest, self.recording, REPEATS**2)
        yield repeated(smallest, self.recording, REPEATS**3)
        yield from reversed(accepted)
