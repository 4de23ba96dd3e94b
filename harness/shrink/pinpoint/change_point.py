"""Searches for the point in time at which the probability of a failure jumps.

The initial fork times are densest just before the failure, where causes usually are and forks are cheap. Distant times
are expensive, so they start with fewer forks. The interval with the largest rise is then bisected until it is narrow.

The largest of many differences is inflated by chance. Both ends of the final interval are therefore sampled again, and
a step is reported only if the new samples alone are significant (Fisher's exact test, one-sided, p < 0.001).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from math import ceil, comb, log2
from typing import Final

from raftstorm.checkers.units import NS
from raftstorm.results.bugs.finished_run import is_conclusive
from raftstorm.results.storage.failure_curve import Point, Rise

TRIES: Final = 30
LEAD_NS: Final = 50_000_000
"""The distance from the last fork time to the failure. Anything later is part of the failure itself."""
RESOLUTION_NS: Final = 10_000_000
FAR_NS: Final = 1_000_000_000
INITIAL_FAR_TRIES: Final = 10
"""The initial number of forks at times more than `FAR_NS` before the failure."""
MAX_POINTS: Final = 28
MIN_RISE: Final = 0.2
"""Smaller rises between neighbouring points are ignored, because our sample sizes could not confirm them."""
STEP_SIGNIFICANCE: Final = 0.001
INEVITABLE_SHARE: Final = 0.9
TREND_SIGNIFICANCE: Final = 0.05
"""The significance level for the difference between the first and last point."""

Sampler = Callable[[Sequence[int], Sequence[int]], Mapping[int, tuple[int, int]]]
"""Maps (fork times, salts) to the numbers of failing and finished forks at each time."""


def initial_fork_times(start_ns: int, failed_at_ns: int) -> list[int]:
    """Returns increasing times whose distance to the failure halves from one to the next."""
    times, lead_ns = [], LEAD_NS
    while failed_at_ns - lead_ns > start_ns:
        times.append(_to_microsecond(failed_at_ns - lead_ns))
        lead_ns *= 2
    return [_to_microsecond(start_ns), *reversed(times)]


def _to_microsecond(time_ns: int) -> int:
    return time_ns // 1000 * 1000


class Stopped(Exception):
    """The user interrupted the search. `counts` holds the partial results of the last sample."""

    def __init__(self, counts: Mapping[int, tuple[int, int]]) -> None:
        super().__init__()
        self.counts = counts


class Inconclusive(Exception):
    """Too few forks finished to estimate the failure probability."""


class ChangePointSearch:
    """Samples fork times adaptively. `points` remains usable after an interruption."""

    def __init__(self, sampler: Sampler, start_ns: int, failed_at_ns: int, tries: int = TRIES) -> None:
        self._sampler = sampler
        self._initial_times = initial_fork_times(start_ns, failed_at_ns)
        self._far = {at_ns for at_ns in self._initial_times if failed_at_ns - at_ns > FAR_NS}
        """The distant times that have only had the initial, smaller sample."""
        self._tries, self._far_tries = tries, min(tries, INITIAL_FAR_TRIES)
        self._started = 0
        self._counts: dict[int, tuple[int, int]] = {}

    @property
    def points(self) -> tuple[Point, ...]:
        return tuple(point_of(at_ns, self._counts[at_ns]) for at_ns in sorted(self._counts))

    @property
    def expected(self) -> int:
        """The estimated total number of forks, assuming that the failure probability jumps at one point."""
        far = len(self._far)
        first = (len(self._initial_times) - far) * self._tries + far * self._far_tries
        halved = (
            [self._steepest()] if len(self._counts) >= len(self._initial_times) else [*pairwise(self._initial_times)]
        )
        widest_ns = max((pair[1] - pair[0] for pair in halved if pair is not None), default=0)
        halvings = ceil(log2(max(widest_ns / RESOLUTION_NS, 1)))
        remaining = (halvings + 2) * self._tries if widest_ns > 0 else 0
        return max(self._started, first) + remaining

    def step(self) -> Rise | None:
        self._sample([at_ns for at_ns in self._initial_times if at_ns not in self._far], 1, self._tries)
        self._sample(sorted(self._far), 1, self._far_tries)
        while (steepest := self._steepest()) is not None:
            before_ns, after_ns = steepest
            if undersampled := sorted(self._far & {*steepest}):
                self._far -= {*undersampled}
                self._sample(undersampled, self._far_tries + 1, self._tries)
            elif after_ns - before_ns <= RESOLUTION_NS or len(self._counts) >= MAX_POINTS:
                return self._confirm(before_ns, after_ns)
            else:
                self._sample([_to_microsecond((before_ns + after_ns) // 2)], 1, self._tries)
        return None

    def _sample(self, times_ns: Sequence[int], first: int, last: int) -> Mapping[int, tuple[int, int]]:
        """Forks the simulation at each time, once per random salt from `first` to `last`.

        Raises Stopped or Inconclusive."""
        if not times_ns or first > last:
            return {}
        self._started += len(times_ns) * (last - first + 1)
        try:
            counts = self._count(self._sampler(times_ns, range(first, last + 1)))
        except Stopped as stopped:
            self._count(stopped.counts)
            raise
        for at_ns in times_ns:
            if not is_conclusive(counts.get(at_ns, (0, 0))[1], last - first + 1):
                raise Inconclusive(f"Inconclusive: most forks at {at_ns / NS:.3f} s timed out or crashed.")
        return counts

    def _count(self, new: Mapping[int, tuple[int, int]]) -> Mapping[int, tuple[int, int]]:
        self._counts |= {at_ns: _sum(self._counts.get(at_ns, (0, 0)), count) for at_ns, count in new.items()}
        return new

    def _steepest(self) -> tuple[int, int] | None:
        """Returns the adjacent fork times between which the failure probability rises most, if the rise is large
        enough."""
        pairs = list(pairwise(sorted(self._counts)))
        if not pairs:
            return None
        steepest = max(pairs, key=self._rise)
        return steepest if self._rise(steepest) >= MIN_RISE else None

    def _rise(self, pair: tuple[int, int]) -> float:
        before, after = (point_of(at_ns, self._counts[at_ns]) for at_ns in pair)
        return after.share - before.share

    def _confirm(self, before_ns: int, after_ns: int) -> Rise | None:
        new = self._sample([before_ns, after_ns], self._tries + 1, 2 * self._tries)
        before, after = point_of(before_ns, new[before_ns]), point_of(after_ns, new[after_ns])
        p_value = rise_p_value(before, after)
        return Rise(before, after, p_value) if p_value < STEP_SIGNIFICANCE else None


def point_of(at_ns: int, count: tuple[int, int]) -> Point:
    return Point(at_ns / NS, *count)


def _sum(one: Iterable[int], other: Iterable[int]) -> tuple[int, int]:
    failing, tries = map(sum, zip(one, other, strict=True))
    return failing, tries


def rise_p_value(before: Point, after: Point) -> float:
    """Returns the probability of at least this rise occurring by chance (Fisher's exact test, one-sided)."""
    failing, tries = before.failed + after.failed, before.tries + after.tries
    ways = sum(
        comb(after.tries, late) * comb(before.tries, failing - late)
        for late in range(after.failed, min(failing, after.tries) + 1)
    )
    return ways / comb(tries, failing)


def describe_curve(points: Sequence[Point], step: Rise | None, failed_at_s: float) -> str:
    """Summarizes the result of the search in one sentence."""
    first, last = points[0], points[-1]
    if step is not None:
        change = "inevitable" if step.after.share >= INEVITABLE_SHARE else "more likely"
        return (
            f"The failure became {change} between {step.before.at_s:.3f} and {step.after.at_s:.3f} s: "
            f"it occurs in {step.before} forks before that interval and in {step.after} after it."
        )
    if first.share >= INEVITABLE_SHARE and last.share >= INEVITABLE_SHARE:
        reason = f"the failure was inevitable from the start ({first} forks at {first.at_s:.3f} s)"
    elif last.share < INEVITABLE_SHARE:
        lead_ms = (failed_at_s - last.at_s) * 1000
        reason = f"the failure depended on chance to the end (only {last} forks fail from {lead_ms:.0f} ms before it)"
    elif rise_p_value(first, last) > TREND_SIGNIFICANCE:
        reason = f"the rise from {first} to {last} forks could be chance; try a higher --tries"
    else:
        reason = f"the failure gradually became more likely, from {first} to {last} forks"
    return f"No decisive moment: {reason}."
