"""Checks that all watchers receive the same events in the same order, without gaps or duplicates.

A watch returns the events after a given log index, and may stop anywhere. A catch-up starts at the beginning and must
include every write acknowledged before it. Written values are unique. A response lists entries of three forms:

    [index, value]                  the event of a plain write
    [index, value, key]             one change of a transaction; the value None deletes the key
    [index, {"compacted": state}]   the events before this index are gone; `state` has the values by key, or is None

A transaction is a write of a list of `[key, value]`. Its response lists the changes that had an effect. The anomalies:

- told-twice, out-of-order: a response's indexes do not increase from the requested one.
- different-events: two responses disagree about the value at an index.
- missed-event: a response skips an event that is known from a write or another watcher.
- invented-event, written-twice: an event has no possible write, or one write has two indexes.
- write-order: the indexes of writes contradict real-time order.
- split-transaction: the changes of one write are at several indexes, or a response has only some of them.
- missed-at-compaction: the skipped event is at the index of a compaction, which is the oldest one to be kept.
- false-compaction: a watch is refused although, by the server's own account, its next index has not been compacted.
- wrong-state: the values at the index of a compaction contradict the writes up to it.

If no watcher caught up, events may have been missed unnoticed, so the verdict is unknown.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.range_queries import PrefixMax
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "All watchers receive the same events in the same order, without gaps or duplicates."
WATCHES: Final = ("watch", "catch-up")
BEGINNING: Final = float("-inf")
"""Sorts before every index."""
COMPACTED: Final = "compacted"


class Change(NamedTuple):
    """A put or, if `value` is None, a delete. Plain writes and their events do not name their key."""

    key: str | None
    value: Any

    @property
    def deletes(self) -> bool:
        return self.value is None and self.key is not None

    @property
    def identity(self) -> Hashable:
        """A put is identified by its unique value, and a delete by its key."""
        return self.deletes, (self.key if self.deletes else canonical(self.value))

    def __str__(self) -> str:
        return f"the delete of key {self.key}" if self.deletes else value(self.value)


class Source(NamedTuple):
    """A change at a log index, and the write or watch that reported it."""

    operation: Operation
    change: Change


def is_compaction(received: Any) -> bool:
    return isinstance(received, dict) and COMPACTED in received


@dataclass(frozen=True)
class WatchedEvents:
    name: str = "watched-events"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        responses, events, caught_up = 0, 0, 0
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            feed = _Feed(key, operations, findings)
            feed.check()
            responses += len(feed.responses)
            events += sum(map(len, feed.log.values()))
            caught_up += sum(op.f == "catch-up" for op in feed.responses)
        unknown = None
        if not caught_up:
            unknown = "no watcher caught up"
        elif not events:
            unknown = "nothing was written"
        return findings.result(
            self.name,
            GUARANTEE,
            operations=responses,
            unknown=unknown,
            events=events,
            answers=responses,
            caught_up=caught_up,
        )


class _Feed:
    """The operations on one key."""

    def __init__(self, key: str | None, operations: Sequence[Operation], findings: Findings) -> None:
        self._key = key
        self._findings = findings
        self._writes = [op for op in operations if op.f == "write"]
        self._write_of_put = {put.identity: op for op in self._writes for put in _requested_puts(op)}
        self._acknowledged_at: dict[int, Operation] = {}
        self._index_of: dict[int, int] = {}
        """The log index of each write, by `op.invoked`. It comes from the write's response, or else from a watcher."""
        self.responses = [op for op in operations if op.f in WATCHES and op.outcome is EventType.OK]
        self.log: dict[int, dict[Hashable, Source]] = {}
        """For each log index, the first source of each of its changes, by the change's identity."""

    def check(self) -> None:
        # Merge what the writers and the watchers saw into one log, `self.log`.
        acknowledged = [op for op in self._writes if op.outcome is EventType.OK and op.log_index is not None]
        for write in acknowledged:
            self._merge_write(write)
        self._check_write_order(acknowledged)
        for op in self.responses:
            self._check_order(op)
            for index, change in _events(op):
                self._merge_change(index, Source(op, change))

        # Check that a write accounts for every change in that log.
        indexes = sorted(self.log)
        self._match_puts_to_writes(indexes)
        self._match_deletes_to_writes(indexes)

        # Compare each response with that log.
        compaction_indexes = {index for op in self.responses for index, _ in _compactions(op)}
        for op in self.responses:
            self._check_missing(op, indexes, compaction_indexes)
            for index, state in _compactions(op):
                if state is not None:
                    self._check_state(op, index, state, indexes)

    def _merge_write(self, write: Operation) -> None:
        index = _index(write)
        self._index_of[write.invoked] = index
        self._acknowledged_at.setdefault(index, write)
        for change in _changes_made(write):
            self._merge_change(index, Source(write, change))

    def _check_write_order(self, acknowledged: Sequence[Operation]) -> None:
        highest_write = PrefixMax(acknowledged, order_by=lambda op: op.returned, maximize=_index)
        for op in acknowledged:
            earlier = highest_write.before(op.invoked)
            if earlier is not None and _index(earlier) >= _index(op):
                text = (
                    f"{value(op.value)} was written at index {_index(op)}, by a write that began after the write of "
                    f"{value(earlier.value)}, at index {_index(earlier)}, had been acknowledged"
                )
                self._report("write-order", text, op, earlier)

    def _check_order(self, op: Operation) -> None:
        """Checks that each entry of a response moves the watcher's position forward."""
        start = position = _start_index(op)
        received: set[tuple[int, str | None]] = set()
        for index, payload, *key in op.value or ():
            if is_compaction(payload):
                self._check_compaction(op, oldest_index=index, refused_index=position + 1)
                position = max(position, index - 1)
                continue
            change = Change(key[0] if key else None, payload)
            is_repeat = (index, change.key) in received or index <= start
            if is_repeat or index < position:
                text = (
                    f"process {op.process}, watching {_start_text(op)}, received {change} of index {index} "
                    f"{at(op.done_ns)}, after the event of index {position}"
                )
                self._report("told-twice" if is_repeat else "out-of-order", text, op)
            received.add((index, change.key))
            position = max(position, index)

    def _check_compaction(self, op: Operation, oldest_index: int, refused_index: float) -> None:
        if refused_index >= oldest_index:
            text = (
                f"process {op.process}, watching {_start_text(op)} {_where(op)}, was refused index {refused_index} "
                f"{at(op.done_ns)}, although only the indexes before {oldest_index} had been compacted"
            )
            self._report("false-compaction", text, op)

    def _merge_change(self, index: int, source: Source) -> None:
        """Records a change at an index, or reports that it conflicts with the changes that are known there."""
        sources = self.log.setdefault(index, {})
        if source.change.identity in sources:
            return
        if not sources or self._share_a_write(index, {*sources, source.change.identity}):
            sources[source.change.identity] = source
            return
        first = next(iter(sources.values()))
        self._report(
            "different-events",
            f"index {index} has {first.change} according to {_describe_source(first.operation)}, but "
            f"{source.change} according to {_describe_source(source.operation)}",
            first.operation,
            source.operation,
        )

    def _share_a_write(self, index: int, identities: set[Hashable]) -> bool:
        """Returns whether one write may have made all these changes at this index."""
        writes = [self._acknowledged_at[index]] if index in self._acknowledged_at else self._writes
        return any(identities <= {change.identity for change in _changes_made(write)} for write in writes)

    def _match_puts_to_writes(self, indexes: Sequence[int]) -> None:
        """Checks that each put was written, and only once. Records the indexes of writes that returned none."""
        first_indexes: dict[Hashable, int] = {}
        for index in indexes:
            for identity, source in self.log[index].items():
                if source.change.deletes:
                    continue
                write = self._write_of_put.get(identity)
                first_index = first_indexes.setdefault(identity, index)
                if write is None:
                    self._report_invented(index, source, "which was never written")
                elif write.outcome is EventType.FAIL:
                    self._report_invented(index, source, "whose write certainly failed", write)
                elif first_index != index:
                    text = f"{source.change} is at index {first_index} and again at index {index}, but was written once"
                    self._report("written-twice", text, self.log[first_index][identity].operation, source.operation)
                elif write.invoked not in self._index_of:
                    self._index_of[write.invoked] = index
                    self._check_atomic(write, index, source)

    def _check_atomic(self, write: Operation, index: int, source: Source) -> None:
        """Checks that all puts of a write are at the index where `source` shows one of them."""
        for put in _requested_puts(write):
            if put.identity not in self.log[index]:
                text = (
                    f"index {index} has {source.change} according to {_describe_source(source.operation)}, but not "
                    f"{put}, which process {write.process} wrote in the same transaction"
                )
                self._report("split-transaction", text, write, source.operation)

    def _match_deletes_to_writes(self, indexes: Sequence[int]) -> None:
        """Checks that each delete belongs to the write at its index, or else to a write that has no known index."""
        indexes_of_writes = set(self._index_of.values())
        deletes_left = self._deletes_without_index()
        for index in indexes:
            for source in self.log[index].values():
                if source.change.deletes and index not in indexes_of_writes:
                    deletes_left[source.change.key] -= 1
                    if deletes_left[source.change.key] < 0:
                        self._report_invented(index, source, "which no write accounts for")

    def _deletes_without_index(self) -> Counter[str | None]:
        """Counts, by key, the deletes that may have taken effect at an unknown index."""
        counts = Counter[str | None]()
        for write in self._writes:
            if write.outcome is not EventType.FAIL and write.invoked not in self._index_of:
                counts.update(change.key for change in _changes_made(write) if change.deletes)
        return counts

    def _report_invented(self, index: int, source: Source, how: str, *writes: Operation) -> None:
        text = f"index {index} has {source.change} according to {_describe_source(source.operation)}, {how}"
        self._report("invented-event", text, source.operation, *writes)

    def _check_missing(self, op: Operation, indexes: Sequence[int], compaction_indexes: Collection[int]) -> None:
        """Checks that a watch response contains every known event in its range, unless it was compacted."""
        received: dict[int, set[Hashable]] = {}
        for index, change in _events(op):
            received.setdefault(index, set()).add(change.identity)
        for index in self._required_indexes(op, received, indexes):
            missing = self._first_missing(index, received.get(index, set()))
            if missing is None:
                continue
            event = missing.change if missing.change.deletes else f"the write of {missing.change}"
            text = (
                f"process {op.process}, watching {_start_text(op)} {_where(op)}, received {_up_to(received)} "
                f"{at(op.done_ns)}, but not {event} at index {index}, as {_describe_source(missing.operation)} shows"
            )
            if index in compaction_indexes:
                text += ". That was the oldest index left by a compaction"
                self._report("missed-at-compaction", text, missing.operation, op)
            elif index in received:
                self._report("split-transaction", text, missing.operation, op)
            else:
                self._report("missed-event", text, missing.operation, op)

    def _required_indexes(self, op: Operation, received: Collection[int], indexes: Sequence[int]) -> Sequence[int]:
        """Returns the indexes whose events a response must contain."""
        start = _start_index(op)
        end = max(received, default=start)
        if op.f == "catch-up":
            written_before = [index for index, write in self._acknowledged_at.items() if write.returned < op.invoked]
            end = max([end, *written_before])
        required = indexes[bisect_right(indexes, start) : bisect_right(indexes, end)]
        for low, high in _compacted_ranges(op):
            required = [index for index in required if not low < index < high]
        return required

    def _first_missing(self, index: int, received: set[Hashable]) -> Source | None:
        sources = self.log[index]
        if not received <= sources.keys():  # this has been reported as different-events
            return None
        return next((source for identity, source in sources.items() if identity not in received), None)

    def _check_state(self, op: Operation, index: int, state: Mapping[str, Any], indexes: Sequence[int]) -> None:
        """Checks each key's value at an index: it must be that of the last known change, or of a possible later one."""
        last_changes = self._last_changes(indexes[: bisect_right(indexes, index)])
        for key in sorted({*state, *last_changes}):
            observed = Change(key, state.get(key))
            changed_at, source = last_changes.get(key, (BEGINNING, None))
            is_last_change = source is not None and source.change.identity == observed.identity
            if is_last_change or self._may_be_between(observed, changed_at, index):
                continue
            content = "absent" if observed.deletes else f"with {observed}"
            text = f"after a compaction, process {op.process} found key {key} {content} at index {index} {_where(op)}"
            if source is None:
                self._report("wrong-state", f"{text}, but nothing had written that", op)
            else:
                text += f", but its last change is {source.change} at index {changed_at}"
                self._report("wrong-state", text, op, source.operation)

    def _last_changes(self, indexes: Sequence[int]) -> dict[str, tuple[int, Source]]:
        """Returns the index and the source of each key's last change among these indexes."""
        last_changes = {}
        for index in indexes:
            for source in self.log[index].values():
                if source.change.key is not None:
                    last_changes[source.change.key] = index, source
        return last_changes

    def _may_be_between(self, change: Change, since: float, until: int) -> bool:
        """Returns whether a change may have been made after the index `since`, and no later than `until`."""
        if change.deletes:
            return self._deletes_without_index()[change.key] > 0
        write = self._write_of_put.get(change.identity)
        if write is None or write.outcome is EventType.FAIL:
            return False
        return write.invoked not in self._index_of or since < self._index_of[write.invoked] <= until

    def _report(self, kind: str, text: str, *operations: Operation) -> None:
        self._findings.report(kind, text, *operations, key=self._key)


def _index(op: Operation) -> int:
    index = op.log_index
    assert index is not None
    return index


def _start_index(op: Operation) -> float:
    """Returns the index after which a watch starts."""
    start = op.invoke.value
    return start if op.f == "watch" and type(start) is int else BEGINNING


def _start_text(op: Operation) -> str:
    return "from the beginning" if _start_index(op) == BEGINNING else f"from index {_start_index(op)}"


def _parse_changes(written: Any) -> list[Change]:
    if isinstance(written, list) and all(isinstance(step, list) and len(step) == 2 for step in written):
        return [Change(str(key), new) for key, new in written]
    return [Change(None, written)]


def _requested_puts(write: Operation) -> list[Change]:
    return [change for change in _parse_changes(write.invoke.value) if not change.deletes]


def _changes_made(write: Operation) -> list[Change]:
    """Returns the changes that a write made or, if its outcome is unknown, may have made."""
    return _parse_changes(write.value) if write.outcome is EventType.OK else _parse_changes(write.invoke.value)


def _events(op: Operation) -> Iterator[tuple[int, Change]]:
    for index, payload, *key in op.value or ():
        if not is_compaction(payload):
            yield index, Change(key[0] if key else None, payload)


def _compactions(op: Operation) -> Iterator[tuple[int, Mapping[str, Any] | None]]:
    return ((index, received[COMPACTED]) for index, received, *_ in op.value or () if is_compaction(received))


def _compacted_ranges(op: Operation) -> Iterator[tuple[float, int]]:
    """Yields the open intervals of indexes that a response skipped because they were compacted."""
    last = _start_index(op)
    for index, received, *_ in op.value or ():
        if is_compaction(received):
            yield last, index
        last = index


def _describe_source(op: Operation) -> str:
    if op.f == "write":
        return f"the response to process {op.process}'s write of it {at(op.done_ns)}"
    return f"what process {op.process} received {at(op.done_ns)}"


def _up_to(received: Collection[int]) -> str:
    return f"events up to index {max(received)}" if received else "no events"


def _where(op: Operation) -> str:
    return f"on {op.node}" if op.node else "somewhere"
