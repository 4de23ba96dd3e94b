"""Derives constraints on the write order from the writes that each level makes visible to each read.

One pass visits the steps in causal order with vector clocks. Clocks are kept only for active sessions and for writes
that will still be read, so memory does not grow with length times sessions. A write at position i of session s is in a
read's past if:

- causal: i < clock[s], where the clock includes that of the read's source.
- monotonic writes: i < seen[s], the position of the latest source from s that this session read from this node.
- writes follow reads: some session t read it at a position < view[t], where view joins the clocks of those sources.

Constraints that real time already implies are omitted. So the candidates for a read are the writes to its key that
returned after its source was invoked, and were invoked before the read returned. Every past is a subset of the causal
one, which is therefore used as a vectorised filter for the others.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

import numpy as np
import numpy.typing as npt

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.levels import Level
from raftstorm.checkers.consistency.reads_from import INITIAL, Record
from raftstorm.checkers.consistency.write_order import Wanted
from raftstorm.checkers.history import PENDING, READS

Clock = npt.NDArray[np.int32]

_SPEND_EVERY = 2048


class Circular(Exception):
    """Session order and reads-from alone form a cycle."""


class KeyWrites:
    """The writes of one key in invocation order, with indeterminate ones last."""

    def __init__(self, record: Record, numbers: Sequence[int], sessions: Sequence[int]) -> None:
        returned = [record.steps[number].operation.returned for number in numbers]
        known = [number for number, end in zip(numbers, returned, strict=True) if end != PENDING]
        ordered = [*known, *(number for number, end in zip(numbers, returned, strict=True) if end == PENDING)]
        self.invoked = [record.steps[number].operation.invoked for number in known]
        self.latest_return = list(accumulate((end for end in returned if end != PENDING), max))
        """The running maximum of the writes' returns."""
        self._visible_writes = len(known)
        self._numbers = np.array(ordered, dtype=np.int64)
        self._positions = np.array([record.position[number] for number in ordered], dtype=np.int32)
        self._sessions = np.array([sessions[number] for number in ordered], dtype=np.int32)

    def inside(self, clock: Clock, begin: int, end: int) -> list[int]:
        """Returns the writes in [begin, end), and the indeterminate ones, that the clock includes."""
        found: list[int] = []
        for part in (slice(begin, end), slice(self._visible_writes, None)):
            if part.start != part.stop and part.start < len(self._numbers):
                within = self._positions[part] < clock[self._sessions[part]]
                found += self._numbers[part][within].tolist()
        return found


@dataclass(slots=True)
class View:
    """The writes that one node must have, given one session's reads from it."""

    seen: dict[int, int]
    clock: Clock


class Pasts:
    """Computes the write constraints for the requested levels."""

    def __init__(self, record: Record, levels: Collection[Level], budget: Budget) -> None:
        self.wanted: dict[Level, dict[tuple[int, int], Wanted]] = {level: {} for level in levels}
        self._record = record
        self._budget = budget
        self._width = len(record.sessions)
        index = {session: at for at, session in enumerate(record.sessions)}
        self._sessions = [index[step.session] for step in record.steps]
        self._keys = _key_writes(record, self._sessions)
        self._readers_left, self._readers = _readers(record)
        self._session_clock: dict[int, Clock] = {}
        self._write_clock: dict[int, Clock] = {}
        self._views: dict[int, dict[object, View]] = {}
        self._last_write: dict[tuple[int, str | None], int] = {}
        self._last_source: dict[tuple[int, str | None], int] = {}
        self._state_based = Level.MONOTONIC_WRITES in levels or Level.WRITES_FOLLOW_READS in levels
        self._clocks = Level.CAUSAL in levels or self._state_based

    def run(self) -> None:
        """Collects the constraints. Raises Circular if the causal order has a cycle."""
        for count, number in enumerate(causal_order(self._record)):
            if count % _SPEND_EVERY == 0:
                self._budget.spend()
            self._step(number)

    def _step(self, number: int) -> None:
        step, session = self._record.steps[number], self._sessions[number]
        source = self._record.source.get(number)
        if self._clocks and source is not None:
            self._join(number, session, source)
        if source is not None:
            self._constrain(number, session, source)
            self._last_source[session, step.key] = source
        if step.writes is not None:
            self._last_write[session, step.key] = number
        if self._clocks:
            self._advance(number, session, source)

    def _join(self, number: int, session: int, source: int) -> None:
        if source == INITIAL:
            return
        known = self._write_clock[source]
        own = self._session_clock.get(session)
        self._session_clock[session] = known.copy() if own is None else np.maximum(own, known, out=own)
        if self._state_based and self._record.steps[number].operation.f in READS:
            view = self._view(number, session)
            writer, position = self._sessions[source], self._record.position[source]
            view.seen[writer] = max(view.seen.get(writer, -1), position)
            np.maximum(view.clock, known, out=view.clock)

    def _view(self, number: int, session: int) -> View:
        views, server = self._views.setdefault(session, {}), server_of(self._record, number)
        view = views.get(server)
        if view is None:
            view = views[server] = View({}, np.zeros(self._width, dtype=np.int32))
        return view

    def _advance(self, number: int, session: int, source: int | None) -> None:
        own = self._session_clock.get(session)
        if own is None:
            own = self._session_clock[session] = np.zeros(self._width, dtype=np.int32)
        own[session] = self._record.position[number] + 1
        if self._readers_left.get(number):
            self._write_clock[number] = own.copy()
        if source is not None and source != INITIAL:
            self._readers_left[source] -= 1
            if not self._readers_left[source]:
                del self._write_clock[source]
        steps = self._record.sessions[self._record.steps[number].session]
        if number == steps[-1]:
            del self._session_clock[session]
            self._views.pop(session, None)

    def _constrain(self, number: int, session: int, source: int) -> None:
        key = self._record.steps[number].key
        self._add_constraint(Level.READ_YOUR_WRITES, self._last_write.get((session, key)), source, number)
        self._add_constraint(Level.MONOTONIC_READS, self._last_source.get((session, key), INITIAL), source, number)
        writes, clock = self._keys.get(key), self._session_clock.get(session)
        if writes is not None and clock is not None:
            known = self._visible_writes(writes, number, source, clock)
            for first in known:
                self._add_constraint(Level.CAUSAL, first, source, number)
            if self._state_based and self._record.steps[number].operation.f in READS:
                self._constrain_by_view(known, number, source, self._view(number, session))

    def _constrain_by_view(self, known: Sequence[int], number: int, source: int, view: View) -> None:
        for first in known:
            if self._record.position[first] < view.seen.get(self._sessions[first], -1):
                self._add_constraint(Level.MONOTONIC_WRITES, first, source, number)
            if any(at < view.clock[reader] for reader, at in self._readers.get(first, {}).items()):
                self._add_constraint(Level.WRITES_FOLLOW_READS, first, source, number)

    def _visible_writes(self, writes: KeyWrites, number: int, source: int, clock: Clock) -> list[int]:
        """Returns the candidate writes in the read's causal past."""
        end = bisect_left(writes.invoked, self._record.steps[number].operation.returned)
        if source == INITIAL:
            return writes.inside(clock, 0, end)
        since = self._record.steps[source].operation.invoked
        found = writes.inside(clock, bisect_right(writes.latest_return, since), end)
        return [first for first in found if self._record.steps[first].operation.returned > since]

    def _add_constraint(self, level: Level, first: int | None, then: int, read: int) -> None:
        wanted = self.wanted.get(level)
        if wanted is None or first is None or first in (INITIAL, then, read):
            return
        wanted.setdefault((first, then), Wanted(first, then, read))


def server_of(record: Record, number: int) -> object:
    """Identifies the node incarnation that served a read. A read that overlaps a restart gets a unique identity."""
    operation = record.steps[number].operation
    incarnation = bisect_left(record.restarts, operation.invoked)
    if bisect_left(record.restarts, operation.returned) != incarnation:
        return number
    return operation.completion.node if operation.completion is not None else None, incarnation


def _key_writes(record: Record, sessions: Sequence[int]) -> dict[str | None, KeyWrites]:
    keys: dict[str | None, list[int]] = {}
    for number, step in enumerate(record.steps):
        if step.writes is not None:
            keys.setdefault(step.key, []).append(number)
    return {key: KeyWrites(record, numbers, sessions) for key, numbers in keys.items()}


def _readers(record: Record) -> tuple[dict[int, int], dict[int, dict[int, int]]]:
    """Returns each write's number of readers, and the position of each session's first read of it."""
    index = {session: at for at, session in enumerate(record.sessions)}
    count: dict[int, int] = {}
    first: dict[int, dict[int, int]] = {}
    for read, source in sorted(record.source.items()):
        count[source] = count.get(source, 0) + 1
        first.setdefault(source, {}).setdefault(index[record.steps[read].session], record.position[read])
    return count, first


def causal_order(record: Record) -> Iterator[int]:
    """Yields the steps, each after its session's earlier steps and after its source, otherwise by invocation. Raises
    Circular."""
    after: dict[int, list[int]] = {}
    missing = [0] * len(record.steps)
    for own in record.sessions.values():
        for number in own[1:]:
            missing[number] += 1
    for read, source in record.source.items():
        if source != INITIAL:
            after.setdefault(source, []).append(read)
            missing[read] += 1
    ready = [number for number, count in enumerate(missing) if not count]
    done = 0
    while ready:
        number = heapq.heappop(ready)
        done += 1
        yield number
        own = record.sessions[record.steps[number].session]
        at = record.position[number] + 1
        for following in (*own[at : at + 1], *after.get(number, ())):
            missing[following] -= 1
            if not missing[following]:
                heapq.heappush(ready, following)
    if done < len(record.steps):
        raise Circular
