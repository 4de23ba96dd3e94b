"""Guesses whether an unused field, `name`, is a part of the key, as `shard` or `table` would be.

The evidence comes from *crossings*: operations whose previous update would be another one if the field split the keys.

    write x=1 shard=a
    write x=2 shard=b
    read  x   shard=a     a result of 1 is a vote for the split, and a result of 2 is a vote against it

`key_options` first rules the split out if it can, and otherwise rates it by the votes. `columns` has lists with one
entry, or *row*, per operation. Of these, `informative` marks the reads with results, and `texts(name)` is the field.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, pairwise, repeat
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.choices import SAMPLE_SIZE
from raftstorm.checkers.formats.failure_marks import group_sizes, names_operation
from raftstorm.checkers.formats.field_map import normal_name
from raftstorm.checkers.formats.map_hints import as_times
from raftstorm.checkers.formats.outcome_columns import OutcomeColumns
from raftstorm.checkers.history import Option
from raftstorm.checkers.readings import MIN_EVIDENCE

_PLACES: Final = frozenset(
    ("node", "host", "hostname", "server", "replica", "endpoint", "addr", "zone", "region", "dc")
)


class _Crossing(NamedTuple):
    row: int
    value_if_shared: Any
    """What was last written to the row's key: 2 in the example."""
    value_if_split: Any
    """What was last written to the key with the row's value in the field, or None: 1 in the example."""


def key_options(columns: OutcomeColumns, name: str) -> list[Option]:
    """Returns the option that adds the field to the key, or no option if the data rules that out."""
    if not _splits_keys(columns, name):
        return []
    rows = _sample_in_time_order(columns)
    crossings = list(_crossings(columns, name, rows))
    votes_for, votes_against = _count_votes(columns, name, crossings)
    is_short = columns.has_few_results if columns.is_register else len(columns.kinds) <= MIN_EVIDENCE

    # A clear majority rules the split out. Fewer votes suffice against a number that only rises, such as an epoch.
    min_votes_against = 2 if not is_short and _only_rises(columns, name, rows) else MIN_EVIDENCE
    if votes_against >= min_votes_against and votes_against > 2 * votes_for:
        return []

    # A long file that states its outcomes is presumed to state its whole key too.
    is_key_presumed_whole = columns.states_outcomes and not is_short
    if is_key_presumed_whole and _is_one_shared_object(columns, name, rows):
        return []

    # A pass without the split stands if the key is presumed whole, or if many operations have put that to the test.
    tests = votes_against if columns.is_register else _count_observers(columns, crossings)
    pass_stands = is_key_presumed_whole or tests >= MIN_EVIDENCE

    # An overwhelming majority makes the split the likeliest option.
    min_votes_for = 2 if is_key_presumed_whole else 1
    is_likeliest = votes_for >= min_votes_for and votes_for > 4 * votes_against

    entries = tuple(f"key={part}" for part in (*columns.mapping.key_fields, name))
    meaning = "it is part of the key" if columns.mapping.key_fields else "it is the key"
    return [Option(entries, meaning, lenient=pass_stands, likeliest=is_likeliest)]


def _splits_keys(columns: OutcomeColumns, name: str) -> bool:
    """Returns True if a field divides some key's operations in a way that could name separate objects."""
    texts = set(columns.texts(name))
    if columns.invocations and all(each is None for each in compress(columns.table.values(name), columns.invocations)):
        return False  # a client knows the key when it invokes an operation
    if len(set(zip(columns.keys, columns.texts(name), strict=True))) == len(set(columns.keys)):
        return False
    is_unique, is_flag = len(texts) == len(columns.keys), texts <= {"", "true", "false"}
    return not (is_unique or is_flag or _describes_kind(columns, name))


def _describes_kind(columns: OutcomeColumns, name: str) -> bool:
    """Returns True if a field follows from the operation. In a short file, its values must also name operations."""
    groups = group_sizes(columns, name, repeat(True))
    return len(groups) == len(columns.counts) and (all(map(names_operation, groups)) or not columns.has_few_results)


def _sample_in_time_order(columns: OutcomeColumns) -> list[int]:
    """Returns the first rows, sorted by their start times if they have any."""
    if starts := as_times(columns.role("start")[:SAMPLE_SIZE]):
        return sorted(range(len(starts)), key=starts.__getitem__)
    return list(range(min(len(columns.kinds), SAMPLE_SIZE)))


def _crossings(columns: OutcomeColumns, name: str, rows: Iterable[int]) -> Iterator[_Crossing]:
    texts = columns.texts(name)
    last_text: dict[Any, str] = {}  # by key, the field's value on the latest update
    last_written: dict[tuple[Any, str], Any] = {}  # by key and the field's value
    for row in rows:
        key, text = columns.keys[row], texts[row]
        is_crossing = key in last_text and last_text[key] != text
        value_if_split = last_written.get((key, text))
        if columns.is_update[row]:
            last_text[key] = text
            last_written[key, text] = columns.arguments[row]
        if is_crossing:
            yield _Crossing(row, last_written[key, last_text[key]], value_if_split)


def _count_votes(columns: OutcomeColumns, name: str, crossings: Iterable[_Crossing]) -> tuple[int, int]:
    """Returns the votes for the split, and those against it. Only reads of registers and sets can vote."""
    votes_for = votes_against = 0
    if columns.is_register:
        for row, value_if_shared, value_if_split in crossings:
            if columns.informative[row] and value_if_shared != value_if_split:
                if columns.results[row] == value_if_split:
                    votes_for += 1
                elif columns.results[row] == value_if_shared:
                    votes_against += 1
    elif "add" in columns.counts:
        texts = columns.texts(name)
        additions = set(zip(columns.keys, texts, columns.arguments, strict=True))
        for row, element, _ in crossings:
            was_only_added_elsewhere = (columns.keys[row], texts[row], element) not in additions
            if was_only_added_elsewhere and _is_listed(element, columns.results[row]):
                votes_against += 1
    return votes_for, votes_against


def _is_listed(element: Any, result: Any) -> bool:
    """Returns True if a read's list contains an element. `Columns` provides a list as its text."""
    return isinstance(result, str) and repr(element) in result[1:-1].split(", ")


def _only_rises(columns: OutcomeColumns, name: str, rows: Sequence[int]) -> bool:
    numbers = as_times([columns.texts(name)[row] for row in rows])  # empty unless all are numbers or times
    return bool(numbers) and numbers == sorted(numbers)


def _count_observers(columns: OutcomeColumns, crossings: Sequence[_Crossing]) -> int:
    """Counts the crossings that are reads with results. In a file without reads, as of a lock, all of them count."""
    if all(columns.is_update):
        return len(crossings)
    return sum(1 for crossing in crossings if columns.informative[crossing.row])


def _is_one_shared_object(columns: OutcomeColumns, name: str, order: Sequence[int]) -> bool:
    """Returns True if operations with different values in a field share a lock, a source of ids or a rising number.

    Separate objects would often collide, for example by generating the same id. Splitting a shared one can hide
    any anomaly, so a valid verdict after the split would be no evidence for it."""
    rows = [row for row in order if columns.succeeded[row]]
    results = [columns.results[row] for row in rows if columns.informative[row]]
    if columns.counts.keys() == {"generate"}:
        total, collisions = len(results), len(results) - len(set(results))
    elif columns.counts.keys() == {"inc", "read"} and {*map(type, results)} == {int}:
        total, collisions = len(results), sum(1 for earlier, later in pairwise(results) if later < earlier)
    elif "acquire" in columns.counts and _is_place_of_client(
        columns, name
    ):  # clients with a lock each may take turns too
        total, collisions = _count_lock_collisions(columns, name, rows)
    else:
        return False
    # Separate objects that are used in turn collide once each, so the field must change more often than that.
    texts = columns.texts(name)
    changes = sum(1 for earlier, later in pairwise(rows) if texts[earlier] != texts[later])
    return total >= MIN_EVIDENCE * max(1, collisions) and changes >= 2 * collisions


def _is_place_of_client(columns: OutcomeColumns, name: str) -> bool:
    """Returns True if a field is named after a place, such as a host, and each client has one value in it."""
    is_place = not _PLACES.isdisjoint(normal_name(name).split("_")) and "lock" not in normal_name(name)
    clients = columns.role("process")
    return is_place and len(set(zip(clients, columns.texts(name), strict=True))) == len(set(clients))


def _count_lock_collisions(columns: OutcomeColumns, name: str, rows: Iterable[int]) -> tuple[int, int]:
    """Counts all acquisitions, and those of a lock that was held under another value of the field."""
    texts = columns.texts(name)
    holders_by_key: defaultdict[Any, set[str]] = defaultdict(set)
    acquisitions = collisions = 0
    for row in rows:
        holders = holders_by_key[columns.keys[row]]
        holders.discard(texts[row])
        if columns.kinds[row] == "acquire":
            acquisitions += 1
            if holders:
                collisions += 1
            holders.add(texts[row])
    return acquisitions, collisions
