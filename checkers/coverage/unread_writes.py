"""Counts the acknowledged writes that nobody read back. Their loss would be invisible to every checker.

A write is read back by a successful operation that began after its acknowledgement and shows the whole state of its
key; a read without a key shows everything. A watch or a lookup shows only a part, but an element is also read back when
it is dequeued, popped or looked up.

Locks, leases and unique ids have nothing to read: each operation's own response is all that can be checked. An
operation with an unfamiliar name may be a write, but counts as one only in a workload that has reads. It is a read if
it has a read mode, and then shows the whole state unless it has an argument.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence, Set

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.key_access import FULL_READS, Key, is_own_full_read, read_keys, written_keys
from raftstorm.checkers.operations.operation import BLIND_WRITES, REMOVALS, Operation, Table


def unread_writes(history: History, *, since: int = 0) -> dict[Key, int]:
    """Returns the number of acknowledged writes that were not read back, for each key that has any.

    Reads of a whole key count only from the event index `since`, such as that of the final heal."""
    operations = _undecided(history.operations, since)
    last_read: dict[Key, int] = {}
    last_seen: dict[tuple[Key, Hashable], int] = {}
    for op in operations:
        if op.invoked >= since:
            last_read.update(dict.fromkeys(_observed_keys(op), op.invoked))
        if op.f in REMOVALS:  # even a concurrent one shows that the element was stored
            last_seen[op.key, canonical(op.value)] = len(history.events)
        elif op.f == "contains":
            last_seen[op.key, canonical(op.invoke.value)] = op.invoked
    unread = Counter(
        key
        for op in operations
        for key in written_keys(op.completion or op.invoke)
        if op.returned > max(last_read.get(key, -1), last_read.get(None, -1))
        and not (last_seen and op.returned < last_seen.get((key, canonical(op.value)), -1))
    )
    if not unread:
        return {}
    own_reads = {op.f for op in operations if is_own_full_read(op.invoke)}
    unreadable = _unreadable_keys(_names_by_key(history.operations), own_reads)
    return {key: number for key, number in unread.items() if key not in unreadable}


def _observed_keys(op: Operation) -> Sequence[Key]:
    shows_state = op.f == "cas" or (op.f in REMOVALS and op.value is None)
    return (op.key,) if shows_state else read_keys(op.invoke)


def _unreadable_keys(names: Mapping[Key, Set[str]], own_reads: Set[str]) -> set[Key]:
    """Returns the keys of workloads without reads, given the names of the operations that were tried on each key."""
    reads = {*FULL_READS, *own_reads}
    readable = BLIND_WRITES.union(*(used for used in names.values() if not used.isdisjoint(reads)))
    return {key for key, used in names.items() if not used <= readable}


def _names_by_key(operations: Sequence[Operation]) -> Mapping[Key, Set[str]]:
    """Returns the names of all operations on each key."""
    names: dict[Key, set[str]] = defaultdict(set)
    if not isinstance(operations, Table):
        for op in operations:
            names[op.key].add(op.f)
        return names

    import numpy as np

    from raftstorm.checkers.operations.operation_columns import Operations

    table = Operations.of(operations)
    keys, fs = table.key_names(), table.fs.all()
    for pair in np.unique(table.key.astype(np.int64) * len(fs) + table.f).tolist():
        names[keys[pair // len(fs)]].add(str(fs[pair % len(fs)]))
    return names


def _undecided(operations: Sequence[Operation], since: int) -> Sequence[Operation]:
    """Returns the successful operations.

    In a large history, it leaves out those that precede the last read of their key, which are nearly all. That read is
    left out too if nothing else can depend on it."""
    if not isinstance(operations, Table):
        return [op for op in operations if op.outcome is EventType.OK]

    import numpy as np

    from raftstorm.checkers.operations.operation_columns import OK, Operations

    table = Operations.of(operations)
    ok = table.outcome == OK
    reads = ok & table.with_f(*FULL_READS) & (table.invoked >= since)
    last_read = np.full(len(table.keys), -1)
    np.maximum.at(last_read, table.key[reads], table.invoked[reads])
    needed = (table.returned > last_read[table.key]) | table.with_f("txn", *REMOVALS)
    if not table.with_f("txn").any() and None not in table.keys.all():  # each operation concerns only its own key
        needed &= ~reads
    return list(table.take(np.flatnonzero(ok & needed)))
