"""Infers the version order of registers whose reads each have one possible source (checker.py).

A read identifies its writer, but not the earlier versions. Version A precedes B in these cases:

| evidence | the opposite order would be |
|---|---|
| A is the initial state | impossible |
| a transaction read A and wrote B | G1c |
| a transaction read B, and another key from A's writer | G-single |
| an access to A precedes the write of B, in process or real-time order | G0 or G1c of that order |
| an access to A precedes a read of B, in process or real-time order | G-single of that order |

An access is a read or a write. Edges from the last three cases have separate relations (graph.py), and a cycle through
one counts as no worse than a G-single of that order. So an inference never counts against a level that allows the
opposite order. A ww edge is needed only for the G-single cases; otherwise a path between the writers already exists.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cached_property
from itertools import product
from typing import Any, Final

import numpy as np

from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.transactions import scalar_loops
from raftstorm.checkers.transactions.graph import components, concatenate_ranges
from raftstorm.checkers.transactions.transaction_table import (
    FAIL,
    NOWHERE,
    OK,
    Bools,
    Integers,
    Reads,
    Table,
    Writers,
    number_values,
)

LONG: Final = 50_000
"""The number of accesses above which the compiled loop is faster."""


def _is_value(values: Sequence[Any], wanted: Any) -> Bools:
    form = canonical(wanted)
    return np.fromiter((value == wanted and canonical(value) == form for value in values), bool, len(values))


class Registers(Reads):
    """The versions of all register keys: first each key's initial version, then the final writes of committed
    transactions.
    """

    def __init__(self, table: Table, initial_value: Any = None) -> None:
        super().__init__(table)
        shown = [table.steps[at][2] for at in self.reads.tolist()]
        written = [table.steps[at][2] for at in table.write_steps.tolist()]
        self.initial_value = initial_value
        self.initial = _is_value(shown, initial_value)
        """Marks the reads of the initial state."""
        for at in np.flatnonzero(self.initial).tolist():
            shown[at] = 0  # keeps integer histories on the fast path of number_values
        named, found = number_values(written, shown)
        self.writers = Writers(table, named)
        self.repeated = self.writers.repeated or bool(_is_value(written, initial_value).any())
        """True if a value has several sources, counting the initial state."""
        self.writer = np.where(self.initial, NOWHERE, self.writers.find(table.key[self.reads], found))
        """The step that wrote each read's value, or NOWHERE for an initial or never-written value."""

    @cached_property
    def happened(self) -> Bools:
        """A mask of the committed transactions: those that succeeded, and indeterminate ones whose writes were read."""
        happened: Bools = self.table.outcome == OK
        happened[self.table.txn[self.writer[self.writer >= 0]]] = True
        happened &= self.table.outcome != FAIL
        return happened

    @cached_property
    def versions(self) -> Integers:
        """The write step of each non-initial version."""
        steps = self.table.write_steps
        return steps[self.table.final[steps] & self.happened[self.table.txn[steps]]]

    @property
    def count(self) -> int:
        return len(self.table.keys) + len(self.versions)

    @cached_property
    def version_key(self) -> Integers:
        return np.concatenate([np.arange(len(self.table.keys)), self.table.key[self.versions]])

    @cached_property
    def version_txn(self) -> Integers:
        """The writer of each version, or NOWHERE for an initial version."""
        return np.concatenate([np.full(len(self.table.keys), NOWHERE), self.table.txn[self.versions]])

    @cached_property
    def written(self) -> Integers:
        """The version that each step installed, or NOWHERE."""
        version = np.full(len(self.table.txn), NOWHERE)
        version[self.versions] = len(self.table.keys) + np.arange(len(self.versions))
        return version

    @cached_property
    def seen(self) -> Integers:
        """The version that each read returned, or NOWHERE if it was never installed or is the reader's own."""
        version = np.where(self.writer >= 0, self.written[self.writer] if len(self.written) else NOWHERE, NOWHERE)
        version = np.where(self.initial, self.key, version)
        own = (version >= 0) & (self.version_txn[version] == self.txn)
        return np.where(own, NOWHERE, version)

    @cached_property
    def _follows(self) -> tuple[Integers, Integers]:
        """The distinct (version read, version written) pairs that one transaction has on one key."""
        table = self.table
        writes = self.versions[np.argsort(table.txn_key[self.versions], kind="stable")]
        reads = np.flatnonzero(self.seen >= 0)
        at = np.searchsorted(table.txn_key[writes], table.txn_key[self.reads[reads]])
        inside = np.minimum(at, max(len(writes) - 1, 0))
        if not len(writes):
            return np.zeros(0, np.int64), np.zeros(0, np.int64)
        both = (at < len(writes)) & (table.txn_key[writes[inside]] == table.txn_key[self.reads[reads]])
        pairs = np.unique(self.seen[reads[both]] * self.count + self.written[writes[inside[both]]])
        return pairs // self.count, pairs % self.count

    @cached_property
    def cyclic(self) -> Integers:
        """The versions on a cycle of read-then-write pairs."""
        labels = components(self.count, *self._follows)
        return np.flatnonzero(np.bincount(labels, minlength=self.count)[labels] > 1)

    @cached_property
    def cyclic_labels(self) -> Integers:
        return components(self.count, *self._follows)[self.cyclic]

    @cached_property
    def later(self) -> tuple[Integers, Integers]:
        """The (earlier, later) version pairs implied by the initial state and by read-then-write, except on keys with
        cyclic versions.
        """
        sound = np.ones(len(self.table.keys), bool)
        sound[self.version_key[self.cyclic]] = False
        first, second = self._follows
        kept = sound[self.version_key[first]] & (first >= len(self.table.keys))
        first, second = first[kept], second[kept]
        roots = np.ones(self.count, bool)
        roots[: len(self.table.keys)] = False
        roots[second] = False
        root = np.flatnonzero(roots & sound[self.version_key])
        return np.concatenate([first, self.version_key[root]]), np.concatenate([second, root])

    @cached_property
    def later_as_read(self) -> tuple[Integers, Integers]:
        """The (earlier, later) version pairs where a transaction read the later version and also another write by the
        earlier version's writer.
        """
        table, keys = self.table, len(self.table.keys)
        reads = np.flatnonzero(self.seen >= keys)
        edges = np.unique(self.version_txn[self.seen[reads]] * table.size + self.txn[reads])
        writer, reader = edges // table.size, edges % table.size
        # Versions are numbered by transaction: those of one writer follow each other.
        txns = self.version_txn[keys:]
        begin = np.searchsorted(txns, writer)
        count = np.searchsorted(txns, writer, side="right") - begin
        first, reader = keys + concatenate_ranges(begin, count), np.repeat(reader, count)
        known = np.flatnonzero(self.seen >= 0)
        txn_keys = table.txn_key[self.reads[known]]
        order = np.argsort(txn_keys, kind="stable")
        txn_key = reader * max(keys, 1) + self.version_key[first]
        at = np.searchsorted(txn_keys[order], txn_key)
        count = np.searchsorted(txn_keys[order], txn_key, side="right") - at
        first, second = np.repeat(first, count), self.seen[known[order[concatenate_ranges(at, count)]]]
        differ = first != second
        return first[differ], second[differ]

    @cached_property
    def _accesses(self) -> tuple[Integers, Integers]:
        """The (transaction, version) pair of every known read and every committed write."""
        reads = np.flatnonzero(self.seen >= 0)
        txn = np.concatenate([self.txn[reads], self.table.txn[self.versions]])
        return txn, np.concatenate([self.seen[reads], self.written[self.versions]])

    @cached_property
    def later_by_process(self) -> tuple[Integers, Integers]:
        """The (earlier, later) pairs of versions that one process accessed in that order."""
        txn, version = self._accesses
        order = np.lexsort((txn, self.version_key[version], self.table.process[txn]))
        txn, version = txn[order], version[order]
        process, key = self.table.process[txn], self.version_key[version]
        if not len(txn):
            return np.zeros(0, np.int64), np.zeros(0, np.int64)
        heads = np.flatnonzero(np.concatenate([[True], (txn[1:] != txn[:-1]) | (key[1:] != key[:-1])]))
        count = np.diff(np.concatenate([heads, [len(txn)]]))
        before, after = heads[:-1], heads[1:]
        linked = np.flatnonzero((process[before] == process[after]) & (key[before] == key[after]))
        linked = linked[self.table.returned[txn[before[linked]]] < self.table.invoked[txn[after[linked]]]]
        # Pair each version that a transaction accessed with each that its successor accessed.
        source = concatenate_ranges(before[linked], count[linked])
        targets = np.repeat(count[linked + 1], count[linked])
        first = version[np.repeat(source, targets)]
        second = version[concatenate_ranges(np.repeat(after[linked], count[linked]), targets)]
        differ = first != second
        return first[differ], second[differ]

    @cached_property
    def later_in_time(self) -> tuple[Integers, Integers]:
        """The (earlier, later) pairs of versions that were accessed in that real-time order."""
        txn, version = self._accesses
        invoked, returned = self.table.invoked[txn], self.table.returned[txn]
        key = self.version_key[version]
        order = np.lexsort((invoked, key))
        version, invoked, returned, key = version[order], invoked[order], returned[order], key[order]
        accessed = np.full(self.count, np.iinfo(np.int64).max)
        np.minimum.at(accessed, version, returned)
        stride = int(invoked.max(initial=0)) + 2
        # A version without a completed access has an empty range.
        begin = np.searchsorted(key * stride + invoked, self.version_key * stride + np.minimum(accessed, stride - 1))
        end = np.searchsorted(key, self.version_key, side="right")
        if len(version) < LONG:
            return scalar_loops.next_versions(version, invoked, returned, begin, end)
        from raftstorm.checkers.transactions import compiled_loops

        return compiled_loops.next_versions(version, invoked, returned, begin, end)

    def accessed_in_order(self, first: int, second: int, near: Collection[int], by_process: bool) -> tuple[int, int]:
        """Returns a transaction that accessed `first`, and a later one that accessed `second`.

        With `by_process`, both belong to one process. Transactions in `near` are preferred.
        """
        table, (txn, version) = self.table, self._accesses
        process = table.process if by_process else np.zeros(table.size, np.int64)
        early, late = txn[version == first], txn[version == second]
        early = early[np.argsort(-table.returned[early], kind="stable")]
        late = late[np.argsort(table.invoked[late], kind="stable")]
        # Process -> its first transaction that accessed `first`, and its last that accessed `second`.
        soonest = dict(zip(process[early].tolist(), early.tolist(), strict=True))
        latest = dict(zip(process[late].tolist(), late.tolist(), strict=True))
        early_near, late_near = ([each for each in near if each in accessed] for accessed in (early, late))
        pairs = [(one, latest[at]) for at, one in soonest.items() if at in latest]
        pairs += [(one, latest[process[one]]) for one in early_near if process[one] in latest]
        pairs += [(soonest[process[other]], other) for other in late_near if process[other] in soonest]
        pairs += product(early_near, late_near)
        shown = (
            (one, other)
            for one, other in pairs
            if table.returned[one] < table.invoked[other] and process[one] == process[other]
        )
        return min(shown, key=lambda pair: sum(txn not in near for txn in set(pair)))

    def read_together(self, first: int, second: int, near: Collection[int]) -> tuple[int, int, int]:
        """Returns the evidence for a `later_as_read` pair: the reader, the writer of `first`, and the other version
        read. Readers in `near` are preferred.
        """
        writer = int(self.version_txn[first])
        own = np.flatnonzero((self.seen >= 0) & (self.version_txn[self.seen] == writer))
        own = own[np.isin(self.txn[own], self.txn[self.seen == second])]
        read = min(own.tolist(), key=lambda read: self.txn[read] not in near)
        return int(self.txn[read]), writer, int(self.seen[read])
