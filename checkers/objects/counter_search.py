"""Decides linearizability of a counter, also when many additions are indeterminate.

A *configuration* is a value of the counter, with the actions that were linearized to reach it. Its *cost* is the number
of indeterminate additions among them. The *frontier* holds the configurations that are possible at some point.

1. `decide` sweeps over the returns of the history, first with a small frontier and at last without any limit.
2. `_Sweep` keeps the cost low. If no configuration can linearize a returning action, that return *blocks* the sweep,
   which goes back to the action's invocation and allows a higher cost.
3. `_Expansion` finds the configurations after one return. Additions commute, so each waits until it returns or a read
   needs it. A step is therefore a returning addition, or a read with the additions that make up its value.
4. `_prune` drops each configuration that another *dominates*, with the same value, more reads and fewer additions.

For example, the counter is 0, add(2) is still open, two add(1) have timed out, and a read returns 2. That takes either
add(2) at cost 0, or both add(1) at cost 2. The first sweep keeps only the former. Had the read returned 3, it would
have blocked that sweep, and then succeeded at cost 1.

An `event` is a `Return`, and `position` is its index. It has the `reads` and `adds` that are open then and *certain*
to complete, each with a bit for use in sets. Its `supply` counts the indeterminate additions so far, by amount.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice
from typing import Final, NamedTuple, cast

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.counter_timeline import Amounts, PathLink, Return, Timeline, amount_of

NAME: Final = "search from read to read"
NO_LIMIT: Final = 1 << 62
CHECK_INTERVAL: Final = 2048
"""The units of work between checks of the time limit."""
STEPS_PER_EVENT: Final = 256
"""A sweep may spend this many units of work per return, multiplied by its `Effort.width`."""
MAX_COMPARED: Final = 64
"""The maximum number of dominance tests per configuration. Skipping the rest is safe."""
MAX_REWIND: Final = 64
"""The number of returns that a sweep can go back."""


class Effort(NamedTuple):
    """The limits of one sweep."""

    width: int
    """The maximum number of configurations."""
    variants: int
    """The maximum number of configurations that differ only in their indeterminate additions."""
    slack: int
    """How far the cost of a configuration may exceed the lowest cost in the frontier."""


EXACT: Final = Effort(NO_LIMIT, NO_LIMIT, NO_LIMIT)
EFFORTS: Final = (Effort(32, 1, 0), Effort(128, 4, 1), Effort(1024, 32, 3), EXACT)


class Configuration(NamedTuple):
    """`_Expansion` unpacks and rebuilds these by position, because `_replace` is slow."""

    value: int
    done: int
    """The bit set of the open certain actions that have been linearized."""
    used: tuple[int, ...]
    """The number of indeterminate additions used, for each of `Timeline.amounts`."""
    cost: int
    """The sum of `used`."""
    path: PathLink | None
    initial: int
    """The counter's initial value."""

    @property
    def state(self) -> tuple[int, int, tuple[int, ...]]:
        """The fields that decide what can happen next."""
        return self.value, self.done, self.used


def decide(actions: Sequence[Action], budget: Budget, starts: Sequence[int] = (0,)) -> Outcome[Action]:
    """Returns a linearization, or the completed actions of the shortest invalid prefix. Raises OutOfTime.

    `starts` are the counter's possible initial values."""
    timeline = Timeline(actions)
    for effort in EFFORTS:
        sweep = _Sweep(timeline, starts, effort, budget)
        blocked = sweep.run()
        if blocked is None:
            return Linearizable(timeline.linearization(sweep.frontiers[-1][0].path))
        if sweep.is_exhaustive():
            return Violation([a for a in actions if a.certain and a.returned <= blocked.returned])
    raise AssertionError("the last effort is unlimited")


class _WorkMeter:
    """Limits the work per return, and checks the time limit."""

    def __init__(self, units_per_return: int, budget: Budget) -> None:
        self._units_per_return, self._budget = units_per_return, budget
        self._spent = self._limit = 0
        self.has_refused = False

    def begin_return(self) -> None:
        self._limit = self._spent + self._units_per_return

    def try_spend(self, units: int = 1) -> bool:
        """Returns False if the current return has used up its share, so that the work must be skipped."""
        if self._spent >= self._limit:
            self.has_refused = True
            return False
        # Check the time limit at the first unit, and whenever the work reaches another multiple of CHECK_INTERVAL.
        if self._spent == 0 or self._spent % CHECK_INTERVAL + units >= CHECK_INTERVAL:
            self._budget.spend()
        self._spent += units
        return True


class _Sweep:
    """One pass over the returns."""

    def __init__(self, timeline: Timeline, starts: Sequence[int], effort: Effort, budget: Budget) -> None:
        none_used = (0,) * len(timeline.amounts)
        frontier = [Configuration(value, done=0, used=none_used, cost=0, path=None, initial=value) for value in starts]
        self.frontiers = [frontier]
        """The frontier before each return so far. Those that the sweep cannot go back to are emptied."""
        self._timeline = timeline
        self._effort = effort
        self._work = _WorkMeter(effort.width * STEPS_PER_EVENT, budget)
        self._exceeded_width = False

    def is_exhaustive(self) -> bool:
        """Returns True if no limit can have hidden a linearization, so that a blocked sweep proves a violation."""
        limits_indeterminate_adds = self._effort != EXACT and bool(self._timeline.amounts)
        return not (limits_indeterminate_adds or self._exceeded_width or self._work.has_refused)

    def run(self) -> Action | None:
        """Returns the action whose return blocks the sweep, if any."""
        oldest = 0  # the position of the oldest frontier that is still kept
        for position, event in enumerate(self._timeline.returns):
            if not self._advance_at_lowest_cost(position):
                return event.action
            while oldest < position - MAX_REWIND:
                self.frontiers[oldest] = []
                oldest += 1
        return None

    def _advance_at_lowest_cost(self, position: int) -> bool:
        """Returns False if the return at this position blocks the sweep at any cost."""
        min_cost = self.frontiers[-1][0].cost  # a frontier is sorted by cost
        max_cost = min_cost + self._effort.slack
        if self._advance(position, max_cost):
            return True
        # A read is blocked. Repeat the returns since its invocation, allowing more indeterminate additions each time.
        event = self._timeline.returns[position]
        first = max(event.first_overlapping, position - MAX_REWIND)
        while max_cost < sum(event.supply):
            max_cost += 1 + (max_cost - min_cost) // 3  # grows slowly at first, and then geometrically
            del self.frontiers[first + 1 :]
            for again in range(first, position + 1):
                if not self._advance(again, max_cost):
                    break
            else:
                return True
        return False

    def _advance(self, position: int, max_cost: int) -> bool:
        """Appends the frontier after the return at this position, or returns False if that return blocks."""
        self._work.begin_return()
        candidates = _Expansion(self._timeline, position, max_cost, self._work).after_return(self.frontiers[-1])
        if not candidates:
            return False
        frontier, exceeded_width = _prune(candidates, self._timeline.returns[position], self._effort)
        self._exceeded_width |= exceeded_width
        self.frontiers.append(frontier)
        return True


class _Expansion:
    """The ways to linearize one returning action, after any number of the open reads."""

    def __init__(self, timeline: Timeline, position: int, max_cost: int, work: _WorkMeter) -> None:
        self._timeline, self._position, self._max_cost, self._work = timeline, position, max_cost, work
        self._event = timeline.returns[position]
        self._subset_cache: dict[int, dict[int, list[int]]] = {}

    def after_return(self, frontier: Sequence[Configuration]) -> list[Configuration]:
        event, position = self._event, self._position
        after = []
        todo = [each for each in frontier if each.cost <= self._max_cost]
        seen = {each.state for each in todo}
        for current in todo:  # the loop appends to the list
            value, done, used, cost, path, initial = current
            if done & event.bit:  # the returning action has been linearized, and its bit becomes free
                after.append(Configuration(value, done ^ event.bit, used, cost, path, initial))
                continue
            if event.action.call.f == "add":
                step = PathLink(path, position, event.action)
                after.append(Configuration(value + amount_of(event.action), done, used, cost, step, initial))
            for successor in self._after_one_read(current):
                if (state := successor.state) not in seen:
                    seen.add(state)
                    todo.append(successor)
        return after

    def _after_one_read(self, current: Configuration) -> Iterator[Configuration]:
        event, position = self._event, self._position
        value, done, used, cost, path, initial = current
        waiting = [(bit, read, cast(int, read.call.output)) for bit, read in event.reads if not done & bit]

        # A read of the current value needs no addition, so no other choice can be better.
        for bit, read, target in waiting:
            if target == value:
                yield Configuration(value, done | bit, used, cost, PathLink(path, position, read), initial)
                return
        if not waiting or not self._work.try_spend():
            return

        # Open additions alone may make up the difference to a read's value, at no cost.
        subsets_by_sum = self._subsets_by_sum(done)
        for bit, read, target in waiting:
            for adds in subsets_by_sum.get(target - value, ()):
                yield Configuration(
                    target, done | adds | bit, used, cost, PathLink(path, position, read, adds), initial
                )

        # Indeterminate additions may make up whatever a subset of the open ones leaves.
        if cost >= self._max_cost or cost >= sum(event.supply):
            return
        available = self._timeline.unused_amounts(event, used)
        for bit, read, target in waiting:
            for open_sum, subsets in subsets_by_sum.items():
                for amounts in self._ways_to_sum(target - value - open_sum, available, self._max_cost - cost):
                    now_used = self._timeline.plus(used, amounts)
                    for adds in subsets:
                        step = PathLink(path, position, read, adds, amounts)
                        yield Configuration(target, done | adds | bit, now_used, cost + len(amounts), step, initial)

    def _subsets_by_sum(self, done: int) -> dict[int, list[int]]:
        """Returns the subsets of the open additions that are not done, as bit sets by their sum."""
        adds = [(bit, amount_of(add)) for bit, add in self._event.adds if not done & bit]
        all_bits = sum(bit for bit, _ in adds)
        if all_bits not in self._subset_cache:
            by_sum = self._subset_cache[all_bits] = {}
            for total, bits in self._enumerate_subsets(adds):
                by_sum.setdefault(total, []).append(bits)
        return self._subset_cache[all_bits]

    def _enumerate_subsets(self, adds: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        """Returns each subset's sum and bit set. Of two equal amounts, the second is never taken without the first."""
        subsets = [(0, 0)]  # the empty subset
        last_bit_of_amount: dict[int, int] = {}
        for bit, amount in adds:
            required = last_bit_of_amount.get(amount, 0)
            if self._work.try_spend(len(subsets) // 4):  # a unit of work stands for four subsets
                subsets += [(total + amount, bits | bit) for total, bits in subsets if bits & required == required]
            last_bit_of_amount[amount] = bit
        return subsets

    def _ways_to_sum(self, total: int, available: Sequence[tuple[int, int]], cost_left: int) -> Iterator[Amounts]:
        """Yields ways to make up `total` from at most `cost_left` indeterminate additions.

        `available` has (amount, count) pairs, largest magnitude first. For a total of 4, [(2, 2), (1, 2)] gives
        (2, 2) and (2, 1, 1)."""
        # The bounds of what the amounts from each index on can add up to.
        lowest = _suffix_sums([min(0, amount * count) for amount, count in available])
        highest = _suffix_sums([max(0, amount * count) for amount, count in available])
        # An entry has the sum that is still missing, the first index in `available` to use, and the amounts taken.
        todo: list[tuple[int, int, Amounts]] = [(total, 0, ())] if total else []
        while todo and self._work.try_spend():
            missing, first_index, taken = todo.pop()
            max_times = cost_left - len(taken)
            for index, (amount, count) in enumerate(islice(available, first_index, None), first_index):
                if abs(missing) > max_times * abs(amount) or not lowest[index] <= missing <= highest[index]:
                    break  # neither this amount nor the smaller ones can make up what is missing
                if -amount in taken:  # the two would cancel out
                    continue
                for times in range(1, min(count, max_times) + 1):
                    if missing == times * amount:
                        yield taken + (amount,) * times
                        break
                    if times < max_times and index + 1 < len(available):
                        todo.append((missing - times * amount, index + 1, taken + (amount,) * times))


def _suffix_sums(numbers: Sequence[int]) -> list[int]:
    return list(accumulate(reversed(numbers)))[::-1]


def _prune(candidates: list[Configuration], event: Return, effort: Effort) -> tuple[list[Configuration], bool]:
    """Returns the cheapest undominated configurations, and whether it stopped because they exceeded the width."""
    if len(candidates) == 1:
        return candidates, False
    reads = sum(bit for bit, _ in event.reads)

    def dominant_first(candidate: Configuration) -> tuple[int, int, float]:
        return candidate.cost, _restrictions(candidate, reads).bit_count(), _scarcity(candidate, event)

    frontier = []
    frontier_by_value: dict[tuple[int, int], list[Configuration]] = {}
    variants: Counter[tuple[int, int]] = Counter()
    for candidate in sorted(candidates, key=dominant_first):
        same_value = frontier_by_value.setdefault((candidate.initial, candidate.value), [])
        if any(_dominates(other, candidate, reads) for other in same_value[:MAX_COMPARED]):
            continue
        variants[candidate.value, candidate.done] += 1
        if variants[candidate.value, candidate.done] <= effort.variants:
            same_value.append(candidate)
            frontier.append(candidate)
        if len(frontier) > effort.width:
            return frontier, True
    return frontier, False


def _restrictions(configuration: Configuration, reads: int) -> int:
    """Returns the bit set of what restricts the future: the additions that are done, and the `reads` that are not."""
    return configuration.done ^ reads


def _scarcity(each: Configuration, event: Return) -> float:
    """Returns a measure that is high if some amount is nearly used up."""
    return sum([1 / (1 + invoked - used) for invoked, used in zip(event.supply, each.used, strict=True)])


def _dominates(one: Configuration, other: Configuration, reads: int) -> bool:
    """Returns True if `one` can do all that `other` can. Both must have the same `initial` and `value`."""
    if _restrictions(one, reads) & ~_restrictions(other, reads):
        return False
    return one.used == other.used or all(map(int.__le__, one.used, other.used))
