"""The one rule by which a search chooses its faults: how much that is new a variant brings per second.

A feature is an event, or a pair of an event and the variant that it followed. The features that were seen only once
predict how many new ones the next attempt will show (Good, 1953; Böhme, 2018). A variant that has not been tried is
assumed to be like similar ones, so one slow recovery from a lost quorum makes all faults that cost the quorum rare.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from math import sqrt
from statistics import fmean
from typing import Final, NamedTuple

from raftstorm.harness.exploring.real_search.log_events import POINT
from raftstorm.harness.exploring.real_search.reach import Attempt, Reach
from raftstorm.harness.exploring.real_search.space import Move

MAX_STALLED_SHARE: Final = 0.2
"""The share of its time that a search plans to spend with a cluster that serves no write."""


class Cost(NamedTuple):
    seconds: float
    """From the request to inject a fault until the cluster serves again after it."""
    stalled_s: float


class Rewards:
    def __init__(self, moves: Sequence[Move], runs: Sequence[Reach], failover_s: float) -> None:
        self._failover_s = failover_s
        self._attempts: defaultdict[Move, list[Attempt]] = defaultdict(list)
        self._planned: Counter[Move] = Counter()
        by_name = {(move.kind, move.variant): move for move in moves}
        pairs: Counter[tuple[Move, str]] = Counter()
        sizes: defaultdict[str, list[int]] = defaultdict(list)
        for run in runs:
            events = list(run.events)
            for attempt in run.attempts:
                if move := by_name.get((attempt.kind, attempt.variant)):
                    self._attempts[move].append(attempt)
                    # Most crash points are chance meetings of a server's tasks, which time brings without any fault.
                    followed = [events[index] for index in attempt.events if not events[index].startswith(POINT)]
                    pairs.update((move, event) for event in followed)
                    sizes[move.kind].append(len(followed))
        self._usual_events = {kind: fmean(counts) for kind, counts in sizes.items()}
        self._seen_once = _count_seen_once(pairs)
        self._similar: defaultdict[object, list[Attempt]] = defaultdict(list)
        for move, attempts in self._attempts.items():
            self._similar[_likeness(move)] += attempts

    def plan(self, move: Move) -> None:
        """Counts an attempt whose outcome is not known yet."""
        self._planned[move] += 1

    def promise(self, move: Move) -> float:
        """Returns a weight in proportion to the new features per second. A stall also costs the rest that it needs."""
        usual = self._usual_events.get(move.kind, fmean(self._usual_events.values() or [0]))
        # The root, because most lines of a restart or an election mark the same few moments.
        features = sqrt(1 + usual + self._seen_once[move])
        tries = len(self._attempts[move]) + self._planned[move]
        cost = self.cost(move)
        return move.share * features / (1 + tries) / max(cost.seconds, cost.stalled_s / MAX_STALLED_SHARE)

    def cost(self, move: Move, *, armed: bool = False) -> Cost:
        """Returns the mean of the move's own attempts and one typical attempt of similar moves."""
        guess = Cost(1 + 2 * self._failover_s, self._failover_s * (move.may_stall + armed / 2))
        typical = _mean_cost(self._similar[_likeness(move)], armed, guess)
        return _mean_cost(self._attempts[move], armed, typical)


def _count_seen_once(pairs: Mapping[tuple[Move, str], int]) -> Counter[Move]:
    events: Counter[str] = Counter()
    for (_, event), count in pairs.items():
        events[event] += count
    seen_once: Counter[Move] = Counter()
    for (move, event), count in pairs.items():
        if count == 1:
            seen_once[move] += 2 if events[event] == 1 else 1
    return seen_once


def _likeness(move: Move) -> object:
    return "costs the quorum" if move.traits.brief else (move.kind, move.may_stall)


def _mean_cost(attempts: Sequence[Attempt], armed: bool, prior: Cost) -> Cost:
    costs = [prior, *(Cost(each.seconds, each.stalled_s) for each in attempts if each.armed == armed)]
    return Cost(fmean(cost.seconds for cost in costs), fmean(cost.stalled_s for cost in costs))
