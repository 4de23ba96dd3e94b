"""Reads a history file whose format is known.

JSON lines with only standard fields take a fast path (raftstorm.py), as does a large EDN file once it is transcoded to
such lines. Any other file is decoded into a `Table`, whose fields interpretation.py then gives their meanings.

`given` has the user's --map entries. The option `verbatim` is set for a custom model, which interprets the operations.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Unpack

from raftstorm.checkers.formats.csv_rows import decode_csv
from raftstorm.checkers.formats.detect import reject_long_edn
from raftstorm.checkers.formats.edn import read_elements
from raftstorm.checkers.formats.edn_records import transcode_large
from raftstorm.checkers.formats.field_map import FieldMap
from raftstorm.checkers.formats.file_decoding import decode_utf8, reject_large
from raftstorm.checkers.formats.history_builder import ReadOptions
from raftstorm.checkers.formats.interpretation import CONVERTED, ROW_FORMATS, Source, interpret, with_nil_as_missing_key
from raftstorm.checkers.formats.jepsen_log import log_events
from raftstorm.checkers.formats.json_objects import decode_json
from raftstorm.checkers.formats.layouts import without_markers
from raftstorm.checkers.formats.porcupine_json import decode_porcupine, etcd_operations
from raftstorm.checkers.formats.raftstorm import decode_standard_lines, without_cut_line
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.history import History
from raftstorm.checkers.operations.timestamp_order import apply_order

EDN_FORMATS: Final = ("jepsen-edn", "porcupine-kv", "elle-edn")
FORMATS: Final = ("raftstorm", *EDN_FORMATS, "jepsen-json", "jepsen-log", *ROW_FORMATS)
_EXPLICIT_NIL: Final = re.compile(rb":nil[\s,\]}]")
"""The keyword that export.py writes for a read of a missing key."""


def read_format(format: str, data: bytes, **options: Unpack[ReadOptions]) -> History:
    """Reads a history. Raises BadOption, and HistoryError with a suggestion for --map if one may help."""
    given = FieldMap.parse(options.get("map"))
    verbatim = options.get("verbatim", False)
    given.exact_operations = verbatim or format == "raftstorm"
    if format == "raftstorm":
        return _read_own_format(data, given, options)
    if format in EDN_FORMATS:
        if options.get("ignore_nil_reads") is None and _EXPLICIT_NIL.search(data):
            options["ignore_nil_reads"] = False
        reject_long_edn(data)
        json_lines = transcode_large(data)
        if json_lines is not None:
            return _read_json_lines(format, json_lines, given, options)
    history = read_table(format, decode_table(format, data, given, verbatim), **options)
    if format == "csv" and data[-1:].isalnum():  # many programs end a complete file like that too
        return history.annotated(open_line=data.count(b"\n") + 1)
    return history


def _read_own_format(data: bytes, given: FieldMap, options: ReadOptions) -> History:
    options = with_nil_as_missing_key(options)  # this format defines null
    json_lines, cut = without_cut_line(data)
    history = _read_json_lines("raftstorm", json_lines, given, options)
    if all(names == [role] for role, names in history.mapping.items()):
        history = history.annotated(mapping={})  # every field has its standard name, so there is no mapping to show
    return history.annotated(cut=cut)


def _read_json_lines(format: str, json_lines: bytes, given: FieldMap, options: ReadOptions) -> History:
    if format != "elle-edn":
        history = decode_standard_lines(json_lines, given, **options)  # the fast path, or None if it does not apply
        if history is not None:
            return apply_order(history, options.get("order"))
    return read_table(format, decode_json(json_lines), **options)


def decode_table(format: str, data: bytes, given: FieldMap, verbatim: bool) -> Table:
    reject_large(data)
    match format:
        case "csv":
            return decode_csv(data, given)
        case "jepsen-log":
            return Table.of(log_events(data))
        case "porcupine-json":
            return decode_porcupine(data, given, verbatim=verbatim)
        case "etcd-report":
            return Table.of(etcd_operations(data))
    return Table.of(read_elements(decode_utf8(data))) if format in EDN_FORMATS else decode_json(data)


def read_table(format: str, table: Table, **options: Unpack[ReadOptions]) -> History:
    given = FieldMap.parse(options.get("map"))
    options["verbatim"] = options.get("verbatim", False) or format == "etcd-report"
    given.exact_operations = options["verbatim"] or format == "raftstorm"
    if format == CONVERTED:
        return interpret(Source(format, table, given, with_nil_as_missing_key(options)))
    table, remark = without_markers(table, given)
    return interpret(Source(format, table, given, options)).with_remark(remark)


READERS: Final[Mapping[str, Callable[..., History]]] = {name: partial(read_format, name) for name in FORMATS}
read_raftstorm = READERS["raftstorm"]
read_jepsen_edn = READERS["jepsen-edn"]
read_porcupine_kv = READERS["porcupine-kv"]
read_elle_edn = READERS["elle-edn"]
read_jepsen_json = READERS["jepsen-json"]
read_jepsen_log = READERS["jepsen-log"]
