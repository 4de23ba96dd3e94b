"""Derives and explains the dependencies between list-append transactions.

The edges are Adya's ww, wr and rw ("Weak Consistency", section 3.1). Appends that no read contains follow the key's
longest read (list_version_order.py).
"""

from __future__ import annotations

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.explain import Reason
from raftstorm.checkers.transactions.graph import RW, WR, WW, WW_OF_UNKNOWN, Edges
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.transaction_table import INFO, NOWHERE, Integers
from raftstorm.checkers.transactions.transaction_text import A, B, C


def add_edges(edges: Edges, lists: Lists) -> None:
    _add_orders(edges, lists)
    _add_reads(edges, lists)
    _add_late(edges, lists)


def _add_orders(edges: Edges, lists: Lists) -> None:
    table, order = lists.table, lists.order
    same = table.key[order[1:]] == table.key[order[:-1]]
    _add_written(edges, lists, order[:-1][same], order[1:][same])


def _add_written(edges: Edges, lists: Lists, before: Integers, after: Integers) -> None:
    """Adds ww edges between the transactions of two arrays of append steps."""
    txn = lists.table.txn
    unknown = lists.table.outcome[txn[before]] == INFO
    edges.add(txn[before[~unknown]], txn[after[~unknown]], WW)
    edges.add(txn[before[unknown]], txn[after[unknown]], WW_OF_UNKNOWN)


def _add_reads(edges: Edges, lists: Lists) -> None:
    table = lists.table
    known = np.flatnonzero(lists.last_writer >= 0)
    writer = table.txn[lists.last_writer[known]]
    happened = lists.happened[writer]
    edges.add(writer[happened], lists.txn[known[happened]], WR)
    following = lists.following
    some = np.flatnonzero(following >= 0)
    edges.add(lists.txn[some], table.txn[following[some]], RW)


def _add_late(edges: Edges, lists: Lists) -> None:
    table, late, order = lists.table, lists.late, lists.order
    if not len(late):
        return
    codes, chosen = np.unique(table.key[late] * edges.nodes + table.txn[late], return_index=True)
    late, key, txn = late[chosen], codes // edges.nodes, codes % edges.nodes
    readers = np.flatnonzero(lists.agrees & lists.clean[lists.key] & (lists.following == NOWHERE))
    reads = np.unique(lists.key[readers] * edges.nodes + lists.txn[readers])
    txns = edges.nodes
    edges.add_all(reads // txns, reads % txns, key, txn, RW)
    at = np.searchsorted(table.key[order], key, side="right") - 1
    after = (at >= 0) & (len(order) > 0)
    after[after] = table.key[order[at[after]]] == key[after]
    _add_written(edges, lists, order[at[after]], late[after])


def explain_edge(lists: Lists, before: int, after: int, relation: int) -> Reason:
    """Explains why transaction `before` (A in the text) precedes `after` (B)."""
    if relation in (WW, WW_OF_UNKNOWN):
        return _explain_ww(lists, before, after)
    if relation == WR:
        return _explain_wr(lists, before, after)
    return _explain_rw(lists, before, after)


def _explain_ww(lists: Lists, before: int, after: int) -> Reason:
    table, order = lists.table, lists.order
    for at in np.flatnonzero(table.txn[order] == after).tolist():
        earlier = order[at - 1] if at else NOWHERE
        if at and table.txn[earlier] == before and table.key[earlier] == table.key[order[at]]:
            (key, old), (_, new) = _format_write(lists, earlier), _format_write(lists, order[at])
            read = lists.reader_of(order[at])
            text = (
                f"{A} appended {old} to {key} before {B} appended {new}: {C} read {fmt.read_result(lists.shown(read))}"
            )
            return Reason(key, text, [int(lists.txn[read])])
    late = next(step for step in _late_of(lists, after) if _last(lists, step) == before)
    key, value = _format_write(lists, late)
    read = int(lists.longest[table.key[late]])
    shown = fmt.read_result(lists.shown(read))
    return Reason(
        key,
        f"{B} appended {value} to {key} after what {A} appended: {C} read {shown}, without the {value}",
        [int(lists.txn[read])],
    )


def _late_of(lists: Lists, txn: int) -> list[int]:
    late: list[int] = lists.late[lists.table.txn[lists.late] == txn].tolist()
    return late


def _last(lists: Lists, late: int) -> int:
    table = lists.table
    same = lists.order[table.key[lists.order] == table.key[late]]
    return int(table.txn[same[-1]]) if len(same) else NOWHERE


def _explain_wr(lists: Lists, before: int, after: int) -> Reason:
    table = lists.table
    reads = np.flatnonzero((lists.txn == after) & (lists.last_writer >= 0))
    read = next(read for read in reads.tolist() if table.txn[lists.last_writer[read]] == before)
    key, value = _format_write(lists, lists.last_writer[read])
    return Reason(key, f"{A} appended {value} to {key}, which {B} read as {fmt.read_result(lists.shown(read))}")


def _explain_rw(lists: Lists, before: int, after: int) -> Reason:
    table = lists.table
    late = {int(table.key[step]): step for step in _late_of(lists, after)}
    for read in np.flatnonzero((lists.txn == before) & lists.agrees).tolist():
        following = int(lists.following[read])
        step = following if following >= 0 else late.get(int(lists.key[read]), NOWHERE)
        if step >= 0 and table.txn[step] == after:
            key, value = _format_write(lists, step)
            shown = fmt.read_result(lists.shown(read))
            return Reason(key, f"{A} read {key} as {shown}, without the {value} that {B} appended")
    raise AssertionError("no read justifies this rw edge")


def _format_write(lists: Lists, step: int) -> tuple[str, str]:
    _, key, element = lists.table.steps[step]
    return fmt.name(key), fmt.value(element)
