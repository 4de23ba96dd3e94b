"""Decides whether one key's writes have a linearization that satisfies given ordering constraints.

A compare-and-set that matched comes directly after its source, and one that did not match comes between its source and
the next write. So the writes of a key form blocks that nothing else can interrupt: a plain write (or the initial
value), the compare-and-set that replaced it, the one that replaced that, and so on; compare-and-sets that did not match
belong to the block whose value they saw. An order of the writes is an order of whole blocks (see steps 2 to 4 in
checkers/linearizability/zones.py for the terms):

    A precedes B in time     if the earliest return in A comes before the latest invocation in B,
    A must precede B         if a constraint puts a write in A before one in B,

and an order exists exactly if the two relations together have no cycle. Each key can be considered separately: orders
that respect time key by key can always be merged into one that does (Herlihy and Wing 1990, theorem 1).

Blocks are taken one after another, each time one that no remaining block precedes. To check the times, it is enough to
look at the block with the earliest return (and for that block itself, at the second earliest), so this costs O(n log
n). If no block can be taken, each remaining one has another before it, and following these back leads into a cycle.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from raftstorm.checkers.consistency.reads_from import INITIAL, ReadsFrom, is_write
from raftstorm.checkers.history import PENDING

_BEFORE_ALL = -1


@dataclass(frozen=True, slots=True)
class Constraint:
    """Requires that write `first` precedes `then`, because `read` returned `then` and must have seen `first`.

    The constraint is unsatisfiable if `then` is INITIAL.
    """

    first: int
    then: int
    read: int


@dataclass(frozen=True, slots=True)
class Cycle:
    """A cycle of constraints. `members` are the writes whose timing contributes to it."""

    members: Sequence[int]
    constraints: Sequence[Constraint]


@dataclass(slots=True)
class Block:
    """A chain of writes, with its earliest return, its latest invocation, and the steps that determine them."""

    writes: list[int]
    earliest: int = PENDING
    latest: int = _BEFORE_ALL
    returns: int = INITIAL
    invokes: int = INITIAL

    def add(self, number: int, invoked: int, returned: int) -> None:
        if returned < self.earliest:
            self.earliest, self.returns = returned, number
        if invoked > self.latest:
            self.latest, self.invokes = invoked, number


class KeyOrder:
    """The writes of one key, grouped into blocks. The writes must be linearizable by themselves."""

    def __init__(self, reads_from: ReadsFrom, numbers: Iterable[int]) -> None:
        """Builds the blocks from the step numbers of one key."""
        self._reads_from = reads_from
        self._replaced_by: dict[int, int] = {}
        self._block: dict[int, int] = {INITIAL: 0}
        self._rank: dict[int, int] = {INITIAL: -1}
        own = [number for number in numbers if is_write(reads_from.steps[number])]
        for number in own:
            if self._is_replacement(number):
                self._replaced_by.setdefault(reads_from.source[number], number)
        self.blocks = [self._build(0, INITIAL)]
        self.blocks[0].earliest = _BEFORE_ALL
        for number in own:
            follows = self._replaced_by.get(reads_from.source.get(number, number)) == number
            if reads_from.steps[number].writes is not None and not follows and number not in self._block:
                self.blocks.append(self._build(len(self.blocks), number))
        for number in own:
            self._extend_bounds(number)

    def _is_replacement(self, number: int) -> bool:
        return self._reads_from.steps[number].writes is not None and number in self._reads_from.source

    def _build(self, index: int, start: int) -> Block:
        chain: list[int] = []
        number: int | None = start
        while number is not None:
            self._block[number], self._rank[number] = index, len(chain) - (start == INITIAL)
            chain.append(number)
            number = self._replaced_by.get(number)
        return Block([number for number in chain if number != INITIAL])

    def _extend_bounds(self, number: int) -> None:
        step = self._reads_from.steps[number]
        index = number if step.writes is not None else self._reads_from.source.get(number)
        if index is not None and index in self._block:
            self.blocks[self._block[index]].add(number, step.invoked, step.returned)

    def find_cycle(self, constraints: Iterable[Constraint]) -> Cycle | None:
        """Returns a cycle, or None if the constraints can be satisfied."""
        between: dict[tuple[int, int], Constraint] = {}
        for each in constraints:
            first, then = self._block[each.first], self._block[each.then]
            if first == then and self._rank[each.first] > self._rank[each.then]:
                return Cycle(self._links(each.first, each.then), [each])
            if first != then:
                between.setdefault((first, then), each)
        left = _BlockSorter(self.blocks, between).run()
        return self._cycle_among(left, between) if left else None

    def _links(self, one: int, other: int) -> list[int]:
        """Returns the writes between two members of a block, both included."""
        low, high = sorted((self._rank.get(one, 0), self._rank.get(other, 0)))
        return [each for each in self.blocks[self._block[one]].writes if low <= self._rank[each] <= high]

    def _cycle_among(self, left: set[int], between: Mapping[tuple[int, int], Constraint]) -> Cycle:
        before = _predecessors(self.blocks, left, between)
        seen: dict[int, int] = {}
        path: list[int] = []
        block = min(left)
        while block not in seen:
            seen[block] = len(path)
            path.append(block)
            block = before[block]
        around = [*path[seen[block] :], block]
        return Cycle(*self._cycle_evidence(list(zip(around[1:], around, strict=False)), between))

    def _cycle_evidence(
        self, pairs: Sequence[tuple[int, int]], between: Mapping[tuple[int, int], Constraint]
    ) -> tuple[list[int], list[Constraint]]:
        """Returns the writes and constraints that form a cycle, given as (earlier, later) pairs of blocks."""
        used = [between[pair] for pair in pairs if pair in between]
        touched: dict[int, list[int]] = {}
        for earlier, later in pairs:
            constraint = between.get((earlier, later))
            ends = (
                (constraint.first, constraint.then)
                if constraint
                else (self.blocks[earlier].returns, self.blocks[later].invokes)
            )
            touched.setdefault(earlier, []).append(ends[0])
            touched.setdefault(later, []).append(ends[1])
        return [number for block, ends in touched.items() for number in self._joined(block, ends)], used

    def _joined(self, block: int, ends: Sequence[int]) -> Iterator[int]:
        """Yields the given members of a block and the writes that link them."""
        yield from (number for number in ends if number != INITIAL)
        ranks = [self._rank[end] if end in self._rank else self._rank[self._reads_from.source[end]] for end in ends]
        yield from (each for each in self.blocks[block].writes if min(ranks) <= self._rank[each] <= max(ranks))


class _BlockSorter:
    """A topological sort of write blocks, which repeatedly removes a block that has no remaining predecessor."""

    def __init__(self, blocks: Sequence[Block], between: Mapping[tuple[int, int], Constraint]) -> None:
        self._blocks = blocks
        self._missing = [0] * len(blocks)
        self._successors: list[list[int]] = [[] for _ in blocks]
        for first, then in between:
            self._successors[first].append(then)
            self._missing[then] += 1
        self._ready = [(blocks[b].latest, b) for b, missing in enumerate(self._missing) if not missing]
        heapq.heapify(self._ready)
        self._left = set(range(len(blocks)))
        self._by_return = sorted(self._left, key=lambda b: blocks[b].earliest)
        self._first = 0
        """The position in `_by_return` of the earliest remaining block."""

    def run(self) -> set[int]:
        """Removes blocks in topological order, and returns the blocks that cannot be removed."""
        while (block := self._next()) is not None:
            self._left.discard(block)
            for then in self._successors[block]:
                self._missing[then] -= 1
                if not self._missing[then]:
                    heapq.heappush(self._ready, (self._blocks[then].latest, then))
        return self._left

    def _next(self) -> int | None:
        while self._ready and self._ready[0][1] not in self._left:
            heapq.heappop(self._ready)
        if not self._ready:
            return None
        block = self._ready[0][1]
        if self._by_time(block):
            return heapq.heappop(self._ready)[1]
        earliest = self._earliest()
        if not self._missing[earliest] and self._by_time(earliest):
            return earliest
        return None

    def _earliest(self) -> int:
        while self._by_return[self._first] not in self._left:
            self._first += 1
        return self._by_return[self._first]

    def _by_time(self, block: int) -> bool:
        own = self._earliest() == block
        at = self._first + own
        while at < len(self._by_return) and self._by_return[at] not in self._left:
            at += 1
        return at == len(self._by_return) or self._blocks[self._by_return[at]].earliest >= self._blocks[block].latest


def _predecessors(
    blocks: Sequence[Block], left: set[int], between: Mapping[tuple[int, int], Constraint]
) -> dict[int, int]:
    """Maps each remaining block to another remaining block that precedes it."""
    before = {then: first for first, then in between if first in left and then in left}
    by_return = sorted(left, key=lambda b: blocks[b].earliest)
    for block in left:
        other = by_return[0] if by_return[0] != block else by_return[1]
        if blocks[other].earliest < blocks[block].latest:
            before[block] = other
    return before
