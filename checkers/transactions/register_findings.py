"""Finds rw-register anomalies other than dependency cycles.

| kind | meaning |
|---|---|
| garbage-read | a read returns a value that was never written |
| G1a | a read returns a write of a failed transaction |
| G1b | a read returns a value that its writer later overwrote |
| dirty-update | a transaction read a failed transaction's write, and then wrote the same key |
| internal, future-read | see findings.py |
| lost-update | two transactions read the same version of a key, and both wrote the key |
| cyclic-versions | versions of a key overwrite each other in a cycle |

Each function selects anomalies with array operations, and describes only the first few. A *step* is an index into the
arrays of `Table` (transaction_table.py), and a *read* one into those of `Registers` (register_version_order.py).
`registers.reads[read]` is a read's own step, and `registers.writer[read]` the step whose value it returned. The latter
is negative if there is none, and then selects a meaningless entry of `Table`, which another condition masks out.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.findings import AnomalyCount, Example, finding, future_read, internal_of_registers
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.transactions.transaction_table import FAIL, Bools, Integers

_INITIAL: Final = -1
_NEVER_WRITTEN: Final = -2
"""These stand for the source of a read that returned no step's value."""
_MAX_LISTED: Final = 8
"""The maximum number of values and transactions listed for a cycle of versions."""


def find(registers: Registers) -> list[AnomalyCount]:
    table = registers.table
    has_writer = registers.writer >= 0  # all arrays in this function are indexed by read
    writer_txn = table.txn[registers.writer]  # meaningless for a read without a writer
    garbage = ~has_writer & ~registers.initial
    aborted = has_writer & (table.outcome[writer_txn] == FAIL)
    intermediate = has_writer & ~aborted & (writer_txn != registers.txn) & ~table.final[registers.writer]
    dirty = aborted & registers.is_followed_by_write
    return [
        *_report_reads(registers, "garbage-read", garbage, "which was never written"),
        *_report_reads(registers, "G1a", aborted, "which was written by the aborted transaction T2"),
        *_report_reads(registers, "G1b", intermediate, "an intermediate value that T2 later overwrote"),
        *_report_reads(registers, "dirty-update", dirty, "which the failed T2 had written, and then wrote it itself"),
        *_internal_anomalies(registers),
        *_lost_updates(registers),
        *_cyclic_versions(registers),
    ]


def _report_reads(registers: Registers, kind: str, reads: Bools, problem: str) -> list[AnomalyCount]:
    """Reports the marked reads. T1 is the reader, and T2 the writer if there is one."""

    def describe(read: int) -> Example:
        txns = [registers.txn[read]]
        if registers.writer[read] >= 0:
            txns.append(registers.table.txn[registers.writer[read]])
        return Example(f"T1 read {_key_as_value(registers, read)}, {problem}", txns, _key(registers, read))

    return finding(registers.table, kind, int(reads.sum()), map(describe, np.flatnonzero(reads).tolist()))


def _internal_anomalies(registers: Registers) -> list[AnomalyCount]:
    table = registers.table
    internal: list[Example] = []
    future: list[Example] = []
    for txn in suspects(registers).tolist():
        steps = table.steps_of(txn)
        if contradiction := internal_of_registers(steps):
            read, expected = contradiction
            _, key, result = steps[read]
            shown = fmt.value(result)
            text = f"T1 read {fmt.name(key)} as {shown}, but its own steps had left it at {fmt.value(expected)}"
            internal.append(Example(text, [txn], key))
        if early := future_read(steps):
            read, _ = early
            _, key, result = steps[read]
            text = f"T1 read {fmt.name(key)} as {fmt.value(result)}, before it wrote that itself"
            future.append(Example(text, [txn], key))
    return finding(table, "internal", len(internal), internal) + finding(table, "future-read", len(future), future)


def suspects(registers: Registers) -> Integers:
    """Returns the transactions that may be internally inconsistent. All others need no further check."""
    table = registers.table
    source = np.arange(len(table.txn))  # by step: a write is its own source, and a read has the write that it returned
    without_writer = np.where(registers.initial, _INITIAL, _NEVER_WRITTEN)
    source[registers.reads] = np.where(registers.writer >= 0, registers.writer, without_writer)

    steps = table.ok_steps_by_key()
    previous, current = steps[:-1], steps[1:]
    is_same_txn_and_key = table.txn_key[previous] == table.txn_key[current]
    may_differ = (source[previous] != source[current]) | (source[current] == _NEVER_WRITTEN)
    differing_steps = current[is_same_txn_and_key & ~table.writes[current] & may_differ]
    reads_own_future = (registers.writer > registers.reads) & (table.txn[registers.writer] == registers.txn)
    return np.union1d(table.txn[differing_steps], registers.txn[reads_own_future])


def _lost_updates(registers: Registers) -> list[AnomalyCount]:
    """Reports pairs of transactions that first read the same version of a key and then wrote it."""
    # `seen` has the version that each read returned, and is negative if that is unknown.
    reads = np.flatnonzero((registers.seen >= 0) & registers.is_first_access & registers.is_followed_by_write)
    by_version = reads[np.argsort(registers.seen[reads], kind="stable")]
    first, second = by_version[:-1], by_version[1:]
    same = registers.seen[first] == registers.seen[second]

    def describe(one: int, other: int) -> Example:
        text = f"T1 and T2 both read {_key_as_value(registers, one)}, and both wrote it"
        return Example(text, [registers.txn[one], registers.txn[other]], _key(registers, one))

    return finding(registers.table, "lost-update", int(same.sum()), map(describe, first[same], second[same]))


def _cyclic_versions(registers: Registers) -> list[AnomalyCount]:
    table = registers.table
    cycles = np.unique(registers.cyclic_labels)  # `cyclic` lists the versions on cycles, and each label names a cycle

    def describe(label: int) -> Example:
        versions = registers.cyclic[registers.cyclic_labels == label]
        first_written_version = len(table.keys)  # each key's initial version comes first
        writes = registers.versions[versions - first_written_version]
        values = [fmt.value(table.value_of(step)) for step in writes[:_MAX_LISTED]]
        if len(writes) > _MAX_LISTED:
            values.append("...")
        key = table.keys[registers.version_key[versions[0]]]
        text = (
            f"{', '.join(values)} of {fmt.name(key)} were each written by a transaction that had read another of them"
        )
        txns = list(dict.fromkeys(registers.version_txn[versions].tolist()))
        return Example(text, txns[:_MAX_LISTED], key)

    return finding(table, "cyclic-versions", len(cycles), map(describe, cycles))


def _key(registers: Registers, read: int) -> Any:
    return registers.table.keys[registers.key[read]]


def _key_as_value(registers: Registers, read: int) -> str:
    shown = registers.table.value_of(registers.reads[read])
    return f"{fmt.name(_key(registers, read))} as {fmt.value(shown)}"
