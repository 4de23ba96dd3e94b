"""Decides linearizability of a counter, also when many additions are indeterminate.

Like search.py, it sweeps over the returns of the history and keeps a *frontier*: the configurations that the counter
can be in at that point. A *configuration* is the counter's value, together with the actions that have been linearized
to reach it. An action is *certain* if it completed, and *open* between its invocation and its return. A return *blocks*
the sweep if no configuration can linearize its action. Because additions commute, three rules keep the frontier small:

- An addition waits until it returns or a read needs it. A step is therefore a read together with the additions that
  make up the difference to its value.
- Indeterminate additions of one amount are interchangeable, so a configuration only counts how many it has used.
- Given the same value, a configuration that has done more reads and fewer additions *dominates* another, which can be
  dropped: whatever the other can still do, it can do too.

The *cost* of a configuration is the number of indeterminate additions that it has used. A *position* is an index into
the returns. A sweep keeps the cost low until a read blocks it. It then goes back to that read's invocation, and allows
a higher and higher cost. The first sweeps keep few configurations, so they can find a linearization but usually cannot
rule one out. The last sweep is exact.
"""

from __future__ import annotations

from bisect import insort
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice
from typing import Final, NamedTuple, TypeAlias, cast

import msgspec

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import Action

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

Amounts: TypeAlias = tuple[int, ...]
"""A multiset of amounts, sorted."""


class Step(msgspec.Struct, gc=False):
    """One link in the list of a configuration's choices: some additions, and the action that follows them."""

    previous: Step | None
    position: int
    """The position of the return at which the step was taken."""
    action: Action
    open_adds: int = 0
    """The bit set of the open additions."""
    indeterminate: Amounts = ()


class Configuration(NamedTuple):
    value: int
    done: int
    """The bit set of the open certain actions that have been linearized."""
    used: tuple[int, ...]
    """The number of indeterminate additions used, for each of `_Timeline.amounts`."""
    cost: int
    """The sum of `used`."""
    path: Step | None
    initial: int
    """The counter's initial value."""

    @property
    def state(self) -> tuple[int, int, tuple[int, ...]]:
        """The fields that decide what can happen next."""
        return self.value, self.done, self.used


class _Return(NamedTuple):
    """The return of a certain action, with everything that is open at that moment."""

    action: Action
    bit: int
    """The bit that stands for the action while it is open."""
    adds: Sequence[tuple[int, Action]]
    """The other open certain additions with their bits, in order of return."""
    reads: Sequence[tuple[int, Action]]
    """The open certain reads with their bits, including the action itself if it is a read."""
    supply: tuple[int, ...]
    """The number of indeterminate additions invoked so far, for each amount."""
    first_overlapping: int
    """The position of the first return after the action's invocation."""


def decide(actions: Sequence[Action], budget: Budget, starts: Sequence[int] = (0,)) -> Outcome[Action]:
    """Returns a linearization, or the completed actions of the shortest invalid prefix. Raises OutOfTime.

    `starts` are the counter's possible initial values."""
    timeline = _Timeline(actions)
    for effort in EFFORTS:
        sweep = _Sweep(timeline, starts, effort, budget)
        blocked = sweep.run()
        if blocked is None:
            return Linearizable(timeline.linearization(sweep.frontiers[-1][0].path))
        if not sweep.truncated:
            return Violation([a for a in actions if a.certain and a.returned <= blocked.returned])
    raise AssertionError("the last effort is unlimited")


def _amount(add: Action) -> int:
    return cast(int, add.call.input)


class _Timeline:
    """The returns of a history, in order."""

    def __init__(self, actions: Sequence[Action]) -> None:
        self._indeterminate = sorted(
            (a for a in actions if not a.certain and a.call.f == "add" and _amount(a)), key=lambda a: a.invoked
        )
        self.amounts = sorted({_amount(add) for add in self._indeterminate}, key=abs, reverse=True)
        """The distinct amounts of the indeterminate additions, largest magnitude first."""
        self._index_of_amount = {amount: index for index, amount in enumerate(self.amounts)}
        self.returns = list(self._returns([action for action in actions if action.certain]))

    def _returns(self, certain: Sequence[Action]) -> Iterator[_Return]:
        events = [(action.invoked, action) for action in (*certain, *self._indeterminate)]
        events += [(action.returned, action) for action in certain]
        events.sort(key=lambda event: event[0])
        supply = (0,) * len(self.amounts)
        open_actions: list[tuple[int, Action]] = []  # with their bits, in order of return
        first_return: dict[int, int] = {}  # by the index of an open action's invocation
        bits_in_use = position = 0
        for index, action in events:
            if not action.certain:
                supply = self.plus(supply, (_amount(action),))
            elif index == action.invoked:
                lowest_free_bit = ~bits_in_use & (bits_in_use + 1)
                bits_in_use |= lowest_free_bit
                insort(open_actions, (lowest_free_bit, action), key=lambda entry: entry[1].returned)
                first_return[index] = position
            else:
                reads = [(bit, other) for bit, other in open_actions if other.call.f == "read"]
                own_bit, _ = open_actions.pop(0)  # the list is in order of return, so this is `action`
                adds = [(bit, other) for bit, other in open_actions if other.call.f == "add"]
                yield _Return(action, own_bit, adds, reads, supply, first_return.pop(action.invoked))
                bits_in_use &= ~own_bit
                position += 1

    def plus(self, counts: tuple[int, ...], amounts: Amounts) -> tuple[int, ...]:
        """Adds a multiset of amounts to a tuple that has a count for each of `self.amounts`."""
        more = list(counts)
        for amount in amounts:
            more[self._index_of_amount[amount]] += 1
        return tuple(more)

    def unused_amounts(self, event: _Return, used: tuple[int, ...]) -> list[tuple[int, int]]:
        """Returns (amount, count) for the indeterminate additions that have been invoked but not used."""
        counts = zip(self.amounts, event.supply, used, strict=True)
        return [(amount, invoked - taken) for amount, invoked, taken in counts if invoked > taken]

    def linearization(self, path: Step | None) -> list[Action]:
        """Converts a path to a linearization, using the indeterminate additions in order of invocation."""
        steps = []
        while path is not None:
            steps.append(path)
            path = path.previous
        unused: dict[int, list[Action]] = {}
        for add in reversed(self._indeterminate):
            unused.setdefault(_amount(add), []).append(add)
        order: list[Action] = []
        for step in reversed(steps):
            order += [add for bit, add in self.returns[step.position].adds if bit & step.open_adds]
            order += [unused[amount].pop() for amount in step.indeterminate]
            order.append(step.action)
        return order


class _Sweep:
    """One pass over the returns. Unless it is `truncated`, a blocked sweep proves the history invalid."""

    def __init__(self, timeline: _Timeline, starts: Sequence[int], effort: Effort, budget: Budget) -> None:
        self.truncated = effort != EXACT and bool(timeline.amounts)
        """True if the sweep may have dropped a configuration that leads to a linearization."""
        none_used = (0,) * len(timeline.amounts)
        frontier = [Configuration(value, done=0, used=none_used, cost=0, path=None, initial=value) for value in starts]
        self.frontiers = [frontier]
        """The frontier before each return so far. Those that the sweep cannot go back to are emptied."""
        self._timeline = timeline
        self._effort = effort
        self._budget = budget
        self._work = 0
        self._work_limit = 0
        """The value of `_work` at which the current return has used up its share."""
        self._subset_cache: dict[int, dict[int, list[int]]] = {}
        """The results of `_subsets_by_sum` for the current return, by the bit set of the additions."""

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
            if all(self._advance(again, max_cost) for again in range(first, position + 1)):
                return True
        return False

    def _advance(self, position: int, max_cost: int) -> bool:
        """Appends the frontier after the return at this position, or returns False if that return blocks."""
        event = self._timeline.returns[position]
        self._subset_cache = {}
        self._work_limit = self._work + self._effort.width * STEPS_PER_EVENT
        after = []
        todo = [each for each in self.frontiers[-1] if each.cost <= max_cost]
        seen = {each.state for each in todo}
        for current in todo:  # the loop appends to the list
            value, done, used, cost, path, initial = current
            if done & event.bit:  # the returning action has been linearized, and its bit becomes free
                after.append(Configuration(value, done ^ event.bit, used, cost, path, initial))
                continue
            if event.action.call.f == "add":
                step = Step(path, position, event.action)
                after.append(Configuration(value + _amount(event.action), done, used, cost, step, initial))
            for successor in self._after_one_read(current, position, max_cost - cost):
                if (state := successor.state) not in seen:
                    seen.add(state)
                    todo.append(successor)
        if after:
            self.frontiers.append(self._prune(after, event))
        return bool(after)

    def _after_one_read(self, current: Configuration, position: int, cost_left: int) -> Iterator[Configuration]:
        """Yields the configurations after one more read, whose cost is at most `cost_left` higher."""
        event = self._timeline.returns[position]
        value, done, used, cost, path, initial = current
        waiting = [(bit, read, cast(int, read.call.output)) for bit, read in event.reads if not done & bit]
        for bit, read, target in waiting:
            if target == value:  # this read needs no addition, so no other choice can be better
                yield Configuration(value, done | bit, used, cost, Step(path, position, read), initial)
                return
        if not waiting or not self._spend_work():
            return
        subsets = self._subsets_by_sum(event, done)
        for bit, read, target in waiting:
            for adds in subsets.get(target - value, ()):  # open additions alone make up the difference
                yield Configuration(target, done | adds | bit, used, cost, Step(path, position, read, adds), initial)
        if cost_left > 0 and cost < sum(event.supply):
            yield from self._with_indeterminate_adds(current, position, waiting, cost_left)

    def _with_indeterminate_adds(
        self, current: Configuration, position: int, waiting: Sequence[tuple[int, Action, int]], cost_left: int
    ) -> Iterator[Configuration]:
        """Reaches each waiting read's value with any subset of the open additions, plus some indeterminate ones."""
        event = self._timeline.returns[position]
        value, done, used, cost, path, initial = current
        available = self._timeline.unused_amounts(event, used)
        subsets_by_sum = self._subsets_by_sum(event, done)
        for bit, read, target in waiting:
            for open_sum, subsets in subsets_by_sum.items():
                for amounts in self._ways_to_sum(target - value - open_sum, available, cost_left):
                    now_used = self._timeline.plus(used, amounts)
                    for adds in subsets:
                        step = Step(path, position, read, adds, amounts)
                        yield Configuration(target, done | adds | bit, now_used, cost + len(amounts), step, initial)

    def _subsets_by_sum(self, event: _Return, done: int) -> dict[int, list[int]]:
        """Returns the subsets of the open additions that are not done, as bit sets by their sum."""
        adds = [(bit, _amount(add)) for bit, add in event.adds if not done & bit]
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
            if self._spend_work(len(subsets) // 4):  # a unit of work stands for four subsets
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
        while todo and self._spend_work():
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

    def _spend_work(self, units: int = 1) -> bool:
        """Counts work. Returns False, and marks the sweep as truncated, if the current return has used up its share."""
        if self._work >= self._work_limit:
            self.truncated = True
            return False
        # Check the time limit at the first unit, and whenever the work reaches another multiple of CHECK_INTERVAL.
        if self._work == 0 or self._work % CHECK_INTERVAL + units >= CHECK_INTERVAL:
            self._budget.spend()
        self._work += units
        return True

    def _prune(self, candidates: list[Configuration], event: _Return) -> list[Configuration]:
        """Drops dominated configurations, and keeps the cheapest of the rest."""
        if len(candidates) == 1:
            return candidates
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
            if variants[candidate.value, candidate.done] <= self._effort.variants:
                same_value.append(candidate)
                frontier.append(candidate)
            if len(frontier) > self._effort.width:
                self.truncated = True
                break
        return frontier


def _scarcity(each: Configuration, event: _Return) -> float:
    """Returns a measure that is high if some amount is nearly used up."""
    return sum([1 / (1 + invoked - used) for invoked, used in zip(event.supply, each.used, strict=True)])


def _restrictions(configuration: Configuration, reads: int) -> int:
    """Returns the bit set of what restricts the future: the additions that are done, and the `reads` that are not."""
    return configuration.done ^ reads


def _dominates(one: Configuration, other: Configuration, reads: int) -> bool:
    """Returns True if `one` can do all that `other` can. Both must have the same `initial` and `value`."""
    if _restrictions(one, reads) & ~_restrictions(other, reads):
        return False
    return one.used == other.used or all(map(int.__le__, one.used, other.used))


def _suffix_sums(numbers: Sequence[int]) -> list[int]:
    return list(accumulate(reversed(numbers)))[::-1]
