"""Parses a sequence of JSON objects with their line numbers: one array, or one object after another."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from raftstorm.checkers.formats.edn import MAX_DEPTH
from raftstorm.checkers.formats.file_decoding import MAX_EVENT_BYTES, decode_utf8, event_too_large, reject_large
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.history import HistoryError

_ARRAY: Final = re.compile(rb"\s*+\[")
_BETWEEN_OBJECTS: Final = re.compile(rb"\}(?:[ \t\r]*+\n\s*+|,[ \t\r]*+\n++)(?=\{)")
"""The end of an object, if the next one begins a line. No string has a line break, and a nested object is indented."""
_UNINDENTED: Final = re.compile(rb'\s*+\{\r?\n"')
_BETWEEN_UNINDENTED_OBJECTS: Final = re.compile(rb"\}[ \t\r]*+\n\s*+(?=\{)")
"""Without indentation, only the missing comma tells the next object from the next element of a list."""
_BLANK: Final = b" \t\r\n"
_ERROR_POSITION: Final = re.compile(r" \(byte (\d+)\)$")
_decode_values: Final = msgspec.json.Decoder().decode_lines
"""It takes any white space between values and within them."""
_decode_elements: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode


def is_json_lines(data: bytes) -> bool:
    return re.match(rb"(?:\xef\xbb\xbf)?\s*+\{[ \t]*+[^\s]", data) is not None


def decode_json(data: bytes) -> Table:
    reject_large(data)
    return Table.of(parse_objects(data))


def parse_objects(data: bytes) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yields each object with the line on which it starts. Raises HistoryError."""
    data = data.removeprefix(codecs.BOM_UTF8)
    line = 1
    previous_start = 0
    for start, text in _elements(data) if _ARRAY.match(data) else _top_level_objects(data):
        line += data.count(b"\n", previous_start, start)
        previous_start = start
        if len(text) > MAX_EVENT_BYTES:
            raise event_too_large(line)
        try:
            values = _decode_values(text)
        except (ValueError, RecursionError) as error:
            raise _describe_error(error, data, text, line) from None
        for value in values:
            if not isinstance(value, dict):
                raise HistoryError(line, f"{short_repr(value)} is not an event")
            if len(text) > 2 * MAX_DEPTH and text.count(b"[") + text.count(b"{") > MAX_DEPTH:
                reject_deep(line, value)
            yield line, value


def _top_level_objects(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the offset and the text of each object. It reads no further than it is asked to."""
    first = re.search(rb"\S", data)
    start = first.start() if first else 0
    between = _BETWEEN_UNINDENTED_OBJECTS if _UNINDENTED.match(data) else _BETWEEN_OBJECTS
    for separator in between.finditer(data):
        yield start, data[start : separator.start() + 1]
        start = separator.end()
    yield start, data[start:].rstrip(_BLANK + b",")


def _elements(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the offset and the text of each element of an array."""
    array = _without_trailing_comma(data)
    try:
        elements = _decode_elements(array)
    except (ValueError, RecursionError) as error:
        raise _describe_error(error, data, array, 1) from None
    end = data.index(b"[") + 1
    for text in map(bytes, elements):
        start = data.index(text[:1], end)
        end = start + len(text)
        yield start, text


def _without_trailing_comma(array: bytes) -> bytes:
    """A program that prints an array element by element often leaves a comma after the last."""
    comma = array.rfind(b",")
    return array[:comma] + b"]" if comma >= 0 and array[comma + 1 :].strip(_BLANK) == b"]" else array


def _describe_error(error: Exception, data: bytes, text: bytes, first_line: int) -> HistoryError:
    """Converts the parser's error about `text`, which is a part of `data`."""
    if isinstance(error, RecursionError):
        return too_deep(first_line)
    decode_utf8(data)  # raises if that is the cause
    position = _ERROR_POSITION.search(str(error))
    offset = int(position[1]) if position else len(text.rstrip(_BLANK))
    reason = _ERROR_POSITION.sub("", str(error)).removeprefix("JSON is malformed: ")
    return HistoryError(first_line + text.count(b"\n", 0, offset), f"not JSON: {reason[:1].lower()}{reason[1:]}")


def too_deep(line: int) -> HistoryError:
    return HistoryError(line, f"brackets are nested more than {MAX_DEPTH} deep")


def reject_deep(line: int, value: list[Any] | dict[str, Any], depth: int = 0) -> None:
    """Raises HistoryError if a value is nested deeply enough to overflow the stack of later steps."""
    if depth == MAX_DEPTH:
        raise too_deep(line)
    for item in value.values() if isinstance(value, dict) else value:
        if isinstance(item, list | dict):
            reject_deep(line, item, depth + 1)
