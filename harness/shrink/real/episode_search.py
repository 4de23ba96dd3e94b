"""The candidates for a run that consists of episodes: a few of those episodes, repeated until they fail reliably.

A race may be hit by one failover in twenty, so a single fault is no regression test. A candidate therefore fills the
time of the episodes that it removes with more of those that remain, and so fails more often than the recorded run.

Episodes are given by their positions in `Recording.episodes`. A *background* is a fault that lasts throughout the run,
such as slow links. It is listed as an episode, but is not repeated.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from math import ceil
from typing import Final

from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.shrink.real.candidate import (
    GUESS_ROUNDS,
    REPEATS,
    FaultSelection,
    episodes_of,
    schedule_of,
    up_to_failure,
    variations,
    whole_run,
    without_faults,
)
from raftstorm.harness.shrink.real.episodes import outage_alone
from raftstorm.harness.shrink.real.recording import Recording

MAX_DOUBLINGS: Final = 7


@dataclass(frozen=True)
class EpisodeCandidates:
    """Proposes candidates to the shrinker. `TimelineCandidates` has the same methods."""

    recording: Recording
    trial_s: float
    """The first guesses repeat their episodes for about this long. Each further round doubles that."""

    def guesses(self) -> Iterator[FaultSelection]:
        """Yields the candidates to try first. They grow, because one episode may prepare the failure in another."""
        episodes = self.recording.episodes
        whole = whole_run(self.recording)
        suspects = [position for position in self.parts(whole) if not episodes[position].is_background]
        backgrounds = [position for position, episode in enumerate(episodes) if episode.is_background]

        if deciding := self.recording.deciding_episodes():
            yield replace(self._repeat(deciding[:2], self.trial_s), final_restart=False)
        if not self.recording.needs_faults:
            yield without_faults(self.recording)
        if alone := self._related_fault_alone(suspects[0]):
            yield alone
            yield from islice(self._varied(alone), 1)
        if backgrounds:  # if the likeliest episode fails without them, no later trials are needed to remove them
            yield self._repeat(suspects[:1], self.trial_s)
        for round_number in range(GUESS_ROUNDS):
            seconds = self.trial_s * 2**round_number
            yield from self._variants_of_one_episode(suspects[:1] + backgrounds, seconds)
            if alone and round_number == 0:
                yield from islice(self._varied(alone), 1, None)
            yield self._repeat(suspects[:2] + backgrounds, seconds)
            if round_number > 0:  # the first round is too short to repeat so many episodes often
                yield self._repeat(suspects[:4] + backgrounds, seconds)
            yield whole if round_number else up_to_failure(self.recording)

    def _related_fault_alone(self, position: int) -> FaultSelection | None:
        """Returns the likeliest cause, played once with only the failing workload. A trigger keeps its episode."""
        recording, faults = self.recording, self.recording.episodes[position].faults
        related = [*map(scripted_id, recording.related_ids[:1])]
        fault = next((each for each in faults if each.note in related), None)
        if fault is None:
            return None
        others = () if STEPS in (fault.exact or {}) else (each.note for each in faults if each is not fault)
        once = replace(whole_run(recording), episodes=(position,), removed=recording.other_workloads)
        if outage_alone(recording.episodes[position], fault.note, 0.0, recording.effects):
            return replace(once, substitute=0)
        return replace(once, dropped=frozenset(others))

    def _varied(self, alone: FaultSelection) -> Iterator[FaultSelection]:
        """Starting a cluster costs more than repeating a fault. The repetitions that are not needed are cut later."""
        for varied in variations(alone, self.recording):
            yield replace(varied, repeats=ceil(self.trial_s / schedule_of(varied, self.recording).time_limit_s))

    def _variants_of_one_episode(self, positions: Sequence[int], seconds: float) -> Iterator[FaultSelection]:
        """Yields single faults in place of the episode, the episode with one workload, and the episode as it was."""
        for substitute in range(len(self.recording.substitute_episodes())):
            yield self._repeat(positions, seconds, substitute)
        as_recorded = self._repeat(positions, seconds)
        if self.recording.other_workloads:
            yield replace(as_recorded, removed=self.recording.other_workloads)
        yield as_recorded

    def parts(self, candidate: FaultSelection) -> list[int]:
        """Returns the position of one episode of each kind in a candidate, the likeliest cause first."""
        likeliest: dict[str, int] = {}
        for position in self.recording.suspect_episodes():
            if position in candidate.episodes:
                likeliest.setdefault(self.recording.episodes[position].kind, position)
        return [*likeliest.values()]

    def with_only(self, candidate: FaultSelection, parts: Sequence[int], attempt: int) -> FaultSelection | None:
        """Returns a candidate of the same length with only these parts, or None if all of them are backgrounds."""
        if all(self.recording.episodes[position].is_background for position in parts):
            return None
        seconds = schedule_of(candidate, self.recording).time_limit_s
        if attempt > 0:  # the candidate may have been lucky to fail in so little time
            seconds *= REPEATS
        fewer = self._repeat(parts, seconds, candidate.substitute)
        return replace(candidate, episodes=fewer.episodes, repeats=fewer.repeats)

    def shorter(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """Yields the candidate with a quarter of its repetitions, and without its final restart.

        It keeps about REPEATS faults, against bad luck, unless the recorded run had fewer."""
        faults_per_episode = max((len(episode.faults) for episode in episodes_of(candidate, self.recording)), default=1)
        fewest = min(ceil(REPEATS / faults_per_episode), len(self.recording.episodes))
        repeats = max(fewest, ceil(candidate.repeats / 4))
        if 2 * repeats <= candidate.repeats:
            yield replace(candidate, repeats=repeats)
        if candidate.final_restart:
            yield replace(candidate, final_restart=False)

    def more_reliable(self, accepted: Sequence[FaultSelection]) -> Iterator[FaultSelection]:
        """Yields the last accepted candidate with other timing and load, and then with ever more repetitions."""
        yield from variations(accepted[-1], self.recording)
        for doublings in range(1, MAX_DOUBLINGS + 1):
            yield replace(accepted[-1], repeats=accepted[-1].repeats * 2**doublings)

    def _repeat(self, positions: Iterable[int], seconds: float, substitute: int | None = None) -> FaultSelection:
        """Returns the candidate that repeats some episodes, in their recorded order, for about this long."""
        candidate = replace(whole_run(self.recording), episodes=tuple(sorted(positions)), substitute=substitute)
        lengths_s = [episode.took_s for episode in episodes_of(candidate, self.recording) if not episode.is_background]
        min_repeats = ceil(REPEATS / len(lengths_s))  # a trial plays at least REPEATS episodes
        return replace(candidate, repeats=max(min_repeats, round(seconds / sum(lengths_s))))
