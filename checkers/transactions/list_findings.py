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
The main arrays of `Lists` are:

    longest[key]     the key's longest read, which gives the order of its elements
    agrees[read]     whether the read is a prefix of the longest read
    common[read]     the length of the prefix that the two share
    position[step]   where an append's element is in the list, or a negative number if no read shows it
    clean[key]       whether all reads agree and have no duplicates
    trusted[key]     the length up to which they do

An *element* is an index into `element_read`, `element_position` and `element_writer` (its append step, negative if
there is none). These cover each key's longest read, and the reads that disagree with it.

Several functions sort an array and then compare neighbours, which are `array[:-1]` and `array[1:]`.
"""

from __future__ import annotations

from functools import partial
from itertools import chain

import numpy as np

from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.findings import AnomalyCount, Example, finding, future_read, internal_of_lists
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.transaction_table import FAIL, INFO, NOWHERE, Bools, Integers, Table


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


def _raw_key(lists: Lists, read: int) -> object:
    return lists.table.keys[lists.key[read]]


def _key_text(lists: Lists, read: int) -> str:
    return fmt.name(_raw_key(lists, read))


def _unexpected_elements(lists: Lists, kind: str, elements: Integers, problem: str) -> list[AnomalyCount]:
    """Reports elements that should not be in their lists, given their indexes in `lists.element_read`."""

    def describe(element: int) -> Example:
        read, position = int(lists.element_read[element]), int(lists.element_position[element])
        result = lists.shown(read)
        text = (
            f"T1 read {_key_text(lists, read)} as {fmt.read_around(result, position)}, "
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
    """The longest read is often a final one, so this takes the first read that already shows its order."""
    rivals = np.flatnonzero((lists.key == lists.key[read]) & lists.agrees & (lists.length > lists.common[read]))
    rival = int(rivals[0] if len(rivals) else lists.longest[lists.key[read]])
    txns = list(dict.fromkeys([lists.txn[read], lists.txn[rival]]))  # one transaction may have made both reads
    first, second = (fmt.read_around(lists.shown(each), int(lists.common[read])) for each in (read, rival))
    key = _key_text(lists, read)
    text = f"T1 read {key} as {first}, and T{len(txns)} as {second}: neither is a prefix of the other"
    return Example(text, txns, _raw_key(lists, read))


def _reordered_appends(lists: Lists) -> list[tuple[int, int]]:
    """Returns the pairs of appends that a transaction made to one key in a row, but that a read contradicts.

    The read shows the second append, and either lacks the first or shows it later."""
    table = lists.table
    is_committed_append = table.writes & lists.happened[table.txn]
    appends = table.by_key[is_committed_append[table.by_key]]  # sorted by transaction and key
    first, second = appends[:-1], appends[1:]
    are_consecutive = table.txn_key[first] == table.txn_key[second]
    second_was_read = (lists.position[second] >= 0) & lists.clean[table.key[first]]
    first_is_misplaced = (lists.position[first] < 0) | (lists.position[first] > lists.position[second])
    wrong = are_consecutive & second_was_read & first_is_misplaced
    return list(zip(first[wrong].tolist(), second[wrong].tolist(), strict=True))


def _describe_reordering(lists: Lists, first: int, second: int) -> Example:
    table, read = lists.table, lists.reader_of(second)
    txns = list(dict.fromkeys([table.txn[first], lists.txn[read]]))
    earlier, later = fmt.value(table.value_of(first)), fmt.value(table.value_of(second))
    text = (
        f"T1 appended {earlier} and then {later} to {_key_text(lists, read)}, but T{len(txns)} read "
        f"{fmt.read_around(lists.shown(read), int(lists.position[second]))}, "
        f"in which {earlier} does not precede {later}"
    )
    return Example(text, txns, _raw_key(lists, read))


def _aborted(lists: Lists) -> list[AnomalyCount]:
    """Reports every read that contains an element of a failed transaction."""
    failed_elements = np.flatnonzero(_is_failed_append(lists.table, lists.element_writer))
    longest_or_divergent = lists.element_read[failed_elements]
    # If the longest read is [a b c] and b failed, so did an element of each read that shares more than [a] with it.
    first_failed_by_key = _first_position_in_longest(lists, failed_elements)
    long_enough_prefixes = np.flatnonzero(lists.common > first_failed_by_key[lists.key])
    reads = np.union1d(longest_or_divergent, long_enough_prefixes)
    return finding(lists.table, "G1a", len(reads), map(partial(_describe_aborted, lists), reads))


def _is_failed_append(table: Table, writers: Integers) -> Bools:
    is_failed: Bools = (writers >= 0) & (table.outcome_of(writers) == FAIL)
    return is_failed


def _first_position_in_longest(lists: Lists, elements: Integers) -> Integers:
    """Returns, by key, where the first of these elements is in the longest read, or a position beyond any list."""
    reads = lists.element_read[elements]
    keys = lists.key[reads]
    in_longest = reads == lists.longest[keys]
    positions = np.full(len(lists.table.keys), len(lists.elements))
    np.minimum.at(positions, keys[in_longest], lists.element_position[elements[in_longest]])
    return positions


def _describe_aborted(lists: Lists, read: int) -> Example:
    table, result = lists.table, lists.shown(read)
    elements = lists.elements[lists.start[read] : lists.start[read] + len(result)]
    writers = lists.writers.find(np.full(len(result), lists.key[read]), elements)
    position = np.flatnonzero(_is_failed_append(table, writers))[0]
    text = (
        f"T1 read {_key_text(lists, read)} as {fmt.read_result(result)}; {fmt.value(result[position])} in it "
        "was appended by T2, which was aborted"
    )
    return Example(text, [lists.txn[read], table.txn[writers[position]]], _raw_key(lists, read))


def _intermediate(lists: Lists) -> list[AnomalyCount]:
    """Reports every read whose last element is not the last that another transaction appended to the key."""
    table = lists.table
    with_writer = np.flatnonzero(lists.last_writer >= 0)
    writer = lists.last_writer[with_writer]
    foreign = (table.txn[writer] != lists.txn[with_writer]) & (table.outcome_of(writer) != FAIL)
    reads = with_writer[foreign & ~table.final[writer]]

    def describe(read: int) -> Example:
        step = lists.last_writer[read]
        text = (
            f"T1 read {_key_text(lists, read)} as {fmt.read_result(lists.shown(read))}, up to the "
            f"{fmt.value(table.value_of(step))} that T2 appended before it appended more"
        )
        return Example(text, [lists.txn[read], table.txn[step]], _raw_key(lists, read))

    return finding(table, "G1b", len(reads), map(describe, reads))


def _dirty_updates(lists: Lists) -> list[AnomalyCount]:
    """Reports each failed append that is followed by a committed one."""
    table = lists.table
    position = lists.position[table.write_steps]
    has_trusted_position = (position >= 0) & (position < lists.trusted[table.key[table.write_steps]])
    appends = table.write_steps[has_trusted_position & (table.outcome_of(table.write_steps) != INFO)]
    in_list_order = appends[np.lexsort((lists.position[appends], table.key[appends]))]
    before, after = in_list_order[:-1], in_list_order[1:]
    failed = table.outcome[table.txn] == FAIL
    dirty = (table.key[before] == table.key[after]) & failed[before] & ~failed[after]

    def describe(aborted: int, committed: int) -> Example:
        first = table.value_of(aborted)
        _, key, second = table.steps[committed]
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
            text = f"T1 read {fmt.name(key)} as {shown}, but by its earlier reads and appends it was {expected}"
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

    It compares the lengths that a transaction's consecutive steps on one key found. In "read [a], append b, read
    [a c b]" they found 1, 2 and 3 elements. That is suspect, because the list grew between the first two steps."""
    table = lists.table
    steps = table.ok_steps_by_key()  # sorted by transaction and key
    if len(steps) < 2:
        return np.zeros(0, np.int64)
    previous, current = steps[:-1], steps[1:]
    length_found = lists.position.copy()  # by step, and negative for an append that no read shows
    length_found[lists.reads] = lists.length
    length_left = np.where(table.writes, length_found + 1, length_found)
    was_read = length_found >= 0

    # Up to the transaction's last read of the key, each step must find the list as the previous one left it.
    is_adjacent = was_read[previous] & (length_found[current] == length_left[previous])
    # After that read, others may append in between. An append that was read must only follow the previous step.
    is_later = was_read[previous] & (length_found[current] >= length_found[previous])
    lengths_fit = np.where(_is_at_or_before_read(table, steps)[1:], is_adjacent, is_later | ~was_read[current])

    # Lengths prove nothing about a read that disagrees with the longest one.
    agrees = np.ones(len(table.txn), bool)
    agrees[lists.reads] = lists.agrees
    is_consistent = lengths_fit & agrees[previous] & agrees[current]
    is_same_txn_and_key = table.txn_key[previous] == table.txn_key[current]
    return np.unique(table.txn[current[is_same_txn_and_key & ~is_consistent]])


def _is_at_or_before_read(table: Table, steps: Integers) -> Bools:
    """Marks each step that is a read, or precedes a read in its group. `steps` are grouped by transaction and key."""
    txn_key = table.txn_key[steps]
    group = np.concatenate([[0], np.cumsum(txn_key[1:] != txn_key[:-1])])
    is_read = ~table.writes[steps]
    last_read_of_group = np.full(int(group[-1]) + 1, NOWHERE)
    last_read_of_group[group[is_read]] = steps[is_read]  # the last assignment wins
    is_marked: Bools = steps <= last_read_of_group[group]
    return is_marked


def _lost_updates(lists: Lists) -> list[AnomalyCount]:
    """Reports pairs of transactions that first read the same version of a key and then appended to it."""
    reads = np.flatnonzero(lists.agrees & lists.is_first_access & lists.is_followed_by_write)
    by_version = reads[np.lexsort((lists.length[reads], lists.key[reads]))]
    first, second = by_version[:-1], by_version[1:]
    same = (lists.key[first] == lists.key[second]) & (lists.length[first] == lists.length[second])

    def describe(one: int, other: int) -> Example:
        result = fmt.read_result(lists.shown(one))
        text = f"T1 and T2 both read {_key_text(lists, one)} as {result}, and both appended to it"
        return Example(text, [lists.txn[one], lists.txn[other]], _raw_key(lists, one))

    return finding(lists.table, "lost-update", int(same.sum()), map(describe, first[same], second[same]))
