"""Readers for history files. `read` is the entry point, and readers.py and interpretation.py run these steps:

1. Decode: file_decoding.py, layouts.py and detect.py, then edn.py, json_objects.py, csv_rows.py, jepsen_log.py or
   porcupine_json.py. The result is a table of fields (table.py).
2. Map: field_map.py and map_inference.py give fields and values their meanings, and choices.py and unused_fields.py
   find what the data leaves open. table_history.py applies the mapping, through translation.py, records.py and
   operation_rows.py. map_hints.py suggests a mapping for an unreadable file.
3. Validate: history_builder.py.

raftstorm.py is a shortcut for files that need no mapping. export.py writes a history for Knossos and Elle.

For any input, a reader either returns a History or raises HistoryError with a line number, in time and memory
proportional to the input. tests/checkers/formats/fuzzing.py tests this.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext, suppress
from typing import Final, Unpack

from raftstorm.checkers.errors import HistoryError, suggest
from raftstorm.checkers.formats.detect import detect_format
from raftstorm.checkers.formats.field_map import FieldMap
from raftstorm.checkers.formats.file_decoding import all_to_utf8, strip_ci_prefixes, to_utf8
from raftstorm.checkers.formats.history_builder import ReadOptions
from raftstorm.checkers.formats.interpretation import CONVERTED
from raftstorm.checkers.formats.layouts import Converter, converted, merged, unwrapped, without_comments
from raftstorm.checkers.formats.readers import (
    READERS,
    decode_table,
    read_elle_edn,
    read_jepsen_edn,
    read_jepsen_json,
    read_jepsen_log,
    read_porcupine_kv,
    read_raftstorm,
    read_table,
)
from raftstorm.checkers.history import LARGE_BYTES, History, paused_gc

AUTO: Final = "auto"


class UnknownFormat(ValueError):
    """No format has the given name."""


def read(
    data: bytes | Mapping[str, bytes], format: str | Converter = AUTO, **options: Unpack[ReadOptions]
) -> tuple[History, str]:
    """Parses a history and returns it with the name of its format. Raises UnknownFormat, BadOption and HistoryError.

    `data` is a file, or one file per client by name. `format` may be a function that yields a file's operations."""
    if isinstance(format, str) and format not in (AUTO, *READERS):
        raise UnknownFormat(f"There is no format named {format!r}: {suggest(format, (AUTO, *READERS))}")
    files = {"": data} if isinstance(data, bytes) else data
    # The error is raised after the handler has ended, which frees what was read.
    with suppress(MemoryError), paused_gc() if sum(map(len, files.values())) >= LARGE_BYTES else nullcontext():
        if len(files) == 1 and isinstance(format, str):
            return _read_file(next(iter(files.values())), format, options)
        return _read_files(all_to_utf8(files), format, options)
    raise HistoryError(1, "the history does not fit into the memory that this process may use")


def _read_files(files: Mapping[str, bytes], format: str | Converter, options: ReadOptions) -> tuple[History, str]:
    given, tables, name = FieldMap.parse(options.get("map")), {}, CONVERTED
    for file, content in files.items():
        if not isinstance(format, str):
            tables[file] = converted(content, format)
        elif content.strip():  # a client may have had no turn
            content, _ = unwrapped(without_comments(strip_ci_prefixes(content)))
            name = detect_format(content, given) if format == AUTO else format
            tables[file] = decode_table(name, content, given, options.get("verbatim", False))
    table, remark = merged(tables, given)
    if remark and not given.completed(table.columns).has_rows:
        options["order"] = options.get("order") or "time"
    return read_table(name, table, **options).with_remark(remark), name


def _read_file(data: bytes, format: str, options: ReadOptions) -> tuple[History, str]:
    data = strip_ci_prefixes(to_utf8(data))
    try:
        return _read_text(data, format, options)
    except HistoryError:  # looking for comments in every file would slow down those that have none
        if len(uncommented := without_comments(data)) == len(data):
            raise
    return _read_text(uncommented, format, options)


def _read_text(data: bytes, format: str, options: ReadOptions) -> tuple[History, str]:
    data, remark = unwrapped(data)
    name = detect_format(data, FieldMap.parse(options.get("map"))) if format == AUTO else format
    if format == AUTO and name == "elle-edn" and not options.get("elle_conventions", True):
        name = "jepsen-edn"
    return READERS[name](data, **options).with_remark(remark), name


__all__ = [
    "READERS",
    "UnknownFormat",
    "read",
    "read_elle_edn",
    "read_jepsen_edn",
    "read_jepsen_json",
    "read_jepsen_log",
    "read_porcupine_kv",
    "read_raftstorm",
]
