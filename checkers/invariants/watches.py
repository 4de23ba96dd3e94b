"""Checks that all watchers receive the same events in the same order, without gaps or duplicates.

A watch returns the events after a given log index, and may stop anywhere. A catch-up starts at the beginning and must
include every write acknowledged before it. Written values are unique. A response lists entries of three forms:

    [index, value]                  the event of a plain write
    [index, value, key]             one change of a transaction; the value None deletes the key
    [index, {"compacted": state}]   the events before this index are gone; `state` has the values by key, or is None

A transaction is a write of a list of `[key, value]`. Its response lists the changes that had an effect.

The operations with the same `op.key` form a *feed*. Here, "key" always means a transaction's key within a feed. Each
feed is checked in three steps:

1. Merge all responses into one log. Sources must agree about each index, and indexes must increase.
2. Find the write behind each event of the log. It must exist, and have taken effect once, at a single index.
3. Compare each watch with the log. It must have every event in its range, and the right state after a compaction.

For example, the write of "a" returns index 1, the write of "b" times out, and a catch-up returns [[2, "b"]]. The log is
{1: "a", 2: "b"}. Step 2 places the write of "b" at index 2, and step 3 finds that the catch-up missed "a".

If no watcher caught up, events may have been missed unnoticed, so the verdict is unknown.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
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


Report = Callable[..., None]
"""Reports an anomaly of one feed. The arguments are its kind, its text, and the operations that show it."""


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


class _Event(NamedTuple):
    """A change at a log index, according to the response to `source`, which is a write or a watch."""

    log_index: int
    change: Change
    source: Operation

    def __str__(self) -> str:
        return f"index {self.log_index} has {self.change} according to {_describe_source(self.source)}"


class _Compaction(NamedTuple):
    log_index: int
    state: Mapping[str, Any] | None


def is_compaction(received: Any) -> bool:
    return isinstance(received, dict) and COMPACTED in received


def _parse_response(watch: Operation) -> list[_Event | _Compaction]:
    entries: list[_Event | _Compaction] = []
    for entry in watch.value or ():
        index, payload = entry[:2]
        if is_compaction(payload):
            entries.append(_Compaction(index, payload[COMPACTED]))
        else:
            key = entry[2] if len(entry) > 2 else None
            entries.append(_Event(index, Change(key, payload), watch))
    return entries


def _start_index(op: Operation) -> float:
    """Returns the index after which a watch starts."""
    start = op.invoke.value
    return start if op.f == "watch" and type(start) is int else BEGINNING


def _parse_changes(written: Any) -> list[Change]:
    if isinstance(written, list) and all(isinstance(step, list) and len(step) == 2 for step in written):
        return [Change(str(key), new) for key, new in written]
    return [Change(None, written)]


def _requested_puts(write: Operation) -> list[Change]:
    return [change for change in _parse_changes(write.invoke.value) if not change.deletes]


def _changes_made(write: Operation) -> list[Change]:
    """Returns the changes that a write made or, if its outcome is unknown, may have made."""
    return _parse_changes(write.value) if write.outcome is EventType.OK else _parse_changes(write.invoke.value)


def _acknowledged_index(op: Operation) -> int:
    index = op.log_index
    assert index is not None
    return index


@dataclass(frozen=True)
class WatchedEvents:
    name: str = "watched-events"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        responses, events, caught_up = 0, 0, 0
        for feed, operations in by_key(recording.history.operations).items():
            budget.spend()
            report = partial(findings.report, key=feed)
            writes = [op for op in operations if op.f == "write"]
            watches = [op for op in operations if op.f in WATCHES and op.outcome is EventType.OK]

            log = _merge_log(writes, watches, report)
            origins = _Origins(writes, log)
            _check_puts(log, origins, report)
            _check_deletes(log, origins, report)
            for watch in watches:
                _check_against_log(watch, log, origins, report)

            responses += len(watches)
            events += sum(map(len, log.events_at.values()))
            caught_up += sum(watch.f == "catch-up" for watch in watches)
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


# Step 1: merge all responses into one log.


class _Log(NamedTuple):
    events_at: Mapping[int, Mapping[Hashable, _Event]]
    """The events at each index, by the identity of their change. A transaction has several."""
    indexes: Sequence[int]
    """The indexes that have events, in ascending order."""
    write_acknowledged_at: Mapping[int, Operation]
    compaction_indexes: Collection[int]

    def events(self) -> Iterator[_Event]:
        for index in self.indexes:
            yield from self.events_at[index].values()


def _merge_log(writes: Sequence[Operation], watches: Sequence[Operation], report: Report) -> _Log:
    events_at: dict[int, dict[Hashable, _Event]] = {}
    write_acknowledged_at: dict[int, Operation] = {}
    compaction_indexes = set()

    def merge(event: _Event) -> None:
        """Adds an event, unless no single write can have made both it and the others at its index."""
        index, identity = event.log_index, event.change.identity
        others = events_at.setdefault(index, {})
        if identity in others:
            return
        possible_writes = [write_acknowledged_at[index]] if index in write_acknowledged_at else writes
        if not others or any(_made_all(write, {*others, identity}) for write in possible_writes):
            events_at[index][identity] = event
        else:
            first = next(iter(others.values()))
            text = f"{first}, but {event.change} according to {_describe_source(event.source)}"
            report("different-events", text, first.source, event.source)

    acknowledged = [write for write in writes if write.outcome is EventType.OK and write.log_index is not None]
    for write in acknowledged:
        write_acknowledged_at.setdefault(_acknowledged_index(write), write)
        for change in _changes_made(write):
            merge(_Event(_acknowledged_index(write), change, write))
    _check_write_order(acknowledged, report)

    for watch in watches:
        entries = _parse_response(watch)
        _check_entry_order(watch, entries, report)
        for entry in entries:
            if isinstance(entry, _Event):
                merge(entry)
            else:
                compaction_indexes.add(entry.log_index)
    return _Log(events_at, sorted(events_at), write_acknowledged_at, compaction_indexes)


def _made_all(write: Operation, identities: set[Hashable]) -> bool:
    return identities <= {change.identity for change in _changes_made(write)}


def _check_write_order(acknowledged: Sequence[Operation], report: Report) -> None:
    highest_write = PrefixMax(acknowledged, order_by=lambda write: write.returned, maximize=_acknowledged_index)
    for write in acknowledged:
        earlier = highest_write.before(write.invoked)
        if earlier is not None and _acknowledged_index(earlier) >= _acknowledged_index(write):
            text = (
                f"{value(write.value)} was written at index {write.log_index}, by a write that began after the write "
                f"of {value(earlier.value)}, at index {earlier.log_index}, had been acknowledged"
            )
            report("write-order", text, write, earlier)


def _check_entry_order(watch: Operation, entries: Sequence[_Event | _Compaction], report: Report) -> None:
    """Checks that each entry moves the watcher's position forward. The changes of a transaction share an index."""
    start = position = _start_index(watch)
    received: set[tuple[int, str | None]] = set()
    for entry in entries:
        index = entry.log_index
        if isinstance(entry, _Compaction):
            if position + 1 >= index:
                text = (
                    f"{_describe_watcher(watch)} {_where(watch)}, was refused index {position + 1} "
                    f"{at(watch.done_ns)}, although only the indexes before {index} had been compacted"
                )
                report("false-compaction", text, watch)
            position = max(position, index - 1)
        else:
            is_repeat = (index, entry.change.key) in received or index <= start
            if is_repeat or index < position:
                text = (
                    f"{_describe_watcher(watch)}, received {entry.change} of index {index} {at(watch.done_ns)}, "
                    f"after the event of index {position}"
                )
                report("told-twice" if is_repeat else "out-of-order", text, watch)
            received.add((index, entry.change.key))
            position = max(position, index)


# Step 2: find the write behind each event of the log.


class _Origins:
    """Which write made each put, and at which index each write took effect. It does not change once it is built."""

    def __init__(self, writes: Sequence[Operation], log: _Log) -> None:
        self.write_of_put = {put.identity: write for write in writes for put in _requested_puts(write)}
        first_put_of_write: dict[int, _Event] = {}
        for event in log.events():
            if write := self.write_of_put.get(event.change.identity):
                first_put_of_write.setdefault(write.invoked, event)

        self.index_of_write: dict[int, int] = {}
        """The log index of each write that has a known one, by `write.invoked`."""
        self.revealing_puts: set[Hashable] = set()
        """The puts that revealed the index of a write whose response had none."""
        self.deletes_without_index = Counter[str | None]()
        """How many deletes of each key may have taken effect at an unknown index."""
        for write in writes:
            if write.outcome is EventType.FAIL:
                continue
            if write.outcome is EventType.OK and write.log_index is not None:
                self.index_of_write[write.invoked] = write.log_index
            elif first_put := first_put_of_write.get(write.invoked):
                self.index_of_write[write.invoked] = first_put.log_index
                self.revealing_puts.add(first_put.change.identity)
            else:
                self.deletes_without_index.update(change.key for change in _changes_made(write) if change.deletes)


def _check_puts(log: _Log, origins: _Origins, report: Report) -> None:
    first_events: dict[Hashable, _Event] = {}
    for event in log.events():
        put, index = event.change, event.log_index
        if put.deletes:
            continue
        write = origins.write_of_put.get(put.identity)
        first = first_events.setdefault(put.identity, event)
        if write is None:
            report("invented-event", f"{event}, which was never written", event.source)
        elif write.outcome is EventType.FAIL:
            report("invented-event", f"{event}, whose write certainly failed", event.source, write)
        elif first is not event:
            text = f"{put} is at index {first.log_index} and again at index {index}, but was written once"
            report("written-twice", text, first.source, event.source)
        elif put.identity in origins.revealing_puts:  # the write's other puts must be at the same index
            for sibling in _requested_puts(write):
                if sibling.identity not in log.events_at[index]:
                    text = f"{event}, but not {sibling}, which process {write.process} wrote in the same transaction"
                    report("split-transaction", text, write, event.source)


def _check_deletes(log: _Log, origins: _Origins, report: Report) -> None:
    """If no write is known at a delete's index, some write with an unknown index must have deleted that key."""
    indexes_of_writes = set(origins.index_of_write.values())
    deletes_left = origins.deletes_without_index.copy()
    for event in log.events():
        if event.change.deletes and event.log_index not in indexes_of_writes:
            deletes_left[event.change.key] -= 1
            if deletes_left[event.change.key] < 0:
                report("invented-event", f"{event}, which no write accounts for", event.source)


# Step 3: compare each watch with the log.


def _check_against_log(watch: Operation, log: _Log, origins: _Origins, report: Report) -> None:
    entries = _parse_response(watch)
    received_at: dict[int, set[Hashable]] = {}
    for entry in entries:
        if isinstance(entry, _Event):
            received_at.setdefault(entry.log_index, set()).add(entry.change.identity)

    for index in _required_indexes(watch, entries, log):
        received, expected = received_at.get(index, set()), log.events_at[index]
        if received < expected.keys():  # a proper subset; any other difference was reported in step 1
            missed = next(event for identity, event in expected.items() if identity not in received)
            _report_missed(watch, missed, received_at.keys(), log, report)

    for entry in entries:
        if isinstance(entry, _Compaction) and entry.state is not None:
            _check_state(watch, entry.log_index, entry.state, log, origins, report)


def _required_indexes(watch: Operation, entries: Sequence[_Event | _Compaction], log: _Log) -> Sequence[int]:
    """A watch from 2 that received event 4, a compaction at 8 and event 9 needs the log's events at 3, 4, 8 and 9."""
    start = _start_index(watch)
    end = max((entry.log_index for entry in entries if isinstance(entry, _Event)), default=start)
    if watch.f == "catch-up":
        written_before = [index for index, write in log.write_acknowledged_at.items() if write.returned < watch.invoked]
        end = max([end, *written_before])
    required = log.indexes[bisect_right(log.indexes, start) : bisect_right(log.indexes, end)]
    previous_index = start
    for entry in entries:
        if isinstance(entry, _Compaction):
            required = [index for index in required if not previous_index < index < entry.log_index]
        previous_index = entry.log_index
    return required


def _report_missed(watch: Operation, missed: _Event, received_indexes: Set[int], log: _Log, report: Report) -> None:
    received = f"events up to index {max(received_indexes)}" if received_indexes else "no events"
    change = missed.change if missed.change.deletes else f"the write of {missed.change}"
    text = (
        f"{_describe_watcher(watch)} {_where(watch)}, received {received} {at(watch.done_ns)}, but not {change} at "
        f"index {missed.log_index}, as {_describe_source(missed.source)} shows"
    )
    if missed.log_index in log.compaction_indexes:
        report("missed-at-compaction", f"{text}. That was the oldest index left by a compaction", missed.source, watch)
    elif missed.log_index in received_indexes:
        report("split-transaction", text, missed.source, watch)
    else:
        report("missed-event", text, missed.source, watch)


def _check_state(
    watch: Operation, index: int, state: Mapping[str, Any], log: _Log, origins: _Origins, report: Report
) -> None:
    events_so_far = takewhile(lambda event: event.log_index <= index, log.events())
    last_events = {event.change.key: event for event in events_so_far if event.change.key is not None}
    for key in sorted({*state, *last_events}):
        observed, last = Change(key, state.get(key)), last_events.get(key)
        if _may_be_latest(observed, last, index, origins):
            continue
        content = "absent" if observed.deletes else f"with {observed}"
        text = f"after a compaction, process {watch.process} found key {key} {content} at index {index} {_where(watch)}"
        if last is None:
            report("wrong-state", f"{text}, but nothing had written that", watch)
        else:
            text += f", but its last change is {last.change} at index {last.log_index}"
            report("wrong-state", text, watch, last.source)


def _may_be_latest(change: Change, last_in_log: _Event | None, index: int, origins: _Origins) -> bool:
    """Returns whether a change may be its key's latest at an index. The log lacks the changes that nobody reported."""
    if last_in_log is not None and last_in_log.change.identity == change.identity:
        return True
    if change.deletes:
        return origins.deletes_without_index[change.key] > 0
    write = origins.write_of_put.get(change.identity)
    if write is None or write.outcome is EventType.FAIL:
        return False
    written_at = origins.index_of_write.get(write.invoked)
    last_index = BEGINNING if last_in_log is None else last_in_log.log_index
    return written_at is None or last_index < written_at <= index


def _describe_watcher(watch: Operation) -> str:
    start = "the beginning" if _start_index(watch) == BEGINNING else f"index {_start_index(watch)}"
    return f"process {watch.process}, watching from {start}"


def _describe_source(op: Operation) -> str:
    if op.f == "write":
        return f"the response to process {op.process}'s write of it {at(op.done_ns)}"
    return f"what process {op.process} received {at(op.done_ns)}"


def _where(op: Operation) -> str:
    return f"on {op.node}" if op.node else "somewhere"
