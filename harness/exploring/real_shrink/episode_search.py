"""The candidates for a run that consists of episodes: a few of those episodes, repeated until they fail reliably.

A race may be hit by one failover in twenty, so a single fault is no regression test. A candidate therefore fills the
time of the episodes that it removes with more of those that remain, and so fails more often than the recorded run.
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
    """Proposes candidates to the shrinker. `TimelineCandidates` has the same methods."""

    recording: Recording
    trial_s: float
    """The first guesses repeat their episodes for about this long. Each further round doubles that."""

    def guesses(self) -> Iterator[FaultSelection]:
        """Yields the candidates to try first. They grow, because one episode may prepare the failure in another.

        They are: no fault, the likeliest fault, its episode, that episode with others, and the whole run."""
        recording, whole = self.recording, whole_run(self.recording)
        likeliest, *others = [part for part in self.parts(whole) if not recording.episodes[part].is_background]
        background = [position for position, episode in enumerate(recording.episodes) if episode.is_background]
        other_workloads = frozenset(each for each in recording.settings if each.key == "workload")
        if not recording.needs_faults:
            yield without_faults(recording)
        if background:  # if the episode fails without the background, no later trials are needed to remove that
            yield self._repeat([likeliest], self.trial_s)
        for round_number in range(GUESS_ROUNDS):
            seconds = self.trial_s * 2**round_number
            for outage in range(len(recording.suspect_outages())):
                yield self._repeat([likeliest, *background], seconds, outage)
            alone = self._repeat([likeliest, *background], seconds)
            if other_workloads:  # they take requests from the one that shows the failure
                yield replace(alone, removed=other_workloads)
            yield alone
            yield self._repeat([likeliest, *others[:1], *background], seconds)
            if round_number > 0:  # the first round is too short to repeat so many episodes often
                yield self._repeat([likeliest, *others[:3], *background], seconds)
                yield whole

    def parts(self, candidate: FaultSelection) -> list[int]:
        """Returns the position of one episode of each kind in a candidate, the likeliest cause first."""
        likeliest: dict[str, int] = {}
        for position in self.recording.suspect_episodes():
            if position in candidate.episodes:
                likeliest.setdefault(self.recording.episodes[position].kind, position)
        return [*likeliest.values()]

    def with_only(self, candidate: FaultSelection, parts: Sequence[int], attempt: int) -> FaultSelection | None:
        """Returns a candidate of the same length with only these parts, or None if all of them are backgrounds."""
        if all(self.recording.episodes[each].is_background for each in parts):
            return None
        seconds = schedule_of(candidate, self.recording).time_limit_s
        if attempt > 0:  # the candidate may have been lucky to fail in so little time
            seconds *= REPEATS
        return self._repeat(parts, seconds, candidate.outage)

    def shorter(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """Yields the candidate with a quarter of its repetitions, but with at least about REPEATS faults."""
        faults_per_episode = max((len(each.faults) for each in episodes_of(candidate, self.recording)), default=1)
        repeats = max(ceil(REPEATS / faults_per_episode), ceil(candidate.repeats / 4))
        if 2 * repeats <= candidate.repeats:
            yield replace(candidate, repeats=repeats)

    def more_reliable(self, accepted: Sequence[FaultSelection]) -> Iterator[FaultSelection]:
        """Yields the last accepted candidate with ever more repetitions."""
        for doublings in range(1, MAX_DOUBLINGS + 1):
            yield replace(accepted[-1], repeats=accepted[-1].repeats * 2**doublings)

    def _repeat(self, positions: Iterable[int], seconds: float, outage: int | None = None) -> FaultSelection:
        """Returns the candidate that repeats some episodes, in their recorded order, for about this long."""
        candidate = replace(whole_run(self.recording), episodes=tuple(sorted(positions)), outage=outage)
        lengths_s = [each.took_s for each in episodes_of(candidate, self.recording) if not each.is_background]
        return replace(candidate, repeats=max(ceil(REPEATS / len(lengths_s)), round(seconds / sum(lengths_s))))
