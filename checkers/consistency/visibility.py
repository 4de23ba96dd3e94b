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
from raftstorm.checkers.consistency.reads_from import INITIAL, ReadsFrom
from raftstorm.checkers.consistency.write_order import Constraint
from raftstorm.checkers.history import PENDING

Clock = npt.NDArray[np.int32]

_CHECK_INTERVAL = 2048


class CausalCycle(Exception):
    """Raised if session order and the reads-from relation form a cycle by themselves."""


class KeyWrites:
    """The writes of one key in invocation order, with indeterminate ones last."""

    def __init__(self, reads_from: ReadsFrom, numbers: Sequence[int], sessions: Sequence[int]) -> None:
        returned = [reads_from.steps[number].returned for number in numbers]
        known = [number for number, end in zip(numbers, returned, strict=True) if end != PENDING]
        ordered = [*known, *(number for number, end in zip(numbers, returned, strict=True) if end == PENDING)]
        self.invoked = [reads_from.steps[number].invoked for number in known]
        self.latest_return = list(accumulate((end for end in returned if end != PENDING), max))
        """The running maximum of the writes' returns."""
        self._visible_writes = len(known)
        self._numbers = np.array(ordered, dtype=np.int64)
        self._positions = np.array([reads_from.position[number] for number in ordered], dtype=np.int32)
        self._sessions = np.array([sessions[number] for number in ordered], dtype=np.int32)

    def inside(self, clock: Clock, begin: int, end: int) -> list[int]:
        """Returns the writes in [begin, end), plus the indeterminate writes, that the vector clock covers."""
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


class Visibility:
    """Computes the write constraints for the requested levels."""

    def __init__(self, reads_from: ReadsFrom, levels: Collection[Level], budget: Budget) -> None:
        self.constraints: dict[Level, dict[tuple[int, int], Constraint]] = {level: {} for level in levels}
        self._reads_from = reads_from
        self._budget = budget
        self._width = len(reads_from.sessions)
        index = {session: at for at, session in enumerate(reads_from.sessions)}
        self._sessions = [index[step.session] for step in reads_from.steps]
        self._keys = _key_writes(reads_from, self._sessions)
        self._readers_left, self._readers = _readers(reads_from)
        self._session_clock: dict[int, Clock] = {}
        self._write_clock: dict[int, Clock] = {}
        self._views: dict[int, dict[object, View]] = {}
        self._last_write: dict[tuple[int, str | None], int] = {}
        self._last_source: dict[tuple[int, str | None], int] = {}
        self._state_based = Level.MONOTONIC_WRITES in levels or Level.WRITES_FOLLOW_READS in levels
        self._clocks = Level.CAUSAL in levels or self._state_based

    def run(self) -> None:
        """Collects the write-order constraints. Raises CausalCycle if the causal order has a cycle."""
        for count, number in enumerate(causal_order(self._reads_from)):
            if count % _CHECK_INTERVAL == 0:
                self._budget.spend()
            self._step(number)

    def _step(self, number: int) -> None:
        step, session = self._reads_from.steps[number], self._sessions[number]
        source = self._reads_from.source.get(number)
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
        if self._state_based and self._reads_from.steps[number].is_read:
            view = self._view(number, session)
            writer, position = self._sessions[source], self._reads_from.position[source]
            view.seen[writer] = max(view.seen.get(writer, -1), position)
            np.maximum(view.clock, known, out=view.clock)

    def _view(self, number: int, session: int) -> View:
        views, server = self._views.setdefault(session, {}), server_of(self._reads_from, number)
        view = views.get(server)
        if view is None:
            view = views[server] = View({}, np.zeros(self._width, dtype=np.int32))
        return view

    def _advance(self, number: int, session: int, source: int | None) -> None:
        own = self._session_clock.get(session)
        if own is None:
            own = self._session_clock[session] = np.zeros(self._width, dtype=np.int32)
        own[session] = self._reads_from.position[number] + 1
        if self._readers_left.get(number):
            self._write_clock[number] = own.copy()
        if source is not None and source != INITIAL:
            self._readers_left[source] -= 1
            if not self._readers_left[source]:
                del self._write_clock[source]
        steps = self._reads_from.sessions[self._reads_from.steps[number].session]
        if number == steps[-1]:
            del self._session_clock[session]
            self._views.pop(session, None)

    def _constrain(self, number: int, session: int, source: int) -> None:
        key = self._reads_from.steps[number].key
        self._add_constraint(Level.READ_YOUR_WRITES, self._last_write.get((session, key)), source, number)
        self._add_constraint(Level.MONOTONIC_READS, self._last_source.get((session, key), INITIAL), source, number)
        writes, clock = self._keys.get(key), self._session_clock.get(session)
        if writes is not None and clock is not None:
            known = self._visible_writes(writes, number, source, clock)
            for first in known:
                self._add_constraint(Level.CAUSAL, first, source, number)
            if self._state_based and self._reads_from.steps[number].is_read:
                self._constrain_by_view(known, number, source, self._view(number, session))

    def _constrain_by_view(self, known: Sequence[int], number: int, source: int, view: View) -> None:
        for first in known:
            if self._reads_from.position[first] < view.seen.get(self._sessions[first], -1):
                self._add_constraint(Level.MONOTONIC_WRITES, first, source, number)
            if any(at < view.clock[reader] for reader, at in self._readers.get(first, {}).items()):
                self._add_constraint(Level.WRITES_FOLLOW_READS, first, source, number)

    def _visible_writes(self, writes: KeyWrites, number: int, source: int, clock: Clock) -> list[int]:
        """Returns the candidate writes in the read's causal past."""
        end = bisect_left(writes.invoked, self._reads_from.steps[number].returned)
        if source == INITIAL:
            return writes.inside(clock, 0, end)
        since = self._reads_from.steps[source].invoked
        found = writes.inside(clock, bisect_right(writes.latest_return, since), end)
        return [first for first in found if self._reads_from.steps[first].returned > since]

    def _add_constraint(self, level: Level, first: int | None, then: int, read: int) -> None:
        constraints = self.constraints.get(level)
        if constraints is None or first is None or first in (INITIAL, then, read):
            return
        constraints.setdefault((first, then), Constraint(first, then, read))


def server_of(reads_from: ReadsFrom, number: int) -> object:
    """Identifies the server process that served a read. A read that overlaps a restart gets a unique identity."""
    operation = reads_from.steps[number].operation
    incarnation = bisect_left(reads_from.restarts, operation.invoked)
    if bisect_left(reads_from.restarts, operation.returned) != incarnation:
        return number
    return operation.node, incarnation


def _key_writes(reads_from: ReadsFrom, sessions: Sequence[int]) -> dict[str | None, KeyWrites]:
    keys: dict[str | None, list[int]] = {}
    for number, step in enumerate(reads_from.steps):
        if step.writes is not None:
            keys.setdefault(step.key, []).append(number)
    return {key: KeyWrites(reads_from, numbers, sessions) for key, numbers in keys.items()}


def _readers(reads_from: ReadsFrom) -> tuple[dict[int, int], dict[int, dict[int, int]]]:
    """Returns each write's number of readers, and the position of each session's first read of it."""
    index = {session: at for at, session in enumerate(reads_from.sessions)}
    count: dict[int, int] = {}
    first: dict[int, dict[int, int]] = {}
    for read, source in sorted(reads_from.source.items()):
        count[source] = count.get(source, 0) + 1
        first.setdefault(source, {}).setdefault(index[reads_from.steps[read].session], reads_from.position[read])
    return count, first


def causal_order(reads_from: ReadsFrom) -> Iterator[int]:
    """Yields the steps in causal order, with ties broken by invocation. Raises CausalCycle."""
    after: dict[int, list[int]] = {}
    missing = [0] * len(reads_from.steps)
    for own in reads_from.sessions.values():
        for number in own[1:]:
            missing[number] += 1
    for read, source in reads_from.source.items():
        if source != INITIAL:
            after.setdefault(source, []).append(read)
            missing[read] += 1
    ready = [number for number, count in enumerate(missing) if not count]
    done = 0
    while ready:
        number = heapq.heappop(ready)
        done += 1
        yield number
        own = reads_from.sessions[reads_from.steps[number].session]
        at = reads_from.position[number] + 1
        for following in (*own[at : at + 1], *after.get(number, ())):
            missing[following] -= 1
            if not missing[following]:
                heapq.heappush(ready, following)
    if done < len(reads_from.steps):
        raise CausalCycle
