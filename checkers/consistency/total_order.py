"""Greedily builds a total order of all steps, or finds a cycle that prevents one.

Steps are taken one after another. A step may be taken once its session's earlier steps, its source, and all writes that
must precede it have been taken. A write also has to wait for every write that had returned before it was invoked. If no
step can be taken, the remaining ones precede each other in a cycle, and no order exists.

Some readers are *strict*: they must be taken while their source is the last write to the key, so no other write to it
is taken before them. For causal consistency these are the compare-and-sets, for sequential consistency all readers.
With strict readers the choice of the next write may turn out to have been wrong, so getting stuck proves nothing; but
an order that is found is correct all the same.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.reads_from import INITIAL, ReadsFrom, is_write
from raftstorm.checkers.consistency.write_order import Constraint, Cycle
from raftstorm.checkers.sequential.steps import RegisterStep

_CHECK_INTERVAL: Final = 2048


def no_reader(_: RegisterStep) -> bool:
    return False


def every_reader(step: RegisterStep) -> bool:
    return step.reads is not None


def only_writes(step: RegisterStep) -> bool:
    return step.reads is not None and is_write(step)


@dataclass
class _Key:
    holder: int = INITIAL
    value: bytes | None = None
    """The current value, or None for the initial value."""
    unread: int = 0
    """Strict readers of the current value that have not been taken."""
    waiting: dict[int | None, list[int]] = field(default_factory=dict)
    """The strict readers waiting for each source. Those under None have an ambiguous source."""
    writers: list[tuple[int, int]] = field(default_factory=list)
    """A heap by rank: writes that wait until all strict readers have been taken."""
    replacement: int | None = None
    """The compare-and-set that waits until all other readers of the current value have been taken."""


class TotalOrder:
    """Builds a total order. `also` adds (earlier, later) constraints between steps."""

    def __init__(
        self,
        reads_from: ReadsFrom,
        constraints: Iterable[Constraint],
        initial: bytes,
        *,
        strict: Callable[[RegisterStep], bool] = no_reader,
        also: Iterable[tuple[int, int]] = (),
    ) -> None:
        self._reads_from = reads_from
        self._initial = initial
        self._strict = [strict(step) for step in reads_from.steps]
        self._constraints = [each for each in constraints if each.then != INITIAL]
        self._after: list[list[int]] = [[] for _ in reads_from.steps]
        self._missing = [0] * len(reads_from.steps)
        self._keys: dict[str | None, _Key] = {}
        self._strict_readers: dict[int, int] = {}
        self.order: list[int] = []
        self._rank = _ranks(reads_from)
        self._connect()
        for before, number in also:
            self._precedes(before, number)
        self._writes = [number for number, step in enumerate(reads_from.steps) if is_write(step)]
        self._returns = [(reads_from.steps[number].returned, number) for number in self._writes]
        heapq.heapify(self._returns)
        self._taken = [False] * len(reads_from.steps)
        self._early: list[tuple[int, int]] = []
        """Writes that only have to wait for earlier ones, by invocation."""
        self._awaited: set[int] = set()
        self._in_time: set[int] = set()
        """Writes that have been in `_ready`."""
        self._ready: list[tuple[int, int]] = []
        """A heap of enabled steps by rank. Reads come first, because they can block writes."""

    def _connect(self) -> None:
        for session in self._reads_from.sessions.values():
            for before, number in pairwise(session):
                self._precedes(before, number)
        for read, source in self._reads_from.source.items():
            key = self._keys.setdefault(self._reads_from.steps[read].key, _Key())
            if source != INITIAL:
                self._precedes(source, read)
                self._strict_readers[source] = self._strict_readers.get(source, 0) + self._strict[read]
            else:
                key.unread += self._strict[read]
        for each in self._constraints:
            self._precedes(each.first, each.then)

    def _precedes(self, before: int, number: int) -> None:
        self._after[before].append(number)
        self._missing[number] += 1

    def run(self, budget: Budget) -> bool:
        """Builds the total order in `order`, and returns True if it contains every step."""
        for number, missing in enumerate(self._missing):
            if not missing:
                self._offer(number)
        while (chosen := self._next()) is not None:
            if len(self.order) % _CHECK_INTERVAL == 0:
                budget.spend()
            self._take(chosen)
        return len(self.order) == len(self._reads_from.steps)

    def _offer(self, number: int) -> None:
        step = self._reads_from.steps[number]
        if is_write(step):
            heapq.heappush(self._early, (step.invoked, number))
        else:
            heapq.heappush(self._ready, (-1, number))

    def _next(self) -> int | None:
        while True:
            self._release_writes()
            if not self._ready:
                return None
            _, number = heapq.heappop(self._ready)
            key = self._keys.setdefault(self._reads_from.steps[number].key, _Key())
            if self._taken[number]:
                continue
            if not self._reads_fit(number, key):
                self._await(number, key)
            elif self._reads_from.steps[number].writes is None or not key.unread:
                return number
            elif not (self._strict[number] and number in self._reads_from.source):
                heapq.heappush(key.writers, (self._rank[number], number))
            elif key.unread == 1:
                return number
            else:
                key.replacement = number

    def _await(self, number: int, key: _Key) -> None:
        """Records that a read is waiting, so that the write it returned is tried before other writes."""
        source = self._reads_from.source.get(number)
        key.waiting.setdefault(source, []).append(number)
        if source is not None and source != INITIAL:
            self._awaited.add(source)
            if source in self._in_time:
                heapq.heappush(self._ready, (-1, source))

    def _release_writes(self) -> None:
        while self._returns and self._taken[self._returns[0][1]]:
            heapq.heappop(self._returns)
        while self._early and self._early[0][0] < self._returns[0][0]:
            _, number = heapq.heappop(self._early)
            self._in_time.add(number)
            heapq.heappush(self._ready, (-1 if number in self._awaited else self._rank[number], number))

    def _reads_fit(self, number: int, key: _Key) -> bool:
        if not self._strict[number]:
            return True
        source = self._reads_from.source.get(number)
        if source is not None:
            return key.holder == source
        step = self._reads_from.steps[number]
        future = key.holder != INITIAL and self._reads_from.steps[key.holder].invoked > step.returned
        return (self._initial if key.value is None else key.value) == step.reads and not future

    def _take(self, number: int) -> None:
        step = self._reads_from.steps[number]
        self._taken[number] = True
        self.order.append(number)
        key = self._keys.setdefault(step.key, _Key())
        if self._strict[number] and number in self._reads_from.source:
            key.unread -= 1
        if step.writes is not None:
            key.holder, key.value, key.unread = number, step.writes, self._strict_readers.get(number, 0)
            for waiting in (*key.waiting.pop(number, ()), *key.waiting.pop(None, ())):
                self._wake(waiting)
        self._wake_writers(key)
        for following in self._after[number]:
            self._missing[following] -= 1
            if not self._missing[following]:
                self._offer(following)

    def _wake(self, number: int) -> None:
        first = number in self._awaited or not is_write(self._reads_from.steps[number])
        rank = -1 if first else self._rank[number]
        heapq.heappush(self._ready, (rank, number))

    def _wake_writers(self, key: _Key) -> None:
        if key.unread == 1 and key.replacement is not None:
            self._wake(key.replacement)
            key.replacement = None
        while key.writers and self._taken[key.writers[0][1]]:
            heapq.heappop(key.writers)
        if not key.unread and key.writers:
            self._wake(heapq.heappop(key.writers)[1])

    def find_cycle(self) -> Cycle:
        """Returns the cycle that blocked the total order.

        Call this only after `run` has failed without strict readers.
        """
        before = self._predecessors()
        seen: dict[int, int] = {}
        path: list[int] = []
        number = next(iter(before))
        while number not in seen:
            seen[number] = len(path)
            path.append(number)
            number = before[number]
        members = path[seen[number] :]
        pairs = set(zip([*members[1:], members[0]], members, strict=True))
        return Cycle(members, [each for each in self._constraints if (each.first, each.then) in pairs])

    def _predecessors(self) -> dict[int, int]:
        left = [number for number in range(len(self._taken)) if not self._taken[number]]
        before = {after: number for number in left for after in self._after[number]}
        earliest = self._returns[0] if self._returns else None
        for number in left:
            if earliest is not None and is_write(self._reads_from.steps[number]) and number not in before:
                before[number] = earliest[1]
        return before


def _ranks(reads_from: ReadsFrom) -> list[int]:
    """Ranks steps by when they were first acknowledged or read, as a guess at their real order."""
    ranks = [step.returned for step in reads_from.steps]
    for read, source in reads_from.source.items():
        if source != INITIAL:
            ranks[source] = min(ranks[source], reads_from.steps[read].returned)
    return ranks
