"""The candidates for a dense schedule: some kinds of its episodes, repeated until they fail reliably.

A race may be hit by one failover in twenty, so a single fault is no regression test. A candidate replaces the
removed episodes with more of those that remain, and therefore fails more often than the recorded run.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from math import ceil
from typing import Final

from raftstorm.harness.exploring.real_shrink.candidate import (
    GUESS_ROUNDS,
    REPEATS,
    FaultSelection,
    episodes_of,
    schedule_of,
    whole_run,
    without_faults,
)
from raftstorm.harness.exploring.real_shrink.recording import Recording

MAX_DOUBLINGS: Final = 4


@dataclass(frozen=True)
class EpisodeCandidates:
    recording: Recording
    trial_s: float
    """The first guesses repeat their episodes for about this long. Each further round doubles that."""

    def guesses(self) -> Iterator[FaultSelection]:
        """Yields ever larger guesses, because one episode may prepare the failure in another.

        They are: no fault, the likeliest fault, its episode, that episode with others, and the whole run."""
        recording, whole = self.recording, whole_run(self.recording)
        first, *others = [each for each in self.parts(whole) if not recording.episodes[each].is_background]
        background = [position for position, episode in enumerate(recording.episodes) if episode.is_background]
        other_workloads = frozenset(each for each in recording.settings if each.key == "workload")
        if not recording.needs_faults:
            yield without_faults(recording)
        if background:  # this saves the trials that would remove it
            yield self._filling([first], self.trial_s)
        for attempt in range(GUESS_ROUNDS):
            seconds = self.trial_s * 2**attempt
            alone = self._filling([first, *background], seconds)
            for outage in range(len(recording.suspect_outages())):
                yield self._filling([first, *background], seconds, outage)
            # Other workloads take requests from the one that shows the failure.
            yield from dict.fromkeys([replace(alone, removed=other_workloads), alone])
            yield self._filling([first, *others[:1], *background], seconds)
            if attempt:  # these have each suspect only a few times
                yield from (self._filling([first, *others[:3], *background], seconds), whole)

    def parts(self, candidate: FaultSelection) -> list[int]:
        likeliest: dict[str, int] = {}
        for position in self.recording.suspect_episodes():
            if position in candidate.episodes:
                likeliest.setdefault(self.recording.episodes[position].kind, position)
        return [*likeliest.values()]

    def with_only(self, candidate: FaultSelection, parts: Sequence[int], attempt: int) -> FaultSelection | None:
        """Returns None for background faults alone. A later attempt is longer: the candidate may have been lucky."""
        if all(self.recording.episodes[each].is_background for each in parts):
            return None
        seconds = schedule_of(candidate, self.recording).time_limit_s * (REPEATS if attempt else 1)
        return self._filling(parts, seconds, candidate.outage)

    def shorter(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """An episode of several faults makes a long test already, so it may be played only once."""
        faults = max((len(each.faults) for each in episodes_of(candidate, self.recording)), default=1)
        least = ceil(REPEATS / faults)
        repeats = max(least, ceil(candidate.repeats / 4))
        if 2 * repeats <= candidate.repeats:
            yield replace(candidate, repeats=repeats)

    def more_reliable(self, accepted: Sequence[FaultSelection]) -> Iterator[FaultSelection]:
        for doublings in range(1, MAX_DOUBLINGS + 1):
            yield replace(accepted[-1], repeats=accepted[-1].repeats * 2**doublings)

    def _filling(self, positions: Iterable[int], seconds: float, outage: int | None = None) -> FaultSelection:
        """Repeats some episodes, in their recorded order, for about this long."""
        candidate = replace(whole_run(self.recording), episodes=tuple(sorted(positions)), outage=outage)
        lengths_s = [each.took_s for each in episodes_of(candidate, self.recording) if not each.is_background]
        return replace(candidate, repeats=max(ceil(REPEATS / len(lengths_s)), round(seconds / sum(lengths_s))))
