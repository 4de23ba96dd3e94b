"""Finds the write that an anomaly's last operation failed to see, and what other reads show about that write.

The kind of an anomaly does not tell a lost write from a stale read: a write that a failover discards is a "stale read"
if only the leader serves. The other reads of the key do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import is_delete
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import ADDITIONS, OBSERVING, REGISTER_UPDATES
from raftstorm.results.analysis.cause.disruptions import LOCAL_READS, NEAR_NS, crashes, serving_leader
from raftstorm.results.analysis.cause.evidence import Evidence, writes

DUPLICATES: Final = ("duplicated", "duplicate-elements", "took-effect-twice", "seen-twice")
"""The kinds of anomaly in which one request had several effects."""
_LOST: Final = "lost"
"""The kind of anomaly whose checker has established that the value never came back."""


@dataclass(frozen=True)
class Miss:
    """An operation, `reader`, that did not see the effect of an earlier one."""

    write: Operation
    reader: Operation
    observations: Sequence[Operation] = ()
    """The reads that returned the written value, in order."""
    is_lost: bool = False
    by_index: bool = False
    """True if only the log indexes of the two show the miss."""
    bounds: tuple[Operation, Operation] | None = None

    @property
    def last_correct(self) -> Operation:
        """The last read that returned the write before it vanished, or else the write itself."""
        return self.bounds[0] if self.bounds else self.write

    @property
    def first_wrong(self) -> Operation:
        """The first read after that which had to return it, and did not. Only for a loss may `reader` be later."""
        return self.bounds[1] if self.bounds else self.reader

    @property
    def written(self) -> int:
        return self.write.done_ns

    def seen_after(self, time: int) -> list[Operation]:
        return [read for read in self.observations if read.invoke.time > time]


def find_miss(kind: str, operations: Sequence[Operation], evidence: Evidence) -> Miss | None:
    """Returns the write that the last of an anomaly's operations missed, if their values or log indexes show one."""
    if len(operations) < 2 or (reader := operations[-1]).outcome is not EventType.OK:
        return None
    earlier = [op for op in reversed(operations) if op.outcome is EventType.OK and op.returned < reader.invoked]
    on_key = evidence.on_key(reader.key)
    for witness in earlier:
        if witness.key == reader.key and (write := _missed_write(kind, witness, reader, on_key)) is not None:
            write = _newest_missed(kind, write, reader, evidence)
            observations = [read for read in on_key if read.returned > write.invoked and shows(read, write)]
            miss = Miss(write, reader, observations, is_lost=kind == _LOST)
            bounds = _disappearance(miss, evidence)
            return replace(miss, reader=reader if miss.is_lost else bounds[1], bounds=bounds)
    if reader.f in OBSERVING and (index := reader.log_index) is not None:
        ahead = next((op for op in earlier if (op.log_index or 0) > index), None)
        return None if ahead is None else Miss(ahead, reader, by_index=True)
    return None


def _missed_addition(witness: Operation, reader: Operation, on_key: Sequence[Operation]) -> Operation | None:
    missing = {*map(canonical, witness.value)} - {*map(canonical, reader.value)}
    added = [op for op in on_key if op.f in ADDITIONS and canonical(op.invoke.value) in missing]
    added = [op for op in added if op.outcome is not EventType.FAIL]  # a refused one is right to be missing
    return next((op for op in added if op.outcome is EventType.OK), next(iter(added), None))


def _missed_write(kind: str, witness: Operation, reader: Operation, on_key: Sequence[Operation]) -> Operation | None:
    """Returns the witness, or the write whose value it read, if the reader did not see that."""
    if witness.f in ADDITIONS:
        return witness if kind == _LOST or (is_listing(reader) and not shows(reader, witness)) else None
    if is_listing(witness) and is_listing(reader):
        return _missed_addition(witness, reader, on_key)
    if reader.f not in (*READS, "cas") or witness.f not in (*READS, *REGISTER_UPDATES):
        return None
    if (value := _value_after(witness)) == _value_before(reader):
        return None
    if witness.f not in READS and witness.matched:
        return witness
    written = [op for op in on_key if op.invoked < witness.returned and op.outcome is not EventType.FAIL]
    return next((op for op in reversed(written) if writes(op, value) and (op.f != "cas" or _may_match(op))), None)


def _newest_missed(kind: str, write: Operation, reader: Operation, evidence: Evidence) -> Operation:
    """If a register was overwritten, returns the last write that a read showed before the reader missed them all.

    A counterexample may have any of those writes. Other nodes count only if the reader's had to be up to date."""
    if write.f in ADDITIONS:
        return write
    on_key = evidence.on_key(reader.key)
    any_node = kind == "lost-write" or _is_served_by_leader(reader, evidence)
    for read in reversed(on_key):
        is_between = write.returned < read.invoked and read.returned < reader.invoked
        is_candidate = is_between and read.f in READS and read.outcome is EventType.OK
        if is_candidate and (any_node or read.node == reader.node):
            newer = _missed_write(kind, read, reader, on_key)
            return newer if newer and newer.invoked > write.invoked else write
    return write


def _is_served_by_leader(operation: Operation, evidence: Evidence) -> bool:
    node, sent_ns = operation.node or "", operation.invoke.time
    leader = serving_leader(node, sent_ns, evidence)
    return leader is not None and leader.node == node and evidence.isolation_at(node, sent_ns) is None


def missed_delete(operations: Sequence[Operation], evidence: Evidence) -> Miss | None:
    """Finds a read that returned a value after a delete.

    It searches the key's history, because the counterexample may lack the delete. It takes the last read that returned
    a value, because the value may be gone again in a later one."""
    if not (reads := [op for op in operations if op.f in READS and op.value is not None]):
        return None
    reader = reads[-1]

    def may_decide(update: Operation) -> bool:
        """Returns True if an update may determine what the read should have returned.

        A write of another value counts only if it is known to have taken effect."""
        if writes(update, reader.value):
            return update.invoked < reader.returned
        may_have_deleted = is_delete(update) and update.outcome is EventType.INFO
        return update.invoked < reader.invoked and (update.outcome is EventType.OK or may_have_deleted)

    updates = [op for op in evidence.on_key(reader.key) if op.f not in READS and may_decide(op)]
    if not updates or not is_delete(delete := updates[-1]):
        return None
    # The read may be right if the delete was concurrent with it, or with the write of its value.
    written = [op for op in updates if op.outcome is EventType.OK and writes(op, reader.value)]
    overlaps_read = delete.outcome is EventType.OK and delete.returned > reader.invoked
    return None if overlaps_read or any(op.returned > delete.invoked for op in written) else Miss(delete, reader)


def repeated_requests(operations: Sequence[Operation], evidence: Evidence) -> list[Operation]:
    """Returns the attempts to add the value that an anomaly's last operation saw most often, if more than once.

    Without any, it returns the additions and transactions among the anomaly's other operations."""
    read = operations[-1]
    counts = Counter(map(canonical, read.value)) if isinstance(read.value, list) else Counter()
    repeated = {value for value, count in counts.most_common(1) if count > 1}
    added = (op for op in evidence.on_key(read.key) if op.f in ADDITIONS and op.invoked < read.returned)
    found = [op for op in added if canonical(op.invoke.value) in repeated and op.outcome is not EventType.FAIL]
    return found or [op for op in operations[:-1] if op.f in (*ADDITIONS, "txn")]


def attempts_at(write: Operation, evidence: Evidence) -> list[Operation]:
    """Returns the attempts at a request that may have had an effect, up to the first that was acknowledged."""
    same = [op for op in evidence.on_key(write.key) if (op.f, op.invoke.value) == (write.f, write.invoke.value)]
    acknowledged = next((op for op in same if op.outcome is EventType.OK), write)
    return [op for op in same if op.invoked <= acknowledged.invoked and op.outcome is not EventType.FAIL]


def _may_match(cas: Operation) -> bool:
    return cas.outcome is EventType.INFO or cas.matched


def _value_before(operation: Operation) -> Any:
    """Returns the value that a register held according to a read or a compare-and-set."""
    if operation.f != "cas" or operation.completion is None or not isinstance(operation.value, list):
        return operation.value
    return operation.value[0] if operation.matched else operation.completion.actual


def _value_after(operation: Operation) -> Any:
    swapped = operation.f == "cas" and operation.matched and isinstance(operation.value, list)
    return operation.value[-1] if swapped else _value_before(operation)


def is_listing(operation: Operation) -> bool:
    return operation.f in READS and operation.outcome is EventType.OK and isinstance(operation.value, list)


def shows(read: Operation, write: Operation) -> bool:
    """Returns True if a read returned the value of a write."""
    if write.f in ADDITIONS:
        return is_listing(read) and write.invoke.value in read.value
    return read.f in READS and read.outcome is EventType.OK and writes(write, read.value)


def _disappearance(miss: Miss, evidence: Evidence) -> tuple[Operation, Operation]:
    """Returns `last_correct` and `first_wrong`. Unless the write is lost for good, other nodes may keep returning it.

    Their reads then do not count, unless they too went on missing it."""
    write, reader = miss.write, miss.reader
    observations = [read for read in miss.observations if read.invoked < reader.invoked]
    last = max(
        [write, *(op for op in observations if miss.is_lost or op.node == reader.node)], key=lambda op: op.invoked
    )
    having = {read.node for read in observations if read.invoked > last.invoked}
    between = (op for op in evidence.on_key(reader.key) if last.returned < op.invoked < reader.invoked)
    later = (op for op in between if op.node not in having)
    lacking = [op for op in later if write.f in ADDITIONS and is_listing(op) and not shows(op, write)]
    strict = [op for op in lacking if op.invoke.read not in ("stale", "eventual")]
    if evidence.is_forwarded(write):
        processed_ns = _processed_ns(write, evidence)
        strict += [op for op in lacking if op.done_ns >= processed_ns]
    return last, next(iter(strict), reader)


def is_gone(miss: Miss, evidence: Evidence) -> bool:
    """Returns True if a write never came back, and a node that should have had it was not merely late in showing it."""
    reader, node = miss.reader, miss.reader.node
    if miss.by_index or reader.invoke.read in LOCAL_READS or evidence.isolation_at(node or "", reader.done_ns):
        return False
    if _shows_again(miss, evidence.on_key(reader.key)):
        return False
    had_it = node == miss.write.node or any(read.node == node for read in miss.observations)
    stops = evidence.during(miss.written, reader.invoke.time, crashes(evidence))
    had_time = reader.invoke.time - miss.written > NEAR_NS or any(fault.from_ns > miss.written for fault in stops)
    return had_time and (had_it or _is_served_by_leader(reader, evidence))


def _shows_again(miss: Miss, on_key: Sequence[Operation]) -> bool:
    """Returns True if a later read or compare-and-set finds a value that the reader has missed."""
    reader = miss.reader
    missed = [op for op in on_key if op.returned >= miss.write.invoked and op.invoked < reader.invoked]
    later = [op for op in on_key if op.outcome is EventType.OK and op.returned > reader.returned]
    if any(shows(op, write) for op in later if op.value != reader.value for write in missed):
        return True
    compared = [op.invoke.value[0] for op in later if op.f == "cas" and op.matched]
    return any(writes(write, value) for value in compared if value != reader.value for write in missed)


def _processed_ns(write: Operation, evidence: Evidence) -> int:
    """Returns when a read first showed later work on the key, so that the services behind a front end had moved on."""
    additions = [op for op in evidence.on_key(write.key) if op.f in ADDITIONS]
    older = {canonical(op.invoke.value) for op in additions if op.invoke.time <= write.done_ns}
    newer = {canonical(op.invoke.value) for op in additions} - older
    reads = (op for op in evidence.on_key(write.key) if is_listing(op) and op.done_ns > write.done_ns)
    return next((op.done_ns for op in reads if newer.intersection(map(canonical, op.value))), evidence.end_ns)


def final_reads(miss: Miss, evidence: Evidence) -> list[Operation]:
    """Returns the nodes' last reads of the key that are close in time, unless the write may have been replaced."""
    write, on_key = miss.write, evidence.on_key(miss.write.key)
    updates = [op for op in on_key if op.f not in OBSERVING and op.outcome is not EventType.FAIL and op != write]
    if write.f in ADDITIONS:
        updates = [op for op in updates if op.f != write.f and op.value == write.invoke.value]
    if miss.by_index or miss.is_lost or any(op.returned > write.invoked for op in updates):
        return []
    reads = (op for op in on_key if op.f in READS and op.outcome is EventType.OK and op.invoked > write.returned)
    by_node = {op.node: op for op in reads if op.node}
    latest_ns = max((read.done_ns for read in by_node.values()), default=0)
    return [read for _, read in sorted(by_node.items()) if read.done_ns >= latest_ns - NEAR_NS]


def lost_additions(like: Operation, evidence: Evidence) -> list[Operation]:
    """Returns every acknowledged operation of this kind whose value the last read of its key lacks.

    Checkers describe only the first few. Keys from which elements can be removed are skipped."""
    lost: list[Operation] = []
    for key in dict.fromkeys(op.key for op in evidence.operations if op.f == like.f):
        on_key = evidence.on_key(key)
        final = next((op for op in reversed(on_key) if is_listing(op)), None)
        if final is not None and all(op.f in (like.f, *OBSERVING) for op in on_key):
            kept = {*map(canonical, final.value)}
            done = (op for op in on_key if op.f == like.f and op.outcome is EventType.OK)
            # A retried request is one write, which its first acknowledged attempt represents.
            by_value = {canonical(op.invoke.value): op for op in reversed([*done]) if op.returned < final.invoked}
            lost += [op for value, op in by_value.items() if value not in kept]
    return lost
