"""Checks that all watchers receive the same events in the same order, without gaps or duplicates.

A watch returns `[index, value]` events after a given index, and may stop anywhere. A catch-up starts at the beginning
and must include every write acknowledged before it. Values are unique.

A write may also be a list of `[key, value]` changes, where None deletes the key. It completes with those that changed
something, which share one index, and their events are `[index, value, key]`. The event `[index, {"compacted": state}]`
excuses the events before that index; `state` is None, or the values by key at that index. The anomalies:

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
            events += sum(map(len, feed.known.values()))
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
        self._put_by = {each.identity: op for op in self._writes for each in _requested(op) if not each.deletes}
        self._acknowledged_at: dict[int, Operation] = {}
        self._index_of: dict[int, int] = {}
        """The log index of each write that is *placed*, which means that its index is known, by its invocation."""
        self.responses = [op for op in operations if op.f in WATCHES and op.outcome is EventType.OK]
        self.known: dict[int, dict[Hashable, Source]] = {}
        """For each log index, the first source of each of its changes, by the change's identity."""

    def check(self) -> None:
        self._check_writes()
        for op in self.responses:
            self._check_order(op)
            for index, change in _events(op):
                self._learn(index, Source(op, change))
        indexes = sorted(self.known)
        self._check_origin(indexes)
        self._check_deletes(indexes)
        compaction_indexes = {index for op in self.responses for index, _ in _compactions(op)}
        for op in self.responses:
            self._check_missing(op, indexes, compaction_indexes)
            for index, state in _compactions(op):
                if state is not None:
                    self._check_state(op, index, state, indexes)

    def _check_writes(self) -> None:
        """Checks that the indexes of writes respect real-time order."""
        completed = [op for op in self._writes if op.outcome is EventType.OK and op.log_index is not None]
        for op in completed:
            self._index_of[op.invoked] = _index(op)
            self._acknowledged_at.setdefault(_index(op), op)
            for change in _made(op):
                self._learn(_index(op), Source(op, change))
        for op, highest in _highest_before(completed):
            if _index(highest) >= _index(op):
                self._report(
                    "write-order",
                    f"{value(op.value)} was written at index {_index(op)}, by a write that began after the write of "
                    f"{value(highest.value)}, at index {_index(highest)}, had been acknowledged",
                    op,
                    highest,
                )

    def _check_order(self, op: Operation) -> None:
        last, seen = _start_index(op), set[tuple[int, str | None]]()
        for index, received, *key in op.value or ():
            if is_compaction(received):
                if index <= last + 1:
                    self._report(
                        "false-compaction",
                        f"process {op.process}, watching {_start_text(op)} {_where(op)}, was refused index {last + 1} "
                        f"{at(op.done_ns)}, although only the indexes before {index} had been compacted",
                        op,
                    )
                last = max(last, index - 1)
                continue
            change = Change(key[0] if key else None, received)
            is_repeat = (index, change.key) in seen or index <= _start_index(op)
            if is_repeat or index < last:
                self._report(
                    "told-twice" if is_repeat else "out-of-order",
                    f"process {op.process}, watching {_start_text(op)}, received {change} of index {index} "
                    f"{at(op.done_ns)}, after the event of index {last}",
                    op,
                )
            seen.add((index, change.key))
            last = max(last, index)

    def _learn(self, index: int, source: Source) -> None:
        """Records a change at an index, or reports that it conflicts with the changes that are known there."""
        sources = self.known.setdefault(index, {})
        if source.change.identity in sources:
            return
        if not sources or self._share_a_write(index, [*(each.change for each in sources.values()), source.change]):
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

    def _share_a_write(self, index: int, changes: Sequence[Change]) -> bool:
        """Returns whether one write may have made all these changes at this index."""
        identities = {change.identity for change in changes}
        writes = [self._acknowledged_at[index]] if index in self._acknowledged_at else self._writes
        return any(identities <= {change.identity for change in _made(write)} for write in writes)

    def _check_origin(self, indexes: Sequence[int]) -> None:
        """Checks that each put was written, once, and at the same index as the other puts of its write."""
        first_index: dict[Hashable, int] = {}
        for index in indexes:
            for identity, source in self.known[index].items():
                if source.change.deletes:
                    continue
                write = self._put_by.get(identity)
                if write is None or write.outcome is EventType.FAIL:
                    how = "which was never written" if write is None else "whose write certainly failed"
                    self._report_invented(index, source, how, *([] if write is None else [write]))
                elif (other := first_index.setdefault(identity, index)) != index:
                    self._report(
                        "written-twice",
                        f"{source.change} is at index {other} and again at index {index}, but was written once",
                        self.known[other][identity].operation,
                        source.operation,
                    )
                elif write.invoked not in self._index_of:
                    self._place(write, index, source)

    def _place(self, write: Operation, index: int, source: Source) -> None:
        """Records the index of a write from one of its puts. The other puts must be there too."""
        self._index_of[write.invoked] = index
        for change in _requested(write):
            if not change.deletes and change.identity not in self.known[index]:
                self._report(
                    "split-transaction",
                    f"index {index} has {source.change} according to {_describe_source(source.operation)}, but not "
                    f"{change}, which process {write.process} wrote in the same transaction",
                    write,
                    source.operation,
                )

    def _check_deletes(self, indexes: Sequence[int]) -> None:
        """Checks that each delete belongs to the write at its index, or else to a write that has no known index."""
        placed = set(self._index_of.values())
        deletes_left = self._unplaced_deletes()
        for index in indexes:
            for source in self.known[index].values():
                if source.change.deletes and index not in placed:
                    deletes_left[source.change.key] -= 1
                    if deletes_left[source.change.key] < 0:
                        self._report_invented(index, source, "which no write accounts for")

    def _unplaced_deletes(self) -> Counter[str | None]:
        """Counts, by key, the deletes that may have taken effect at an unknown index."""
        unplaced = (op for op in self._writes if op.outcome is not EventType.FAIL and op.invoked not in self._index_of)
        return Counter(change.key for op in unplaced for change in _made(op) if change.deletes)

    def _report_invented(self, index: int, source: Source, how: str, *writes: Operation) -> None:
        text = f"index {index} has {source.change} according to {_describe_source(source.operation)}, {how}"
        self._report("invented-event", text, source.operation, *writes)

    def _check_missing(self, op: Operation, indexes: Sequence[int], compaction_indexes: Collection[int]) -> None:
        """Checks that a watch response contains every known event in its range, unless it was compacted.

        A final catch-up watch must also contain every write acknowledged before it began.
        """
        received: dict[int, set[Hashable]] = {}
        for index, change in _events(op):
            received.setdefault(index, set()).add(change.identity)
        end = max(received, default=_start_index(op))
        if op.f == "catch-up":
            end = max([end, *(index for index, write in self._acknowledged_at.items() if write.returned < op.invoked)])
        compacted_ranges = list(_compacted_ranges(op))
        for index in indexes[bisect_right(indexes, _start_index(op)) : bisect_right(indexes, end)]:
            sources, received_here = self.known[index], received.get(index, set())
            missing = next((source for identity, source in sources.items() if identity not in received_here), None)
            if missing is None or any(low < index < high for low, high in compacted_ranges):
                continue
            if received_here - sources.keys():  # another event in its place has been reported as different-events
                continue
            if index in compaction_indexes:
                kind, note = "missed-at-compaction", ". That was the oldest index left by a compaction"
            else:
                kind, note = ("split-transaction" if received_here else "missed-event"), ""
            what = missing.change if missing.change.deletes else f"the write of {missing.change}"
            self._report(
                kind,
                f"process {op.process}, watching {_start_text(op)} {_where(op)}, received {_up_to(received)} "
                f"{at(op.done_ns)}, but not {what} at index {index}, as {_describe_source(missing.operation)} "
                f"shows{note}",
                missing.operation,
                op,
            )

    def _check_state(self, op: Operation, index: int, state: Mapping[str, Any], indexes: Sequence[int]) -> None:
        """Checks each key's value at an index: it must be that of the last known change, or of a possible later one."""
        latest = {  # a later change of a key replaces an earlier one
            source.change.key: (earlier, source)
            for earlier in indexes[: bisect_right(indexes, index)]
            for source in self.known[earlier].values()
        }
        for key in sorted({*state, *(key for key in latest if key is not None)}):
            found = Change(key, state.get(key))
            since, source = latest.get(key, (BEGINNING, None))
            if (source and source.change.identity == found.identity) or self._may_follow(found, since, index):
                continue
            expected = f"its last change is {source.change} at index {since}" if source else "nothing had written that"
            self._report(
                "wrong-state",
                f"after a compaction, process {op.process} found key {key} "
                f"{'absent' if found.deletes else f'with {found}'} at index {index} {_where(op)}, but {expected}",
                op,
                *([source.operation] if source else []),
            )

    def _may_follow(self, change: Change, since: float, until: int) -> bool:
        """Returns whether a change may have been made after the index `since`, and no later than `until`."""
        if change.deletes:
            return self._unplaced_deletes()[change.key] > 0
        write = self._put_by.get(change.identity)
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


def _changes(written: Any) -> list[Change]:
    if isinstance(written, list) and all(isinstance(step, list) and len(step) == 2 for step in written):
        return [Change(str(key), new) for key, new in written]
    return [Change(None, written)]


def _requested(write: Operation) -> list[Change]:
    return _changes(write.invoke.value)


def _made(write: Operation) -> list[Change]:
    """Returns the changes that a write made or, if its outcome is unknown, may have made."""
    return _changes(write.value) if write.outcome is EventType.OK else _requested(write)


def _events(op: Operation) -> Iterator[tuple[int, Change]]:
    for index, received, *key in op.value or ():
        if not is_compaction(received):
            yield index, Change(key[0] if key else None, received)


def _compactions(op: Operation) -> Iterator[tuple[int, Mapping[str, Any] | None]]:
    return ((index, received[COMPACTED]) for index, received, *_ in op.value or () if is_compaction(received))


def _compacted_ranges(op: Operation) -> Iterator[tuple[float, int]]:
    """Yields the open intervals of indexes that a response skipped because they were compacted."""
    last = _start_index(op)
    for index, received, *_ in op.value or ():
        if is_compaction(received):
            yield last, index
        last = index


def _highest_before(writes: Sequence[Operation]) -> Iterator[tuple[Operation, Operation]]:
    """Pairs each write with the highest-indexed write acknowledged before it began."""
    ended = sorted(writes, key=lambda op: op.returned)
    highest: Operation | None = None
    position = 0
    for op in sorted(writes, key=lambda op: op.invoked):
        while position < len(ended) and ended[position].returned < op.invoked:
            if highest is None or _index(ended[position]) > _index(highest):
                highest = ended[position]
            position += 1
        if highest is not None:
            yield op, highest


def _describe_source(op: Operation) -> str:
    if op.f == "write":
        return f"the response to process {op.process}'s write of it {at(op.done_ns)}"
    return f"what process {op.process} received {at(op.done_ns)}"


def _up_to(received: Collection[int]) -> str:
    return f"events up to index {max(received)}" if received else "no events"


def _where(op: Operation) -> str:
    return f"on {op.node}" if op.node else "somewhere"
