"""The moment from which on a failure is much more likely than before: a step in its curve.

The first moments lie the closer the closer they are to the failure: causes mostly do, and what is left to play from
there is short. From those that are far away, only a few tries are made at first: these take most of the time. Then the
interval with the largest rise is halved, again and again, until it is narrow.

The largest of many differences is large by chance too. So the two last moments are tried anew, and only these tries
count: a step is claimed if a rise like theirs would come by chance in less than one of a thousand cases (Fisher's exact
test, one-sided).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from math import ceil, comb, log2
from typing import Final

from raftstorm.results.failure_curve import Point, Step

NS: Final = 1_000_000_000
TRIES: Final = 30
LEAD_NS: Final = 50_000_000
"""The last moment is so long before the failure shows. What is decided later is its own last step."""
RESOLUTION_NS: Final = 10_000_000
FAR_NS: Final = 1_000_000_000
FEW: Final = 10
"""Tries at first, from moments so long before the failure."""
MAX_POINTS: Final = 28
LEAST_RISE: Final = 0.2
"""Between neighbours. What rises less is not looked into: no number of tries near ours would confirm it."""
STEP_SIGNIFICANCE: Final = 0.001
SURE: Final = 0.9
LIKELY: Final = 0.05
"""A difference between the first and the last moment that comes by chance more often than that is none."""

Sampler = Callable[[Sequence[int], Sequence[int]], Mapping[int, tuple[int, int]]]
"""ask(moments_ns, salts): how often the failure came from each of them on, and of how many tries."""


def initial_fork_times(begins_ns: int, showed_ns: int) -> list[int]:
    """In order; each twice as long before the failure as the next."""
    moments, lead_ns = [], LEAD_NS
    while showed_ns - lead_ns > begins_ns:
        moments.append(_whole(showed_ns - lead_ns))
        lead_ns *= 2
    return [_whole(begins_ns), *reversed(moments)]


def _whole(moment_ns: int) -> int:
    """Microseconds: a fork's time has no more digits."""
    return moment_ns // 1000 * 1000


class Stopped(Exception):
    """Somebody wants what is known by now. `counts`: of what was asked last."""

    def __init__(self, counts: Mapping[int, tuple[int, int]]) -> None:
        super().__init__()
        self.counts = counts


class ChangePointSearch:
    """`points`: what is known so far, also when somebody ends it."""

    def __init__(self, ask: Sampler, begins_ns: int, showed_ns: int, tries: int = TRIES) -> None:
        self._ask = ask
        self._first = initial_fork_times(begins_ns, showed_ns)
        self._far = {at_ns for at_ns in self._first if showed_ns - at_ns > FAR_NS}
        """Those from which there were only a few tries yet."""
        self._tries, self._few = tries, min(tries, FEW)
        self._begun = 0
        self._counts: dict[int, tuple[int, int]] = {}

    @property
    def points(self) -> tuple[Point, ...]:
        return tuple(point_of(at_ns, self._counts[at_ns]) for at_ns in sorted(self._counts))

    @property
    def expected(self) -> int:
        """How many tries there will be, if there is a step: those that were begun, and what it takes to narrow the
        steepest interval down; as long as that is not known, the widest."""
        far = len(self._far)
        first = (len(self._first) - far) * self._tries + far * self._few
        halved = [self._steepest()] if len(self._counts) >= len(self._first) else [*pairwise(self._first)]
        widest_ns = max((pair[1] - pair[0] for pair in halved if pair is not None), default=0)
        halvings = ceil(log2(max(widest_ns / RESOLUTION_NS, 1)))
        return max(self._begun, first) + (halvings + 2) * self._tries * (widest_ns > 0)

    def step(self) -> Step | None:
        self._try([at_ns for at_ns in self._first if at_ns not in self._far], 1, self._tries)
        self._try(sorted(self._far), 1, self._few)
        while (steepest := self._steepest()) is not None:
            before_ns, after_ns = steepest
            if vague := sorted(self._far & {*steepest}):
                self._far -= {*vague}
                self._try(vague, self._few + 1, self._tries)
            elif after_ns - before_ns <= RESOLUTION_NS or len(self._counts) >= MAX_POINTS:
                return self._confirmed(before_ns, after_ns)
            else:
                self._try([_whole((before_ns + after_ns) // 2)], 1, self._tries)
        return None

    def _try(self, moments_ns: Sequence[int], first: int, last: int) -> Mapping[int, tuple[int, int]]:
        """With these salts. Raises Stopped."""
        if not moments_ns or first > last:
            return {}
        self._begun += len(moments_ns) * (last - first + 1)
        try:
            return self._count(self._ask(moments_ns, range(first, last + 1)))
        except Stopped as stopped:
            self._count({at_ns: count for at_ns, count in stopped.counts.items() if count[1]})
            raise

    def _count(self, new: Mapping[int, tuple[int, int]]) -> Mapping[int, tuple[int, int]]:
        self._counts |= {at_ns: _sum(self._counts.get(at_ns, (0, 0)), count) for at_ns, count in new.items()}
        return new

    def _steepest(self) -> tuple[int, int] | None:
        """Neighbours, if there are any between which it rises."""
        pairs = list(pairwise(sorted(self._counts)))
        if not pairs:
            return None
        steepest = max(pairs, key=self._rise)
        return steepest if self._rise(steepest) >= LEAST_RISE else None

    def _rise(self, pair: tuple[int, int]) -> float:
        before, after = (point_of(at_ns, self._counts[at_ns]) for at_ns in pair)
        return after.share - before.share

    def _confirmed(self, before_ns: int, after_ns: int) -> Step | None:
        new = self._try([before_ns, after_ns], self._tries + 1, 2 * self._tries)
        before, after = point_of(before_ns, new[before_ns]), point_of(after_ns, new[after_ns])
        chance = rise_p_value(before, after)
        return Step(before, after, chance) if chance < STEP_SIGNIFICANCE else None


def point_of(at_ns: int, count: tuple[int, int]) -> Point:
    return Point(at_ns / NS, *count)


def _sum(one: Iterable[int], other: Iterable[int]) -> tuple[int, int]:
    came, tries = map(sum, zip(one, other, strict=True))
    return came, tries


def rise_p_value(before: Point, after: Point) -> float:
    """That so many of all failures, or more, fall on the second by chance: Fisher's exact test, one-sided."""
    came, tries = before.came + after.came, before.tries + after.tries
    ways = sum(
        comb(after.tries, late) * comb(before.tries, came - late)
        for late in range(after.came, min(came, after.tries) + 1)
    )
    return ways / comb(tries, came)


def describe_curve(points: Sequence[Point], step: Step | None, showed_s: float) -> str:
    """What the curve says."""
    first, last = points[0], points[-1]
    if step is not None:
        became = "It became inevitable" if step.after.share >= SURE else "It became more likely"
        between = f"between {step.before.at_s:.3f} and {step.after.at_s:.3f} s"
        return f"{became} {between}: tried anew, it comes in {step.before} from before, and in {step.after} from after."
    if first.share >= SURE and last.share >= SURE:
        return f"No step: it was inevitable from the start. From {first.at_s:.3f} s on, it comes in {first}."
    if last.share < SURE:
        left_ms = (showed_s - last.at_s) * 1000
        return f"No step: it was chance to the end. {left_ms:.0f} ms before it showed, it still comes in {last} only."
    if rise_p_value(first, last) > LIKELY:
        return f"No step: from {first} at the start to {last} at the end can be chance. More tries may tell (--tries)."
    return f"No step: it became more and more likely, from {first} at the start to {last} at the end."
