"""Finds list-append anomalies other than cycles.

| kind | meaning |
|---|---|
| duplicate-elements | a read contains an element twice |
| garbage-read | a read contains an element that was never appended |
| incompatible-order | neither of two reads is a prefix of the other, or a transaction's appends are reordered |
| G1a | a read contains an append of a failed transaction |
| G1b | a read ends in the middle of another transaction's appends |
| dirty-update | a committed append follows that of a failed transaction |
| internal, future-read | see findings.py |
| lost-update | two transactions read the same version of a key, and both appended to it |

Vectorised tests select candidates, which are then examined step by step.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.findings import (
    AnomalyCount,
    build_anomaly,
    finding,
    future_read,
    internal_of_lists,
)
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.transaction_table import FAIL, INFO, NOWHERE, OK, Bools, Integers
from raftstorm.checkers.verdict import Anomaly


def find(lists: Lists) -> list[AnomalyCount]:
    repeated = lists.element_read[lists.repeated]
    garbage = np.flatnonzero(lists.element_writer < 0)
    return [
        *_unexpected_elements("duplicate-elements", lists, repeated, lists.repeated, "shows {element} twice"),
        *_unexpected_elements(
            "garbage-read", lists, lists.element_read[garbage], garbage, "shows {element}, which was never appended"
        ),
        *_incompatible(lists),
        *_aborted(lists),
        *_intermediate(lists),
        *_dirty_updates(lists),
        *_internal_anomalies(lists),
        *_lost_updates(lists),
    ]


def _unexpected_elements(
    kind: str, lists: Lists, reads: Integers, positions: Integers, what: str
) -> list[AnomalyCount]:
    """Reports one anomaly for each element that should not be in its list."""

    def examples() -> Iterator[Anomaly]:
        for read, at in zip(reads.tolist(), positions.tolist(), strict=True):
            element = fmt.value(lists.shown(read)[lists.element_position[at]])
            problem = what.replace("{element}", element)
            shown = fmt.read_around(lists.shown(read), int(lists.element_position[at]))
            text = f"T1 read {_key(lists, read)} as {shown}, which {problem}"
            yield build_anomaly(lists.table, kind, [lists.txn[read]], text, _raw_key(lists, read))

    return finding(kind, len(reads), examples())


def _incompatible(lists: Lists) -> list[AnomalyCount]:
    divergent = np.flatnonzero(~lists.agrees)

    def examples() -> Iterator[Anomaly]:
        for read in divergent.tolist():
            other = int(lists.longest[lists.key[read]])
            txns = list(dict.fromkeys([int(lists.txn[read]), int(lists.txn[other])]))
            first, second = (fmt.read_around(lists.shown(each), int(lists.common[read])) for each in (read, other))
            text = (
                f"T1 read {_key(lists, read)} as {first}, and T{len(txns)} as {second}: "
                "neither is a prefix of the other"
            )
            yield build_anomaly(lists.table, "incompatible-order", txns, text, _raw_key(lists, read))

    reordered = _reordered_appends(lists)
    anomalies = chain(examples(), (_describe_reordering(lists, *pair) for pair in reordered))
    return finding("incompatible-order", len(divergent) + len(reordered), anomalies)


def _reordered_appends(lists: Lists) -> list[tuple[int, int]]:
    """Finds two consecutive appends by one transaction that a read shows out of order, or with the first
    one missing.
    """
    table = lists.table
    steps = table.by_key[table.writes[table.by_key] & lists.happened[table.txn[table.by_key]]]
    first, second = steps[:-1], steps[1:]
    wrong = (
        (table.txn_key[first] == table.txn_key[second]) & (lists.position[second] >= 0) & lists.clean[table.key[first]]
    )
    wrong &= (lists.position[first] < 0) | (lists.position[first] > lists.position[second])
    return list(zip(first[wrong].tolist(), second[wrong].tolist(), strict=True))


def _describe_reordering(lists: Lists, first: int, second: int) -> Anomaly:
    table, read = lists.table, lists.reader_of(second)
    txns = list(dict.fromkeys([int(table.txn[first]), int(lists.txn[read])]))
    earlier, later = (fmt.value(table.steps[step][2]) for step in (first, second))
    text = (
        f"T1 appended {earlier} and then {later} to {_key(lists, read)}, but T{len(txns)} read "
        f"{fmt.read_around(lists.shown(read), int(lists.position[second]))}, "
        f"in which {earlier} does not precede {later}"
    )
    return build_anomaly(table, "incompatible-order", txns, text, _raw_key(lists, read))


def _aborted(lists: Lists) -> list[AnomalyCount]:
    """Reports every read that contains an element of a failed transaction."""
    table = lists.table
    failed = np.flatnonzero((lists.element_writer >= 0) & (table.outcome[table.txn[lists.element_writer]] == FAIL))
    spine = failed[lists.element_read[failed] == lists.longest[lists.key[lists.element_read[failed]]]]
    first = np.full(len(table.keys), len(lists.elements))
    np.minimum.at(first, lists.key[lists.element_read[spine]], lists.element_position[spine])
    # A read shows the failed element if it is long enough and agrees so far.
    shows = (lists.length > first[lists.key]) & (lists.common > first[lists.key])
    shows[lists.element_read[failed]] = True
    reads = np.flatnonzero(shows)

    def examples() -> Iterator[Anomaly]:
        for read in reads.tolist():
            writer, element = _failed_element(lists, read)
            key = _key(lists, read)
            text = (
                f"T1 read {key} as {fmt.read_result(lists.shown(read))}; {element} in it was appended by T2, which "
                "was aborted"
            )
            yield build_anomaly(table, "G1a", [int(lists.txn[read]), writer], text, _raw_key(lists, read))

    return finding("G1a", len(reads), examples())


def _failed_element(lists: Lists, read: int) -> tuple[int, str]:
    begin, count = int(lists.start[read]), int(lists.length[read])
    writers = lists.writers.find(np.full(count, lists.key[read]), lists.elements[begin : begin + count])
    table = lists.table
    at = next(at for at, step in enumerate(writers.tolist()) if step >= 0 and table.outcome[table.txn[step]] == FAIL)
    return int(table.txn[writers[at]]), fmt.value(lists.shown(read)[at])


def _intermediate(lists: Lists) -> list[AnomalyCount]:
    table = lists.table
    known = np.flatnonzero(lists.last_writer >= 0)
    writer = lists.last_writer[known]
    foreign = (table.txn[writer] != lists.txn[known]) & (table.outcome[table.txn[writer]] != FAIL)
    reads = known[foreign & ~table.final[writer]]

    def examples() -> Iterator[Anomaly]:
        for read in reads.tolist():
            step = int(lists.last_writer[read])
            text = (
                f"T1 read {_key(lists, read)} as {fmt.read_result(lists.shown(read))}, up to the "
                f"{fmt.value(table.steps[step][2])} that T2 appended before it appended more"
            )
            yield build_anomaly(table, "G1b", [int(lists.txn[read]), int(table.txn[step])], text, _raw_key(lists, read))

    return finding("G1b", len(reads), examples())


def _dirty_updates(lists: Lists) -> list[AnomalyCount]:
    """Reports each failed append that is followed by a committed one."""
    table = lists.table
    steps = table.write_steps[lists.position[table.write_steps] >= 0]
    steps = steps[lists.position[steps] < lists.trusted[table.key[steps]]]
    steps = steps[table.outcome[table.txn[steps]] != INFO]
    steps = steps[np.lexsort((lists.position[steps], table.key[steps]))]
    failed = table.outcome[table.txn[steps]] == FAIL
    same = table.key[steps[1:]] == table.key[steps[:-1]]
    pairs = np.flatnonzero(failed[:-1] & ~failed[1:] & same)

    def examples() -> Iterator[Anomaly]:
        for at in pairs.tolist():
            before, after = int(steps[at]), int(steps[at + 1])
            key = table.keys[table.key[before]]
            first, second = (fmt.value(table.steps[step][2]) for step in (before, after))
            text = (
                f"T2 appended {second} to {fmt.name(key)} after the {first} of T1, which was aborted: "
                "a committed write depends on an aborted one"
            )
            yield build_anomaly(table, "dirty-update", [int(table.txn[before]), int(table.txn[after])], text, key)

    return finding("dirty-update", len(pairs), examples())


def _internal_anomalies(lists: Lists) -> list[AnomalyCount]:
    table = lists.table
    internal: list[Anomaly] = []
    future: list[Anomaly] = []
    for txn in suspects(lists).tolist():
        steps = table.steps_of(txn)
        if (wrong := internal_of_lists(steps)) is not None:
            _, key, shown = steps[wrong[0]]
            text = f"T1 read {fmt.name(key)} as {fmt.read_result(shown or [])}, after its own "
            text += f"steps had made it {wrong[1]}"
            internal.append(build_anomaly(table, "internal", [txn], text, key))
        if (early := future_read(steps)) is not None:
            (_, key, shown), (_, _, element) = steps[early[0]], steps[early[1]]
            text = f"T1 read {fmt.name(key)} as {fmt.read_result(shown)}, before it appended "
            text += f"{fmt.value(element)} itself"
            future.append(build_anomaly(table, "future-read", [txn], text, key))
    return [*finding("internal", len(internal), internal), *finding("future-read", len(future), future)]


def suspects(lists: Lists) -> Integers:
    """Returns the transactions that may be internally inconsistent. All others need no further check."""
    table = lists.table
    steps = table.by_key[table.outcome[table.txn[table.by_key]] == OK]
    if len(steps) < 2:
        return np.zeros(0, np.int64)
    read = ~table.writes[steps]
    number = np.full(len(table.txn), NOWHERE)
    number[lists.reads] = np.arange(len(lists.reads))
    length = np.where(read, lists.length[number[steps]] if len(lists.reads) else 0, 0)
    divergent = read & (~lists.agrees[number[steps]] if len(lists.reads) else False)
    same = table.txn_key[steps[1:]] == table.txn_key[steps[:-1]]
    wrong = _out_of_place(
        read, np.where(read, length, lists.position[steps]), _read_follows(table.txn_key[steps], read)
    )
    wrong |= divergent[1:] | divergent[:-1]
    return np.unique(table.txn[steps[1:][same & wrong]])


def _read_follows(txn_key: Integers, read: Bools) -> Bools:
    """Marks each step after the first that is a read, or precedes a read of the same key in its transaction."""
    begins = np.concatenate([[True], txn_key[1:] != txn_key[:-1]])
    group = np.cumsum(begins) - 1
    last = np.full(int(group[-1]) + 1, NOWHERE)
    at = np.flatnonzero(read)
    last[group[at]] = at
    follows: Bools = np.arange(1, len(txn_key)) <= last[group[1:]]
    return follows


def _out_of_place(read: Bools, number: Integers, strict: Bools) -> Bools:
    """Marks each step whose list position does not fit the previous step.

    `number` is the length of a read, or the position of an append (negative if no read contains it). An append that its
    transaction does not read back may be at any later position.
    """
    before, after = number[:-1], number[1:]
    expected = np.where(read[:-1], before, before + 1)
    exact = np.where(read[1:], after != expected, (after != expected) | (after < 0)) | (~read[:-1] & (before < 0))
    loose = (after >= 0) & ((after < before) | (~read[:-1] & (before < 0)))
    return np.where(strict, exact, loose)


def _lost_updates(lists: Lists) -> list[AnomalyCount]:
    """Reports pairs of transactions that first read the same version of a key and then appended to it."""
    table = lists.table
    steps = table.by_key
    opens = np.ones(len(steps), bool)
    opens[1:] = table.txn_key[steps[1:]] != table.txn_key[steps[:-1]]
    group = np.cumsum(opens) - 1
    appends = np.zeros(int(group[-1]) + 1 if len(group) else 0, bool)
    appends[group[table.writes[steps]]] = True
    first = steps[np.flatnonzero(opens)]
    number = np.full(len(table.txn), NOWHERE)
    number[lists.reads] = np.arange(len(lists.reads))
    reads = number[first[appends & (number[first] >= 0)]]
    reads = reads[lists.agrees[reads]]
    order = reads[np.lexsort((lists.length[reads], lists.key[reads]))]
    equal = (lists.key[order[1:]] == lists.key[order[:-1]]) & (lists.length[order[1:]] == lists.length[order[:-1]])
    pairs = np.flatnonzero(equal)

    def examples() -> Iterator[Anomaly]:
        for at in pairs.tolist():
            one, other = int(order[at]), int(order[at + 1])
            key = _key(lists, one)
            text = f"T1 and T2 both read {key} as {fmt.read_result(lists.shown(one))}, and both appended to it"
            yield build_anomaly(
                table, "lost-update", [int(lists.txn[one]), int(lists.txn[other])], text, _raw_key(lists, one)
            )

    return finding("lost-update", len(pairs), examples())


def _raw_key(lists: Lists, read: int) -> object:
    return lists.table.keys[lists.key[read]]


def _key(lists: Lists, read: int) -> str:
    return fmt.name(_raw_key(lists, read))
