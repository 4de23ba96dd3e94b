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
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.findings import (
    AnomalyCount,
    build_anomaly,
    finding,
    future_read,
    internal_of_registers,
)
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.transactions.transaction_table import FAIL, OK, Bools, Integers
from raftstorm.checkers.verdict import Anomaly


def find(registers: Registers) -> list[AnomalyCount]:
    table, writer = registers.table, registers.writer
    known = writer >= 0
    failed = known & (table.outcome[table.txn[writer]] == FAIL) if len(table.txn) else known
    foreign = known & (table.txn[writer] != registers.txn) if len(table.txn) else known
    middle = foreign & ~failed & ~table.final[writer] if len(table.txn) else known
    garbage = ~known & ~registers.initial
    ends = np.flatnonzero(failed & _written_after(registers))
    return [
        *_report_reader("garbage-read", registers, np.flatnonzero(garbage), "which was never written"),
        *_report_reader_and_writer(
            "G1a", registers, np.flatnonzero(failed), "which was written by the aborted transaction T2"
        ),
        *_report_reader_and_writer(
            "G1b", registers, np.flatnonzero(middle), "an intermediate value that T2 later overwrote"
        ),
        *_report_reader_and_writer(
            "dirty-update", registers, ends, "which the failed T2 had written, and then wrote it itself"
        ),
        *_internal_anomalies(registers),
        *_lost_updates(registers),
        *_cyclic_versions(registers),
    ]


def _report_reader(kind: str, registers: Registers, reads: Integers, problem: str) -> list[AnomalyCount]:
    def examples() -> Iterator[Anomaly]:
        for read in reads.tolist():
            text = f"T1 read {_read(registers, read)}, {problem}"
            yield build_anomaly(registers.table, kind, [int(registers.txn[read])], text, _key(registers, read))

    return finding(kind, len(reads), examples())


def _report_reader_and_writer(kind: str, registers: Registers, reads: Integers, problem: str) -> list[AnomalyCount]:
    def examples() -> Iterator[Anomaly]:
        for read in reads.tolist():
            txns = [int(registers.txn[read]), int(registers.table.txn[registers.writer[read]])]
            yield build_anomaly(
                registers.table, kind, txns, f"T1 read {_read(registers, read)}, {problem}", _key(registers, read)
            )

    return finding(kind, len(reads), examples())


def _written_after(registers: Registers) -> Bools:
    """Marks the reads whose transaction later writes the same key."""
    table = registers.table
    ends = table.write_steps[table.final[table.write_steps]]
    ends = ends[np.argsort(table.txn_key[ends], kind="stable")]
    if not len(ends):
        return np.zeros(len(registers.reads), bool)
    txn_keys = table.txn_key[registers.reads]
    at = np.minimum(np.searchsorted(table.txn_key[ends], txn_keys), len(ends) - 1)
    follows: Bools = (table.txn_key[ends[at]] == txn_keys) & (ends[at] > registers.reads)
    return follows


def _internal_anomalies(registers: Registers) -> list[AnomalyCount]:
    table = registers.table
    internal: list[Anomaly] = []
    future: list[Anomaly] = []
    for txn in suspects(registers).tolist():
        steps = table.steps_of(txn)
        if (wrong := internal_of_registers(steps)) is not None:
            _, key, shown = steps[wrong[0]]
            expected = fmt.value(wrong[1])
            text = f"T1 read {fmt.name(key)} as {fmt.value(shown)}, but its own steps had left it at {expected}"
            internal.append(build_anomaly(table, "internal", [txn], text, key))
        if (early := future_read(steps)) is not None:
            (_, key, shown) = steps[early[0]]
            text = f"T1 read {fmt.name(key)} as {fmt.value(shown)}, before it wrote that itself"
            future.append(build_anomaly(table, "future-read", [txn], text, key))
    return [*finding("internal", len(internal), internal), *finding("future-read", len(future), future)]


def suspects(registers: Registers) -> Integers:
    """Returns the transactions that may be internally inconsistent. All others need no further check."""
    table = registers.table
    source = np.full(len(table.txn), -2)
    source[registers.reads] = np.where(registers.initial, -1, np.where(registers.writer >= 0, registers.writer, -3))
    source[table.write_steps] = table.write_steps
    steps = table.by_key[table.outcome[table.txn[table.by_key]] == OK]
    same = table.txn_key[steps[1:]] == table.txn_key[steps[:-1]]
    before, after = source[steps[:-1]], source[steps[1:]]
    wrong = same & ~table.writes[steps[1:]] & ((before != after) | (after == -3))
    known = np.flatnonzero(registers.writer >= 0)
    own = known[table.txn[registers.writer[known]] == registers.txn[known]]
    early = own[registers.writer[own] > registers.reads[own]]
    return np.unique(np.concatenate([table.txn[steps[1:][wrong]], registers.txn[early]]))


def _lost_updates(registers: Registers) -> list[AnomalyCount]:
    """Reports pairs of transactions that first read the same version of a key and then wrote it."""
    reads = np.flatnonzero((registers.seen >= 0) & _written_after(registers) & _first(registers))
    order = reads[np.argsort(registers.seen[reads], kind="stable")]
    pairs = np.flatnonzero(registers.seen[order[1:]] == registers.seen[order[:-1]])

    def examples() -> Iterator[Anomaly]:
        for at in pairs.tolist():
            one, other = int(order[at]), int(order[at + 1])
            txns = [int(registers.txn[one]), int(registers.txn[other])]
            text = f"T1 and T2 both read {_read(registers, one)}, and both wrote it"
            yield build_anomaly(registers.table, "lost-update", txns, text, _key(registers, one))

    return finding("lost-update", len(pairs), examples())


def _first(registers: Registers) -> Bools:
    """Marks the reads that are their transaction's first access to the key."""
    table = registers.table
    steps = table.by_key
    first = np.zeros(len(table.txn), bool)
    if len(steps):
        first[steps[np.concatenate([[True], table.txn_key[steps[1:]] != table.txn_key[steps[:-1]]])]] = True
    opens: Bools = first[registers.reads]
    return opens


def _cyclic_versions(registers: Registers) -> list[AnomalyCount]:
    labels = registers.cyclic_labels
    groups = np.unique(labels)

    def examples() -> Iterator[Anomaly]:
        for label in groups.tolist():
            versions = registers.cyclic[labels == label]
            txns = list(dict.fromkeys(registers.version_txn[versions].tolist()))
            key = registers.table.keys[registers.version_key[versions[0]]]
            values = [registers.table.steps[registers.versions[v - len(registers.table.keys)]][2] for v in versions]
            listing = ", ".join(map(fmt.value, values[:8])) + (", ..." if len(values) > 8 else "")
            text = f"{listing} of {fmt.name(key)} were each written by a transaction that had "
            text += "read another of them"
            yield build_anomaly(registers.table, "cyclic-versions", txns[:8], text, key)

    return finding("cyclic-versions", len(groups), examples())


def _key(registers: Registers, read: int) -> Any:
    return registers.table.keys[registers.key[read]]


def _read(registers: Registers, read: int) -> str:
    shown = registers.table.steps[registers.reads[read]][2]
    return f"{fmt.name(_key(registers, read))} as {fmt.value(shown)}"
