"""Recognizes the format of a history file from its first records."""

from __future__ import annotations

import re
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.csv_rows import find_columns, find_header
from raftstorm.checkers.formats.edn import read_elements
from raftstorm.checkers.formats.field_map import FieldMap, normal_name
from raftstorm.checkers.formats.file_decoding import decode_utf8, reject_large, reject_long_lines
from raftstorm.checkers.formats.history_builder import NO_OPERATIONS
from raftstorm.checkers.formats.jepsen_log import is_jepsen_log
from raftstorm.checkers.formats.json_objects import is_json_lines, parse_objects
from raftstorm.checkers.formats.micro_operations import ELLE_STEPS, TRANSACTION, is_transaction
from raftstorm.checkers.formats.porcupine_json import is_etcd_request
from raftstorm.checkers.formats.raftstorm import REQUIRED
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.readings import WAY_OUT

_JSON: Final = re.compile(rb'(?:\xef\xbb\xbf)?\s*+(?:\[\s*+)?\{\s*+"')
_EDN: Final = re.compile(r"(?:[\s,]++|;[^\n]*+)*+[\[({#]")
_JEPSEN_LOGGER: Final = re.compile(r"(?:INFO|WARN|ERROR)\b.{0,200}\bjepsen\.[a-z]")
NATIVE_ONLY: Final = frozenset(("key", "node", "log_index", "min_index", "session", "fault", "evidence"))
SAMPLE_SIZE: Final = 20


def detect_format(data: bytes, given: FieldMap) -> str:
    """Returns the name of the format. Raises HistoryError if none matches."""
    if _JSON.match(data):
        return _json_format(data, given)
    reject_long_edn(data)
    text = decode_utf8(data)
    error = None
    if _EDN.match(text):
        try:
            return _edn_format(text)
        except HistoryError as edn_error:  # logs and spreadsheets can start with a bracket or # too
            error = edn_error
    if find_header(text, given) is not None:
        return "csv"
    if is_jepsen_log(text):
        return "jepsen-log"
    if _JEPSEN_LOGGER.search(text, 0, 1 << 16):
        why = "this is a Jepsen log without operations: pass the history.edn or history.txt next to it"
        raise HistoryError(1, why)
    if error is None and find_columns(text) is not None:
        return "csv"
    first = text.strip().split("\n")[0][:30].rstrip()
    line = 1 + text[: text.index(first)].count("\n")
    raise error or HistoryError(line, f"no known format starts with {first!r}: {WAY_OUT}")


def reject_long_edn(data: bytes) -> None:
    """Rejects an oversized event before parsing it. A long line of many events repeats the first one's first key."""
    first_key = re.search(rb"\{\s*(:[^\s,]+)", data[:1000])
    reject_long_lines(data, first_key[1] if first_key else b"{")


def _json_format(data: bytes, given: FieldMap) -> str:
    if not is_json_lines(data):  # an array is parsed whole
        reject_large(data)
    _, first = next(parse_objects(data))
    roles = given.completed(first).fields
    if "logger_name" in first:
        return "jepsen-log"
    type_, process = (first.get(roles.get(role, role)) for role in ("type", "process"))
    if "start" in roles and type_ not in ("invoke", ":invoke") and process != NEMESIS:
        argument = FieldMap().completed(first).fields.get("input")
        if argument is None or roles.get("f", roles.get("type")) in first:
            return "json-rows"
        return "etcd-report" if is_etcd_request(first[argument]) else "porcupine-json"
    if not first.keys() >= {*REQUIRED}:
        return "jepsen-json"
    sample = []
    with suppress(HistoryError):  # the reader reports a bad line, or drops a truncated last one
        for _, each in islice(parse_objects(data), SAMPLE_SIZE):
            sample.append(each)
    native = is_json_lines(data) or any(each.keys() & NATIVE_ONLY for each in sample)
    return "raftstorm" if native and not any(map(_is_foreign, sample)) else "jepsen-json"


def _is_foreign(event: dict[str, Any]) -> bool:
    """Returns True for an event with the fields of history.jsonl that another program must have written."""
    f = str(event.get("f"))
    return f != f.lower() and f.lower() in ("read", "write", "get", "put", "set", "cas")


def _edn_format(text: str) -> str:
    for line, element in read_elements(text):
        if not isinstance(element, dict):
            raise HistoryError(line, f"{short_repr(element)} is not an event: expected a map")
        event = {normal_name(str(name)): value for name, value in element.items()}
        if event.get("process") != NEMESIS:
            return _edn_dialect(event)
    raise HistoryError(1, NO_OPERATIONS)


def _edn_dialect(event: dict[Any, Any]) -> str:
    f, value = event.get("f"), event.get("value")
    if f in ("get", "put", "append", "delete") and "key" in event:
        return "porcupine-kv"
    if is_transaction(value, ELLE_STEPS) or (f in (TRANSACTION, None) and value in ([], ())):
        return "elle-edn"
    return "jepsen-edn"
