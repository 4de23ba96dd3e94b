"""Extracts keys from values: the [key value] pairs of `jepsen.independent`, and {:key k, :value v} maps.

A pair may be tagged, be marked by export.py, or look like any other vector. In the last case the operations decide. An
ambiguous file is rejected, because overlooking keys would merge objects and produce false anomalies.

- An operation without an argument, such as a read, is invoked with [key nil] if there are keys, and with nil if not.
- Failing that, compare-and-sets decide: [7 [1 2]] has a key if 7 is the key of a write, while [[1 2] [3 4]] has none
  if [1 2] was written.
- If all operations are writes, keys cannot change the verdict.

A completion has the key of its invocation. A failed operation may have any form, since it had no effect.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.formats.edn import KeyAndValue
from raftstorm.checkers.formats.micro_operations import is_transaction
from raftstorm.checkers.formats.records import Record
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import HistoryError

WITHOUT_ARGUMENT: Final = frozenset(
    ("read", "final-read", "get", "dequeue", "drain", "pop", "acquire", "release", "generate")
)
KEYED_HINT: Final = "pass --keyed or --no-keys to specify whether values are [key value]"


def extract_keys(records: Sequence[Record], keyed: bool | None = None) -> Sequence[Record]:
    """Separates keys from values. If `keyed` is None it is inferred. Raises HistoryError if that is ambiguous, or if
    only some values are pairs.
    """
    if keyed is False:
        return records
    if keyed is None and {type(record.value) for record in records} <= {int, float, str, type(None)}:
        return records
    if _keys_in_maps(records, keyed):
        return [*map(_split_map, records)]
    if keyed and (own := next((record for record in records if record.key is not None), None)):
        raise HistoryError(own.line, "the event already has a 'key' field: omit --keyed")
    if keyed is None:
        if any(map(_is_marked_pair, records)):
            return [*_split_pairs(records, only_marked=True)]
        if not are_keyed(records):
            return records
    return [*_split_pairs(records)]


def _keys_in_maps(records: Sequence[Record], keyed: bool | None) -> bool:
    """Returns True if every argument, including those of reads, has the form {:key k, :value v}."""
    read = bool(keyed)
    for record in records:
        if record.type == "invoke" and record.process != NEMESIS:
            if record.key is not None or not _is_keyed_map(record.value):
                return False
            read = read or record.f in WITHOUT_ARGUMENT
    return read


def _is_keyed_map(value: Any) -> bool:
    return isinstance(value, dict) and "key" in value and value.keys() <= {"key", "value"}


def _split_map(record: Record) -> Record:
    if record.process == NEMESIS or not _is_keyed_map(record.value):
        return record
    return msgspec.structs.replace(record, key=record.value["key"], value=record.value.get("value"))


def are_keyed(records: Sequence[Record]) -> bool:
    """Infers whether the values are [key value] pairs. Raises HistoryError if the history is ambiguous."""
    invoked = [record for record in records if record.type == "invoke" and record.process != NEMESIS]
    if not any(_is_pair(record.value) for record in invoked):
        return False
    if any(record.pair_key is False or record.key is not None for record in invoked):
        return False
    if any(map(implies_keys, invoked)):
        return True
    if any(record.value is None for record in invoked):
        return False
    failed = _failed(records)
    return _infer_from_cas([record for record in invoked if id(record) not in failed])


def _infer_from_cas(effective: Sequence[Record]) -> bool:
    """Infers from the compare-and-sets whether values are [key value] pairs.

    Raises HistoryError if they are inconclusive.
    """
    changes = [record for record in effective if record.f not in WITHOUT_ARGUMENT]
    if not all(_is_pair(record.value) for record in changes or effective):
        return False
    swaps = [record for record in changes if record.f == "cas"]
    if not all(may_hold_key(record.value) for record in swaps):
        return False
    writes = [record for record in changes if record.f != "cas"]
    begins = {repr(record.value[0]) for record in swaps}
    are_keys = begins <= {repr(record.value[0]) for record in writes}
    are_values = begins <= {repr(record.value) for record in writes} | {repr(record.value[1]) for record in swaps}
    if len(changes) < len(effective) or (swaps and are_keys == are_values):
        raise HistoryError(effective[0].line, f"{short_repr(effective[0].value)} is ambiguous: {KEYED_HINT}")
    return bool(swaps) and are_keys


def may_hold_key(swap: Any) -> bool:
    """Returns True if a compare-and-set's value could be [key [old new]]."""
    return _is_pair(swap) and _has_two_items(swap[1])


def implies_keys(record: Record | Event) -> bool:
    """Returns True for an invocation that makes sense only with keys."""
    value = record.value
    if not _is_pair(value):
        return False
    return (record.f in WITHOUT_ARGUMENT and _is_nil(value[1])) or is_transaction(value[1])


def _is_nil(value: Any) -> bool:
    """Returns True for nil, or a list of nils such as an empty [version value]."""
    return value is None or (isinstance(value, list) and bool(value) and all(each is None for each in value))


def _failed(records: Sequence[Record]) -> set[int]:
    """Returns the ids of the invocations that failed."""
    found: set[int] = set()
    invocation: dict[str, Record] = {}
    for record in records:
        process = repr(record.process)
        if record.type == "invoke":
            invocation[process] = record
        elif record.type == "fail" and process in invocation:
            found.add(id(invocation[process]))
    return found


def _split_pairs(records: Sequence[Record], *, only_marked: bool = False) -> Iterator[Record]:
    """Splits each [key value] pair into a key and a value.

    With `only_marked`, only values tagged as tuples are split.
    """
    keys: dict[int | str, Any] = {}
    unpaired: dict[int | str, Record] = {}
    for record in records:
        if record.process == NEMESIS:
            yield record
            continue
        process = record.process if type(record.process) is int else repr(record.process)
        paired = _is_marked_pair(record) if only_marked else _is_pair(record.value)
        if record.type == "invoke":
            keys.pop(process, None)
            if paired:
                keys[process] = record.value[0]
            elif not only_marked:
                unpaired[process] = record
        elif process in unpaired and (invocation := unpaired.pop(process)) and record.type != "fail":
            raise _no_pair(invocation)
        yield _split_pair(record, keys, process, paired, only_marked=only_marked)
    for record in unpaired.values():
        raise _no_pair(record)


def _split_pair(
    record: Record, keys: dict[int | str, Any], process: int | str, paired: bool, *, only_marked: bool
) -> Record:
    """Splits one record's value into key and value, taking the key from the invocation if necessary."""
    if process not in keys and not (paired and record.type == "ok"):
        return record
    if paired and (record.type == "ok" or record.value[0] == keys[process]):
        return msgspec.structs.replace(record, key=record.value[0], value=record.value[1])
    if record.type == "ok" and record.value is not None:
        if only_marked:
            return record
        raise _no_pair(record)
    return msgspec.structs.replace(record, key=keys[process], value=None)


def _no_pair(record: Record) -> HistoryError:
    return HistoryError(
        record.line, f"{short_repr(record.value)} is not a [key value] pair like the others: {KEYED_HINT}"
    )


def _is_marked_pair(record: Record) -> bool:
    if isinstance(record.value, KeyAndValue):
        return True
    marker = record.pair_key
    return marker is not None and marker is not False and _is_pair(record.value) and bool(record.value[0] == marker)


def _is_pair(value: Any) -> bool:
    """Returns True if the value can be a [key value] pair. A leading nil is an unknown version, not a key."""
    return _has_two_items(value) and value[0] is not None


def _has_two_items(value: Any) -> bool:
    return isinstance(value, list) and len(value) == 2
