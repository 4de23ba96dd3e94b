"""Derives and explains the dependencies between rw-register transactions."""

from __future__ import annotations

from typing import Final

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.explain import Reason
from raftstorm.checkers.transactions.graph import (
    ANY_RW,
    RW,
    RW_BY_PROCESS,
    RW_BY_READS,
    RW_BY_REALTIME,
    WR,
    WW_BY_PROCESS,
    WW_BY_READS,
    WW_BY_REALTIME,
    Edges,
)
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.transactions.transaction_table import Integers
from raftstorm.checkers.transactions.transaction_text import A, B, C, D

BY_READS: Final = RW_BY_READS | WW_BY_READS
BY_PROCESS: Final = RW_BY_PROCESS | WW_BY_PROCESS


def add_edges(edges: Edges, registers: Registers, *, by_process: bool, by_realtime: bool) -> None:
    """Adds wr, ww and rw edges. The flags enable version orders inferred from process order and real time."""
    table = registers.table
    known = np.flatnonzero(registers.writer >= 0)
    writer = table.txn[registers.writer[known]]
    happened = registers.happened[writer]
    edges.add(writer[happened], registers.txn[known[happened]], WR)
    _add_overwritten(edges, registers, registers.later, RW)
    _add_overwritten(edges, registers, registers.later_as_read, RW_BY_READS)
    _add_written(edges, registers, registers.later_as_read, WW_BY_READS)
    if by_process:
        _add_overwritten(edges, registers, registers.later_by_process, RW_BY_PROCESS)
        _add_written(edges, registers, registers.later_by_process, WW_BY_PROCESS)
    if by_realtime:
        _add_overwritten(edges, registers, registers.later_in_time, RW_BY_REALTIME)
        _add_written(edges, registers, registers.later_in_time, WW_BY_REALTIME)


def _add_written(edges: Edges, registers: Registers, later: tuple[Integers, Integers], relation: int) -> None:
    """Adds ww edges, except where process or real-time order already connects the writers."""
    table = registers.table
    before, after = (registers.version_txn[versions] for versions in later)
    needed = (before >= 0) & (after >= 0)
    if relation != WW_BY_READS:
        ordered = table.returned[before] < table.invoked[after]
        if relation == WW_BY_PROCESS:
            ordered &= table.process[before] == table.process[after]
        needed &= ~ordered
    edges.add(before[needed], after[needed], relation)


def _add_overwritten(edges: Edges, registers: Registers, later: tuple[Integers, Integers], relation: int) -> None:
    txns = registers.table.size
    reads = np.flatnonzero(registers.seen >= 0)
    readers = np.unique(registers.seen[reads] * txns + registers.txn[reads])
    first, second = later
    written = registers.version_txn[second] >= 0
    writers = np.unique(first[written] * txns + registers.version_txn[second[written]])
    edges.add_all(readers // txns, readers % txns, writers // txns, writers % txns, relation)


def explain_edge(registers: Registers, before: int, after: int, relation: int) -> Reason:
    """Explains why transaction `before` (A in the text) precedes `after` (B)."""
    if relation == WR:
        return _explain_wr(registers, before, after)
    if relation == RW:
        return _explain_rw(registers, before, after)
    return _explain_inferred(registers, before, after, relation)


def _explain_wr(registers: Registers, before: int, after: int) -> Reason:
    table = registers.table
    reads = np.flatnonzero((registers.txn == after) & (registers.writer >= 0))
    read = next(read for read in reads.tolist() if table.txn[registers.writer[read]] == before)
    key, value = _format_write(registers, int(registers.writer[read]))
    return Reason(key, f"{A} set {key} to {value}, which {B} read")


def _explain_rw(registers: Registers, before: int, after: int) -> Reason:
    old, new = _overwritten(registers, registers.later, before, after)
    (key, old_value), (_, new_value) = _version(registers, old), _version(registers, new)
    if old < len(registers.table.keys):
        return Reason(key, f"{A} read {key} as {old_value}, its initial state, before {B} set it to {new_value}")
    return Reason(key, f"{A} read {key} as {old_value}, which {B} read too and then set to {new_value}")


def _overwritten(registers: Registers, later: tuple[Integers, Integers], before: int, after: int) -> tuple[int, int]:
    """Returns a version that `before` read, and a later one that `after` wrote."""
    first, second = later
    seen = registers.seen[(registers.txn == before) & (registers.seen >= 0)]
    at = np.flatnonzero((registers.version_txn[second] == after) & np.isin(first, seen))[0]
    return int(first[at]), int(second[at])


def _written_in_order(
    registers: Registers, later: tuple[Integers, Integers], before: int, after: int
) -> tuple[int, int]:
    """Returns a version that `before` wrote, and a later one that `after` wrote."""
    txn, (first, second) = registers.version_txn, later
    at = np.flatnonzero((txn[first] == before) & (txn[second] == after))[0]
    return int(first[at]), int(second[at])


def _explain_inferred(registers: Registers, before: int, after: int, relation: int) -> Reason:
    """Explains an edge whose version order is established by other transactions."""
    by_reads, by_process = relation & BY_READS, relation & BY_PROCESS
    later = registers.later_as_read if by_reads else registers.later_in_time
    if by_process:
        later = registers.later_by_process
    pair = _overwritten if relation & ANY_RW else _written_in_order
    old, new = pair(registers, later, before, after)
    (key, old_value), (_, new_value) = _version(registers, old), _version(registers, new)
    verb = f"read {key} as" if relation & ANY_RW else f"set {key} to"
    order = f"{A} {verb} {old_value} before {B} set it to {new_value}"
    near = (before, after)
    if by_reads:
        reader, writer, seen = registers.read_together(old, new, near)
        other_key, shown = _version(registers, seen)
        text = f"{C} read {key} as {new_value}, and {other_key} as {shown}, "
        text += f"which {D} had set together with {key} to {old_value}"
        return Reason(key, f"{order}: {text}", (reader, writer))
    one, other = registers.accessed_in_order(old, new, near, by_process=bool(by_process))
    earlier, then = _format_access(registers, old, one), _format_access(registers, new, other)
    text = f"{C} {earlier} and had returned before {D} {then}"
    if by_process:
        text += ", in one process"
    return Reason(key, f"{order}: {text}", (one, other))


def _format_access(registers: Registers, version: int, txn: int) -> str:
    value = _version(registers, version)[1]
    return f"set it to {value}" if registers.version_txn[version] == txn else f"read {value}"


def _version(registers: Registers, version: int) -> tuple[str, str]:
    """Formats a version's key and value."""
    keys = len(registers.table.keys)
    if version < keys:
        return fmt.name(registers.table.keys[version]), fmt.value(registers.initial_value)
    return _format_write(registers, int(registers.versions[version - keys]))


def _format_write(registers: Registers, step: int) -> tuple[str, str]:
    _, key, value = registers.table.steps[step]
    return fmt.name(key), fmt.value(value)
