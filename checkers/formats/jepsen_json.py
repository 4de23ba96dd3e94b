"""Reads events as JSON objects with the fields of jepsen-edn. Keywords are strings, with or without their colon."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Unpack

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.elle_edn import elle_history
from raftstorm.checkers.formats.file_decoding import reject_large
from raftstorm.checkers.formats.json_objects import parse_objects
from raftstorm.checkers.formats.micro_operations import ELLE_STEPS, is_transaction
from raftstorm.checkers.formats.normalize import ReadOptions, build_history
from raftstorm.checkers.formats.records import Record, to_record
from raftstorm.checkers.history import History


def read_jepsen_json(data: bytes, **options: Unpack[ReadOptions]) -> History:
    return history_from_json(json_records(data), **options)


def json_records(data: bytes) -> list[Record]:
    reject_large(data)
    records = [to_record(line, event, ("type",)) for line, event in parse_objects(data)]
    for record in records:
        if type(record.process) is not int or type(record.index) is float or not _is_plain(record):
            _clean(record)
    return records


def history_from_json(records: Sequence[Record], **options: Unpack[ReadOptions]) -> History:
    first = next((record for record in records if record.process != NEMESIS), None)
    completions_only = first is not None and first.type != "invoke" and is_transaction(first.value, ELLE_STEPS)
    if completions_only and options.get("elle_conventions", True):
        return elle_history(records, **options)
    return build_history(records, **options)


def _is_plain(record: Record) -> bool:
    return record.type in ("invoke", "ok", "fail", "info") and ":" not in f"{record.f}"


def _clean(record: Record) -> None:
    """Strips the colons of keywords, lowercases the type, and restores integers that a data frame wrote as 3.0."""
    if isinstance(record.type, str):
        record.type = record.type.lower()
    for name in ("process", "type", "f", "index"):
        value = getattr(record, name)
        if isinstance(value, float) and value.is_integer():
            setattr(record, name, int(value))
        elif isinstance(value, str):
            setattr(record, name, value.removeprefix(":"))
