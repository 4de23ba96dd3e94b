"""Tracks when each element of a set was seen or missed, in one pass over the events.

An acknowledged add, or a read that returns an element, is evidence of its presence. A later read that misses it is a
violation unless a remove can have come between: one invoked before the read completed, and not acknowledged before the
evidence began. So only the latest evidence and the latest remove need to be kept; an indeterminate remove stays
possible forever. Resurrected elements are found in the same way, with adds and removes exchanged.

The state is kept in arrays indexed by element, so each read is a few vectorised operations.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from itertools import repeat
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.operations.canonical_json import canonical, canonical_list

Numbers = NDArray[np.int64]
Scope = slice | Numbers
NEVER: Final = -1
BEFORE_ALL: Final = -2
"""An index that sorts before all others, including NEVER."""
NO_TIME: Final = -1


class _OpenRead(NamedTuple):
    """A read in progress: the elements that it covers, and what was known about them when it began."""

    scope: Scope
    present_since: Numbers
    absent_since: Numbers | None


class SetObservations:
    """The observations of one set. Public arrays hold an event index for each element, or NEVER."""

    def __init__(self, operations: Sequence[Operation], budget: Budget) -> None:
        self.operations = [op for op in operations if op.outcome is not EventType.FAIL]
        self.numbers = _numbered(self.operations)
        size = len(self.numbers)
        self.reads = 0
        self.known = np.full(size, PENDING)
        """When each element was first acknowledged or seen."""
        self.known_ns = np.full(size, NO_TIME)
        self.last_seen = np.full(size, NEVER)
        """The last response that included each element."""
        self.last_seen_ns = np.full(size, NO_TIME)
        self.last_missing = np.full(size, NEVER)
        """The last read that began when the element was certainly there, and that did not see it."""
        self.last_missing_ns = np.full(size, NO_TIME)
        self.last_absent = np.full(size, NEVER)
        """The last response that did not include it. Kept only if something was removed."""
        self.last_resurrected = np.full(size, NEVER)
        """The last read that began when the element was certainly gone, and that saw it."""
        self.unexpected: dict[Hashable, tuple[Any, Operation]] = {}
        """Maps each element that was read before being added to its value and the first such read."""
        self.repeated: list[Operation] = []
        """Reads that had an element twice."""
        self.removes = any(op.f == "remove" for op in self.operations)
        self._present_since, self._absent_since = np.full(size, NEVER), np.full(size, NEVER)
        self._added_until, self._removed_until = np.full(size, BEFORE_ALL), np.full(size, BEFORE_ALL)
        self._started = 0
        self._open: dict[int, _OpenRead] = {}
        self._sweep(budget)

    def _sweep(self, budget: Budget) -> None:
        endpoints = [(op.invoked, False, op) for op in self.operations]
        endpoints += [(op.returned, True, op) for op in self.operations if op.outcome is EventType.OK]
        endpoints.sort(key=lambda endpoint: endpoint[0])
        for position, (_, completed, op) in enumerate(endpoints):
            if position % 1024 == 0:
                budget.spend()
            if op.f in ("add", "remove"):
                (self._update_completed if completed else self._update_invoked)(op)
            elif op.outcome is EventType.OK:
                (self._read_completed if completed else self._read_invoked)(op)

    # Adds and removes.

    def _update_invoked(self, op: Operation) -> None:
        number = self.numbers[canonical(op.value)]
        until = self._added_until if op.f == "add" else self._removed_until
        until[number] = max(until[number], op.returned)
        self._started = max(self._started, number + 1)

    def _update_completed(self, op: Operation) -> None:
        number = self.numbers[canonical(op.value)]
        since = self._present_since if op.f == "add" else self._absent_since
        since[number] = max(since[number], op.invoked)
        if op.f == "add" and self.known[number] == PENDING:
            self.known[number], self.known_ns[number] = op.returned, op.done_ns

    def _mark_known(self, numbers: Numbers, op: Operation) -> None:
        assert op.completion is not None
        news = numbers[self.known[numbers] == PENDING]
        self.known[news], self.known_ns[news] = op.returned, op.completion.time

    # Reads.

    def _read_invoked(self, op: Operation) -> None:
        scope: Scope = slice(0, self._started)
        if op.f == "contains":
            number = self.numbers.get(canonical(op.value[0]), NEVER)
            scope = np.array([number] if number != NEVER else [], dtype=np.int64)
        gone = self._absent_since[scope].copy() if self.removes else None
        self._open[op.invoked] = _OpenRead(scope, self._present_since[scope].copy(), gone)

    def _read_completed(self, op: Operation) -> None:
        begun = self._open.pop(op.invoked)
        elements = op.value if op.f == "read" else [op.value[0]] if op.value[1] else []
        seen = self._seen(op, elements)
        mask = np.zeros(len(self.numbers), dtype=bool)
        mask[seen] = True
        self.reads += 1
        self._missing(op, begun, ~mask[begun.scope])
        self._saw(op, begun, seen)

    def _seen(self, op: Operation, elements: Sequence[Any]) -> Numbers:
        """Returns the ids of the elements that a read returned, and records unexpected and duplicate elements."""
        names = canonical_list(elements)
        numbers = np.fromiter(map(self.numbers.get, names, repeat(NEVER)), np.int64, len(names))
        if len(set(names)) < len(names):
            self.repeated.append(op)
        unexpected = (
            (numbers == NEVER) | (self._added_until[numbers] == BEFORE_ALL) if len(self.numbers) else numbers == NEVER
        )
        for position in np.flatnonzero(unexpected).tolist():
            self.unexpected.setdefault(names[position], (elements[position], op))
        expected: Numbers = numbers[~unexpected]
        return expected

    def _missing(self, op: Operation, begun: _OpenRead, absent: NDArray[np.bool_]) -> None:
        if not absent.any():
            return
        since, removed = begun.present_since, self._removed_until[begun.scope]
        missing = absent & (since != NEVER) & (removed < since)
        if missing.any():
            numbers = _chosen(begun.scope, missing)
            later = numbers[self.last_missing[numbers] < op.invoked]
            self.last_missing[later], self.last_missing_ns[later] = op.invoked, op.invoke.time
        if self.removes:
            numbers = _chosen(begun.scope, absent)
            self.last_absent[numbers] = np.maximum(self.last_absent[numbers], op.returned)
            plain = _chosen(begun.scope, absent & ~missing)
            self._absent_since[plain] = np.maximum(self._absent_since[plain], op.invoked)

    def _saw(self, op: Operation, begun: _OpenRead, seen: Numbers) -> None:
        assert op.completion is not None
        if self.removes and begun.absent_since is not None:
            gone = np.full(len(self.numbers), NEVER)
            gone[begun.scope] = begun.absent_since
            resurrected = seen[(gone[seen] != NEVER) & (self._added_until[seen] < gone[seen])]
            self.last_resurrected[resurrected] = np.maximum(self.last_resurrected[resurrected], op.invoked)
            seen = np.setdiff1d(seen, resurrected)
        self._mark_known(seen, op)
        self._present_since[seen] = np.maximum(self._present_since[seen], op.invoked)
        self.last_seen[seen], self.last_seen_ns[seen] = op.returned, op.completion.time


def _numbered(operations: Iterable[Operation]) -> dict[Hashable, int]:
    """Numbers the elements in the order in which they were first added or removed."""
    changed = (canonical(op.value) for op in operations if op.f in ("add", "remove"))
    return {element: number for number, element in enumerate(dict.fromkeys(changed))}


def _chosen(scope: Scope, mask: NDArray[np.bool_]) -> Numbers:
    """Returns the ids of the elements that the mask selects from the scope. A slice scope must start at 0."""
    return np.flatnonzero(mask) if isinstance(scope, slice) else scope[mask]
