"""Parses a sequence of JSON objects with their line numbers: JSON lines, one array, or concatenated objects."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import msgspec

from raftstorm.checkers.formats.edn import MAX_DEPTH
from raftstorm.checkers.formats.file_decoding import MAX_EVENT_BYTES, decode_utf8, event_too_large, reject_large
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.history import HistoryError

_ARRAY: Final = re.compile(rb'\s*\[\s*\{\s*"')
_SEPARATOR: Final = re.compile(r"[\s,]*")
_FIELD_NAME: Final = re.compile(r'"[^"\n]{0,100}"')
_decode: Final = msgspec.json.Decoder().decode
_find_end: Final = json.JSONDecoder().raw_decode
"""msgspec cannot stop after one value, so the standard library finds where each ends."""


def is_json_lines(data: bytes) -> bool:
    return re.match(rb"(?:\xef\xbb\xbf)?\s*\{[ \t]*[^\s]", data) is not None


def decode_json(data: bytes) -> Table:
    reject_large(data)
    return Table.of(parse_objects(data))


def parse_objects(data: bytes) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yields each object with the line on which it starts. Raises HistoryError."""
    parsed = 0
    for line, text in _elements(data) if _ARRAY.match(data) else enumerate(io.BytesIO(data), 1):
        if text.isspace():
            continue
        try:
            value = _decode(text) if len(text) <= MAX_EVENT_BYTES and not text.startswith(b"[") else None
        except (ValueError, RecursionError):
            value = None
        if not isinstance(value, dict):
            yield from islice(_parse_any_layout(decode_utf8(data)), parsed, None)
            return
        if len(text) > 2 * MAX_DEPTH and text.count(b"[") + text.count(b"{") > MAX_DEPTH:
            reject_deep(line, value)
        parsed += 1
        yield line, value


def _elements(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the line and the text of each element of an array. If it is malformed, yields its opening bracket."""
    try:
        elements = msgspec.json.decode(data, type=list[msgspec.Raw])
    except (ValueError, RecursionError):
        elements = [msgspec.Raw(b"[")]
    line, start, end = 1, 0, 0
    for text in map(bytes, elements):
        previous, start = start, data.find(text[:1], end)
        line, end = line + data.count(b"\n", previous, start), start + len(text)
        yield line, text


def _parse_any_layout(text: str) -> Iterator[tuple[int, dict[str, Any]]]:
    at = _skip(text, 0)
    in_array = text.startswith("[", at)
    at = _skip(text, at + in_array)
    line = 1 + text.count("\n", 0, at)
    first_field = _FIELD_NAME.search(text)
    while at < len(text) and not (in_array and text[at] == "]"):
        _reject_long(text, at, line, first_field[0] if first_field else '"')
        value, end = _parse_object(text, at, line)
        yield line, value
        following = _skip(text, end)
        line += text.count("\n", at, following)
        at = following
    if in_array and at == len(text):
        raise HistoryError(line, "expected ] before the end of the input")
    if in_array and _skip(text, at + 1) < len(text):
        raise HistoryError(line, "unexpected text after the end of the array")


def _skip(text: str, at: int) -> int:
    match = _SEPARATOR.match(text, at)
    assert match is not None
    return match.end()


def _parse_object(text: str, at: int, line: int) -> tuple[dict[str, Any], int]:
    try:
        _, end = _find_end(text, at)
        value = _decode(text[at:end])  # rejects NaN, infinities and lone surrogates
    except json.JSONDecodeError as error:
        raise HistoryError(text.count("\n", 0, error.pos) + 1, f"not JSON: {error.msg}") from None
    except RecursionError:
        raise too_deep(line) from None
    except ValueError as error:
        raise HistoryError(line, f"not JSON: {error}") from None
    if not isinstance(value, dict):
        raise HistoryError(line, f"{short_repr(value)} is not an event")
    if text.count("[", at, end) + text.count("{", at, end) > MAX_DEPTH:
        reject_deep(line, value)
    return value, end


def too_deep(line: int) -> HistoryError:
    return HistoryError(line, f"brackets are nested more than {MAX_DEPTH} deep")


def reject_deep(line: int, value: list[Any] | dict[str, Any], depth: int = 0) -> None:
    """Raises HistoryError if a value is nested deeply enough to overflow the stack of later steps."""
    if depth == MAX_DEPTH:
        raise too_deep(line)
    for item in value.values() if isinstance(value, dict) else value:
        if isinstance(item, list | dict):
            reject_deep(line, item, depth + 1)


def _reject_long(text: str, at: int, line: int, field: str) -> None:
    """Rejects an oversized JSON object before parsing it, by checking that the next record's fields appear within the
    size limit.
    """
    if len(text) - at > 2 * MAX_EVENT_BYTES:
        own = max(at, text.find(field, at, at + MAX_EVENT_BYTES))
        if text.find(field, own + 1, at + 2 * MAX_EVENT_BYTES) < 0:
            raise event_too_large(line)
