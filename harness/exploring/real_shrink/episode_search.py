"""Shrinks a dense schedule to the kinds of episode that its failure needs, repeated until it fails reliably.

    try no fault -> repeat the suspects -> remove kinds -> reduce the repetitions -> measure -> remove settings

A race may be hit by one failover in twenty, so a single fault is no regression test. A candidate replaces the
removed episodes with more of those that remain, and therefore fails more often than the recorded run.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import ceil
from statistics import median_high
from typing import Final

from raftstorm.checkers.shrinking import minimize
from raftstorm.harness.exploring.real_shrink.candidate import (
    Candidate,
    episodes_of,
    schedule_of,
    whole_run,
    without_faults,
)
from raftstorm.harness.exploring.real_shrink.search import GUESS_ROUNDS, RealShrinker

LENGTHS: Final = (1, 3)
"""A subset gets a trial as long as the one that failed, and then a longer one, since that may have been lucky."""
MIN_REPEATS: Final = 3
REDUCTION: Final = 4
MAX_DOUBLINGS: Final = 4


@dataclass
class EpisodeShrinker(RealShrinker):
    trial_s: float = field(default=25.0, kw_only=True)
    """The first trials repeat their episodes for about this long. Each further round doubles that."""
    shortens: bool = field(default=True, kw_only=True)
    """Whether trials are spent on fewer repetitions."""
    needs_faults: bool = field(default=False, kw_only=True)
    """True if a trial without faults is already known to pass."""
    _rivals: list[Candidate] = field(default_factory=list, init=False)
    """Other guesses that have failed, in case the chosen one was only lucky."""

    def _search(self) -> None:
        self.progress.begin("reproducing")
        control = [] if self.needs_faults else [without_faults(self.recording)]
        if self._first_failure([*control, *self._guesses()]) is None:
            return
        found, *self._rivals = self._failing_guesses()
        self._accept(found)
        self._out_of_time = False
        if found.episodes:
            self._remove_kinds()
            self._relax_power()
        if self.shortens:
            self._reduce_repeats()
        self._measure()
        if self.shortens:
            self._reconsider_repeats()
        # Settings get only the time that is left, and stay unless the test is still reliable without them.
        reliable = self._chosen()
        if self._is_reliable(reliable):
            self._accept(reliable)
            self._remove_settings()
            self._measure_one(self._best)

    def _failing_guesses(self) -> list[Candidate]:
        """Returns the simplest guesses that have failed, the most convincing first.

        One that sets off a second bug as well cannot tell the two apart."""
        trials = [(each, outcome) for each, own in self._outcomes.items() for outcome in own if outcome.reproduced]
        trials.sort(key=lambda trial: -trial[1].symptoms)
        complexity = {each: (outcome.shows_more, len(each.episodes)) for each, outcome in trials}
        return [each for each in complexity if complexity[each] == min(complexity.values())]

    def _guesses(self) -> Iterator[Candidate]:
        """Yields the likeliest fault, its episode, that with others, and all. One may set the scene for another."""
        episodes, suspects = self.recording.episodes, self.recording.suspect_episodes()
        likeliest: dict[str, int] = {}
        for position in suspects:
            if not episodes[position].is_background:
                likeliest.setdefault(episodes[position].kind, position)
        background = [position for position, episode in enumerate(episodes) if episode.is_background]
        first, *others = likeliest.values()
        whole = whole_run(self.recording)
        other_workloads = frozenset(each for each in self.recording.settings if each.key == "workload")
        for attempt in range(GUESS_ROUNDS):
            seconds = self.trial_s * 2**attempt
            alone = self._filling([first, *background], seconds)
            if background and self.is_frugal and not attempt:  # this saves the round that would remove it
                yield self._filling([first], seconds)
            for outage in range(len(self.recording.suspect_outages())):
                yield self._filling([first, *background], seconds, outage)
            # Other workloads take requests from the one that shows the failure, and long episodes take time.
            focused = replace(
                self._filling([self._quickest_like(first), *background], seconds), removed=other_workloads
            )
            yield from dict.fromkeys([focused, alone])
            if self.recording.pinned_episode(first) != episodes[first]:
                yield replace(alone, pinned=True)
            yield self._filling([first, *others[:1], *background], seconds)
            if attempt:  # these have each suspect only a few times
                yield from (self._filling([first, *others[:3], *background], seconds), whole)

    def _quickest_like(self, position: int) -> int:
        """Returns the episode with the same faults that holds them for the shortest time."""
        episodes = self.recording.episodes
        faults = [[(each.kind, each.variant, each.exact) for each in episode.faults] for episode in episodes]
        alike = [other for other in range(len(episodes)) if faults[other] == faults[position]]
        return min([position, *alike], key=lambda each: round(episodes[each].length_s))

    def _filling(self, positions: Iterable[int], seconds: float, outage: int | None = None) -> Candidate:
        """Repeats some episodes, in their recorded order, for about this long."""
        candidate = replace(whole_run(self.recording), episodes=tuple(sorted(positions)), outage=outage)
        chosen = episodes_of(candidate, self.recording)
        lengths_s = [episode.took_s for episode in chosen if not episode.is_background] or [seconds]
        least, once_s = ceil(MIN_REPEATS / len(lengths_s)), sum(lengths_s)
        repeats = max(least, round(seconds / once_s))
        if self.shortens and repeats < 2 * least:  # so few repetitions are not worth the trials that would remove them
            repeats = least
        return replace(candidate, repeats=repeats)

    def _remove_kinds(self) -> None:
        self.progress.begin("reducing faults")
        episodes, found = self.recording.episodes, self._best
        seconds = self._length_s(found)
        suspects = [position for position in self.recording.suspect_episodes() if position in found.episodes]

        def is_worthwhile(candidate: Candidate) -> bool:
            """A background lasts as long as the whole run did, and is seldom enough."""
            return not (self.is_frugal and all(episodes[each].is_background for each in candidate.episodes))

        def first_failing(subsets: Sequence[Sequence[int]]) -> int | None:
            fill = partial(self._filling, outage=found.outage)
            factors = LENGTHS[:1] if self.is_frugal else LENGTHS
            candidates = [fill(positions, factor * seconds) for factor in factors for positions in subsets]
            due = [each for each in candidates if not self._outcomes[each] and is_worthwhile(each)]
            if (failing := self._first_failure(due, reserve=1)) is None:
                return None
            self._accept(failing)
            return candidates.index(failing) % len(subsets)

        def of_kinds(kinds: Sequence[str]) -> list[int]:
            return [position for position in suspects if episodes[position].kind in kinds]

        # The first half is removed first, so the likeliest kinds go last.
        kinds = [*dict.fromkeys(episodes[position].kind for position in suspects)][::-1]
        kinds = minimize(kinds, lambda _, subsets: first_failing([*map(of_kinds, subsets)]), empty=False)
        if len(self._best.episodes) > len(kinds):
            first_failing([[of_kinds([kind])[0] for kind in kinds]])

    def _reduce_repeats(self) -> None:
        self.progress.begin("reducing time")
        while (fewer := self._fewer_repeats()) is not None:
            if not self._always_fails(fewer, reserve=0):  # a success shortens the measurement
                return
            self._accept(fewer)

    def _reconsider_repeats(self) -> None:
        """The first trial may have failed late by chance, and the measured runs much sooner."""
        fewer = self._fewer_repeats()
        if fewer is not None and not self._outcomes[fewer] and self._is_reliable(self._best):
            self._measure_one(fewer, fallback=self._best)
            if self._is_reliable(fewer):
                self._accept(fewer)

    def _fewer_repeats(self) -> Candidate | None:
        """How soon its trials usually fail shows with how few repetitions a candidate is worth trying."""
        best = self._best
        per_repeat = sum(not episode.is_background for episode in episodes_of(best, self.recording))
        positions = [each.episode for each in self._outcomes[best] if each.reproduced and each.episode is not None]
        needed = median_high(positions) // per_repeat + 1 if positions and per_repeat else None
        least = MIN_REPEATS
        if needed == 1:  # several faults make a long test already
            least = max(1, MIN_REPEATS * best.repeats // len(schedule_of(best, self.recording).script.faults))
        repeats = max(least, ceil(best.repeats / REDUCTION), needed or 0)
        return replace(best, repeats=repeats) if 2 * repeats <= best.repeats else None

    def _finalists(self) -> Iterator[Candidate]:
        """A failure that was not shortened has occurred only once, which may have been luck."""
        first = 0 if self.shortens else 1
        for doublings in range(first, MAX_DOUBLINGS + 1):
            for candidate in (self._best, *(self._rivals if doublings == first else ())):
                yield replace(candidate, repeats=candidate.repeats * 2**doublings)

    def _chosen(self) -> Candidate:
        """If no candidate has proved reliable, fewer repetitions were a step too far."""
        chosen = super()._chosen()
        if self._is_reliable(chosen):
            return chosen
        longer = [each for each in self._accepted if replace(each, repeats=chosen.repeats) == chosen]
        return max([chosen, *longer], key=lambda each: each.repeats)
