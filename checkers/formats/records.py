"""Records: events as they appear in a file, before validation."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.history import HistoryError

FIELDS: Final = ("process", "type", "f", "value", "key", "error", "index", "time", "read", "independent/key")
"""The names that Record's fields have in a file, in the same order."""
_FIELD_SET: Final = frozenset(FIELDS)
SYNONYMS: Final = {"process": ("client", "client_id", "thread"), "f": ("op", "operation"), "time": ("timestamp", "ts")}
RESPONSE_FIELDS: Final = ("result", "output", "response")
SUCCESS_FIELDS: Final = ("ok", "ok?", "success", "success?", "succeeded", "swapped", "applied")
"""Flags that, when false, mean that a completed operation had no effect."""
NATIVE_FIELDS: Final = {"node": str, "log_index": int, "min_index": int, "session": str, "fault": str}
INTERPRETED: Final = frozenset((*RESPONSE_FIELDS, *SUCCESS_FIELDS, "input", "final?", "independent/key"))
"""The fields that affect the verdict but are not fields of Event."""
_RECOGNIZED: Final = INTERPRETED | {*NATIVE_FIELDS, "actual", "final", "evidence", "exception", "cas"}


class Record(msgspec.Struct, gc=False):
    """One event as parsed from a file, before validation. Its values may still have EDN types."""

    line: int
    process: Any
    type: Any
    f: Any
    value: Any = None
    key: Any = None
    error: Any = None
    index: Any = None
    time: Any = None
    read: Any = None
    pair_key: Any = None
    """The key of a [key value] pair as export.py marks it, or False if the value only looks like such a pair."""
    extra: dict[Any, Any] | None = None
    """All other fields."""


def to_record(line: int, element: Any, required: Sequence[str]) -> Record:
    """Converts an EDN map or JSON object. Raises HistoryError if it lacks a `required` field."""
    if not isinstance(element, dict):
        raise HistoryError(line, f"{short_repr(element)} is not a map")
    record = Record(line, *map(element.get, FIELDS))
    if not _FIELD_SET.issuperset(element):
        record.extra = extra = {name: value for name, value in element.items() if name not in _FIELD_SET}
        for name, synonyms in SYNONYMS.items():
            if name not in element and (synonym := next(filter(extra.__contains__, synonyms), None)):
                element[name] = extra.pop(synonym)
                setattr(record, name, element[name])
        if record.value is None and record.type in ("invoke", ":invoke"):
            record.value = extra.pop("input", None)
    for name in required:
        if name not in element:
            raise HistoryError(line, f"the event has no {name!r} field")
    return record


def sort_by_index(records: Sequence[Record]) -> Sequence[Record]:
    """Sorts the records by their index field, provided that every record has a distinct index."""
    indexes = [record.index for record in records]
    if {*map(type, indexes)} != {int} or indexes == sorted(indexes) or len(set(indexes)) != len(indexes):
        return records
    return sorted(records, key=lambda record: record.index)


def unused_fields(names: Collection[Any]) -> str:
    """Lists the extra fields that no reader interprets."""
    return ", ".join(sorted(short_repr(name) for name in names if name not in _RECOGNIZED)[:10])


def unused_fields_remark(names: Collection[Any]) -> str:
    unused = unused_fields(names)
    return f"These fields were not used: {unused}." if unused else ""


def short_repr(value: Any) -> str:
    """Returns a repr short enough for an error message."""
    text = repr(value)
    return text if len(text) <= 60 else f"{text[:60]}..."
