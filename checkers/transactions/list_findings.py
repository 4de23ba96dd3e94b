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

Each function selects the anomalies of one kind with array operations, and describes only the first few. A *step* is an
index into the arrays of `Table` (transaction_table.py), and a *read* one into those of `Lists` (list_version_order.py).
A read `agrees` if it is a prefix of its key's `longest` read, and `common` is the length of the prefix that the two
share. A key is `clean` if all its reads agree and have no duplicates, and `trusted` is the length up to which they do.
"""

from __future__ import annotations

from functools import partial
from itertools import chain

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.findings import (
    AnomalyCount,
    Example,
    finding,
    future_read,
    internal_of_lists,
)
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.transaction_table import FAIL, INFO, NOWHERE, OK, Bools, Integers


def find(lists: Lists) -> list[AnomalyCount]:
    never_appended = np.flatnonzero(lists.element_writer < 0)
    return [
        *_unexpected_elements(lists, "duplicate-elements", lists.repeated, " twice"),
        *_unexpected_elements(lists, "garbage-read", never_appended, ", which was never appended"),
        *_incompatible(lists),
        *_aborted(lists),
        *_intermediate(lists),
        *_dirty_updates(lists),
        *_internal_anomalies(lists),
        *_lost_updates(lists),
    ]


def _unexpected_elements(lists: Lists, kind: str, elements: Integers, problem: str) -> list[AnomalyCount]:
    """Reports elements that should not be in their lists, given their indexes in `lists.element_read`."""

    def describe(element: int) -> Example:
        read, position = int(lists.element_read[element]), int(lists.element_position[element])
        result = lists.shown(read)
        text = (
            f"T1 read {_key(lists, read)} as {fmt.read_around(result, position)}, "
            f"which shows {fmt.value(result[position])}{problem}"
        )
        return Example(text, [lists.txn[read]], _raw_key(lists, read))

    return finding(lists.table, kind, len(elements), map(describe, elements))


def _incompatible(lists: Lists) -> list[AnomalyCount]:
    divergent, reordered = np.flatnonzero(~lists.agrees), _reordered_appends(lists)
    examples = chain(
        map(partial(_describe_divergence, lists), divergent),
        (_describe_reordering(lists, first, second) for first, second in reordered),
    )
    return finding(lists.table, "incompatible-order", len(divergent) + len(reordered), examples)


def _describe_divergence(lists: Lists, read: int) -> Example:
    longest = int(lists.longest[lists.key[read]])
    txns = list(dict.fromkeys([lists.txn[read], lists.txn[longest]]))
    first, second = (fmt.read_around(lists.shown(each), int(lists.common[read])) for each in (read, longest))
    text = f"T1 read {_key(lists, read)} as {first}, and T{len(txns)} as {second}: neither is a prefix of the other"
    return Example(text, txns, _raw_key(lists, read))


def _reordered_appends(lists: Lists) -> list[tuple[int, int]]:
    """Returns the pairs of appends that a transaction made to one key in a row, but that a read contradicts.

    The read shows the second append, and either lacks the first or shows it later."""
    table = lists.table
    appends = table.by_key[table.writes[table.by_key] & lists.happened[table.txn[table.by_key]]]
    first, second = appends[:-1], appends[1:]
    are_consecutive = table.txn_key[first] == table.txn_key[second]
    second_was_read = (lists.position[second] >= 0) & lists.clean[table.key[first]]
    first_is_misplaced = (lists.position[first] < 0) | (lists.position[first] > lists.position[second])
    wrong = are_consecutive & second_was_read & first_is_misplaced
    return list(zip(first[wrong].tolist(), second[wrong].tolist(), strict=True))


def _describe_reordering(lists: Lists, first: int, second: int) -> Example:
    table, read = lists.table, lists.reader_of(second)
    txns = list(dict.fromkeys([table.txn[first], lists.txn[read]]))
    earlier, later = (fmt.value(table.steps[step][2]) for step in (first, second))
    text = (
        f"T1 appended {earlier} and then {later} to {_key(lists, read)}, but T{len(txns)} read "
        f"{fmt.read_around(lists.shown(read), int(lists.position[second]))}, "
        f"in which {earlier} does not precede {later}"
    )
    return Example(text, txns, _raw_key(lists, read))


def _aborted(lists: Lists) -> list[AnomalyCount]:
    """Reports every read that contains an element of a failed transaction."""
    table = lists.table
    failed = np.flatnonzero((lists.element_writer >= 0) & (table.outcome[table.txn[lists.element_writer]] == FAIL))
    readers = lists.element_read[failed]
    # `lists` has the elements only of each key's longest read, and of the reads that diverge from it. Any other read
    # contains a failed element if its common prefix with the longest read includes the first one.
    in_longest = readers == lists.longest[lists.key[readers]]
    first_failed_position = np.full(len(table.keys), len(lists.elements))  # by key; beyond any list if none failed
    np.minimum.at(first_failed_position, lists.key[readers[in_longest]], lists.element_position[failed[in_longest]])
    contains_failed = lists.common > first_failed_position[lists.key]
    contains_failed[readers] = True
    reads = np.flatnonzero(contains_failed)
    return finding(table, "G1a", len(reads), map(partial(_describe_aborted, lists), reads))


def _describe_aborted(lists: Lists, read: int) -> Example:
    table, result = lists.table, lists.shown(read)
    elements = lists.elements[lists.start[read] : lists.start[read] + len(result)]
    writers = lists.writers.find(np.full(len(result), lists.key[read]), elements)
    position = np.flatnonzero((writers >= 0) & (table.outcome[table.txn[writers]] == FAIL))[0]
    text = (
        f"T1 read {_key(lists, read)} as {fmt.read_result(result)}; {fmt.value(result[position])} in it was appended "
        "by T2, which was aborted"
    )
    return Example(text, [lists.txn[read], table.txn[writers[position]]], _raw_key(lists, read))


def _intermediate(lists: Lists) -> list[AnomalyCount]:
    """Reports every read whose last element is not the last that another transaction appended to the key."""
    table = lists.table
    with_writer = np.flatnonzero(lists.last_writer >= 0)
    writer = lists.last_writer[with_writer]
    foreign = (table.txn[writer] != lists.txn[with_writer]) & (table.outcome[table.txn[writer]] != FAIL)
    reads = with_writer[foreign & ~table.final[writer]]

    def describe(read: int) -> Example:
        step = lists.last_writer[read]
        text = (
            f"T1 read {_key(lists, read)} as {fmt.read_result(lists.shown(read))}, up to the "
            f"{fmt.value(table.steps[step][2])} that T2 appended before it appended more"
        )
        return Example(text, [lists.txn[read], table.txn[step]], _raw_key(lists, read))

    return finding(table, "G1b", len(reads), map(describe, reads))


def _dirty_updates(lists: Lists) -> list[AnomalyCount]:
    """Reports each failed append that is followed by a committed one."""
    table = lists.table
    position = lists.position[table.write_steps]
    has_trusted_position = (position >= 0) & (position < lists.trusted[table.key[table.write_steps]])
    appends = table.write_steps[has_trusted_position & (table.outcome[table.txn[table.write_steps]] != INFO)]
    in_list_order = appends[np.lexsort((lists.position[appends], table.key[appends]))]
    before, after = in_list_order[:-1], in_list_order[1:]
    failed = table.outcome[table.txn] == FAIL
    dirty = (table.key[before] == table.key[after]) & failed[before] & ~failed[after]

    def describe(aborted: int, committed: int) -> Example:
        (_, _, first), (_, key, second) = table.steps[aborted], table.steps[committed]
        text = (
            f"T2 appended {fmt.value(second)} to {fmt.name(key)} after the {fmt.value(first)} of T1, which was "
            "aborted: a committed write depends on an aborted one"
        )
        return Example(text, [table.txn[aborted], table.txn[committed]], key)

    return finding(table, "dirty-update", int(dirty.sum()), map(describe, before[dirty], after[dirty]))


def _internal_anomalies(lists: Lists) -> list[AnomalyCount]:
    table = lists.table
    internal: list[Example] = []
    future: list[Example] = []
    for txn in suspects(lists).tolist():
        steps = table.steps_of(txn)
        if contradiction := internal_of_lists(steps):
            read, expected = contradiction
            _, key, result = steps[read]
            shown = fmt.read_result(result or [])
            text = f"T1 read {fmt.name(key)} as {shown}, after its own steps had made it {expected}"
            internal.append(Example(text, [txn], key))
        if early := future_read(steps):
            read, append = early
            (_, key, result), (_, _, element) = steps[read], steps[append]
            text = (
                f"T1 read {fmt.name(key)} as {fmt.read_result(result)}, before it appended {fmt.value(element)} itself"
            )
            future.append(Example(text, [txn], key))
    return finding(table, "internal", len(internal), internal) + finding(table, "future-read", len(future), future)


def suspects(lists: Lists) -> Integers:
    """Returns the transactions that may be internally inconsistent. All others need no further check.

    It compares each step with the previous one on its key in the same transaction."""
    table = lists.table
    steps = table.by_key[table.outcome[table.txn[table.by_key]] == OK]
    if len(steps) < 2:
        return np.zeros(0, np.int64)
    place = lists.position.copy()  # by step; `_out_of_place` defines it
    place[lists.reads] = lists.length
    diverges = np.zeros(len(table.txn), bool)
    diverges[lists.reads] = ~lists.agrees
    before, after = steps[:-1], steps[1:]
    is_read = ~table.writes[steps]
    misplaced = _out_of_place(is_read, place[steps], _read_follows(table.txn_key[steps], is_read))
    wrong = (table.txn_key[before] == table.txn_key[after]) & (misplaced | diverges[before] | diverges[after])
    return np.unique(table.txn[after[wrong]])


def _read_follows(txn_key: Integers, is_read: Bools) -> Bools:
    """Marks each step after the first that is a read, or precedes a read of the same key in its transaction."""
    begins_group = np.concatenate([[True], txn_key[1:] != txn_key[:-1]])
    group = np.cumsum(begins_group) - 1
    last_read = np.full(int(group[-1]) + 1, NOWHERE)
    last_read[group[is_read]] = np.flatnonzero(is_read)
    follows: Bools = np.arange(1, len(txn_key)) <= last_read[group[1:]]
    return follows


def _out_of_place(is_read: Bools, place: Integers, is_read_back: Bools) -> Bools:
    """Marks each step after the first whose place in the list does not fit the previous step.

    A read's place is its length. An append's is its position, which is negative if no read contains it. A step that
    `is_read_back` must directly follow the previous one. Any other may be at any later place."""
    before, after = place[:-1], place[1:]
    follows_unread_append = ~is_read[:-1] & (before < 0)
    next_place = np.where(is_read[:-1], before, before + 1)
    is_not_next = (after != next_place) | follows_unread_append
    is_not_later = (after >= 0) & ((after < before) | follows_unread_append)
    return np.where(is_read_back, is_not_next, is_not_later)


def _lost_updates(lists: Lists) -> list[AnomalyCount]:
    """Reports pairs of transactions that first read the same version of a key and then appended to it."""
    reads = np.flatnonzero(lists.agrees & lists.is_first_access & lists.is_followed_by_write)
    by_version = reads[np.lexsort((lists.length[reads], lists.key[reads]))]
    first, second = by_version[:-1], by_version[1:]
    same = (lists.key[first] == lists.key[second]) & (lists.length[first] == lists.length[second])

    def describe(one: int, other: int) -> Example:
        text = f"T1 and T2 both read {_key(lists, one)} as {fmt.read_result(lists.shown(one))}, and both appended to it"
        return Example(text, [lists.txn[one], lists.txn[other]], _raw_key(lists, one))

    return finding(lists.table, "lost-update", int(same.sum()), map(describe, first[same], second[same]))


def _raw_key(lists: Lists, read: int) -> object:
    return lists.table.keys[lists.key[read]]


def _key(lists: Lists, read: int) -> str:
    return fmt.name(_raw_key(lists, read))
