"""Readers for history files. `read` is the entry point.

    - file_decoding.py, detect.py: decompress and decode a file, and recognize its format
- edn.py, json_objects.py: parse EDN and JSON; edn_records.py transcodes large EDN files to JSON
- raftstorm.py, jepsen_*.py, elle_edn.py, porcupine_kv.py: formats with one record per event
- operation_rows.py, csv_rows.py, porcupine_json.py: formats with one record per operation
- normalize.py: the steps that all formats share, ending in history_builder.py
- export.py: writes a history for Knossos and Elle

To add a format, write a reader that passes `Record`s to `build_history`, and register it in READERS and detect.py.

For any input, a reader either returns a History or raises HistoryError with a line number, in time and memory
proportional to the input. tests/checkers/formats/fuzzing.py tests this.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from typing import Final, Unpack

from raftstorm.checkers.errors import BadOption, suggest
from raftstorm.checkers.formats.csv_rows import read_csv
from raftstorm.checkers.formats.detect import detect_format
from raftstorm.checkers.formats.elle_edn import read_elle_edn
from raftstorm.checkers.formats.file_decoding import strip_ci_prefixes, to_utf8
from raftstorm.checkers.formats.jepsen_edn import read_jepsen_edn
from raftstorm.checkers.formats.jepsen_json import read_jepsen_json
from raftstorm.checkers.formats.jepsen_log import read_jepsen_log
from raftstorm.checkers.formats.normalize import ReadOptions
from raftstorm.checkers.formats.operation_rows import read_json_rows
from raftstorm.checkers.formats.porcupine_json import read_etcd_report, read_porcupine_json
from raftstorm.checkers.formats.porcupine_kv import read_porcupine_kv
from raftstorm.checkers.formats.raftstorm import read_raftstorm
from raftstorm.checkers.history import LARGE_BYTES, History, paused_gc
from raftstorm.checkers.timestamp_order import apply_order

AUTO: Final = "auto"
JEPSEN_EDN: Final = "jepsen-edn"
ELLE_EDN: Final = "elle-edn"
ROW_READERS: Final[Mapping[str, Callable[..., History]]] = {
    "csv": read_csv,
    "json-rows": read_json_rows,
    "porcupine-json": read_porcupine_json,
    "etcd-report": read_etcd_report,
}
READERS: Final[Mapping[str, Callable[..., History]]] = {
    "raftstorm": read_raftstorm,
    JEPSEN_EDN: read_jepsen_edn,
    "jepsen-json": read_jepsen_json,
    "jepsen-log": read_jepsen_log,
    "porcupine-kv": read_porcupine_kv,
    ELLE_EDN: read_elle_edn,
    **ROW_READERS,
}


class UnknownFormat(ValueError):
    """No format has the given name."""


def read(
    data: bytes, format: str = AUTO, *, order: str | None = None, **options: Unpack[ReadOptions]
) -> tuple[History, str]:
    """Parses a history and returns it with the name of its format. Raises UnknownFormat, BadOption and HistoryError.

    `order` ("lines" or "time") selects the event order to use if line order and timestamps conflict. By default, both
    are checked.
    """
    data = strip_ci_prefixes(to_utf8(data))
    name = detect_format(data) if format == AUTO else format
    if format == AUTO and name == ELLE_EDN and not options.get("elle_conventions", True):
        name = JEPSEN_EDN
    if name not in READERS:
        raise UnknownFormat(f"There is no format named {name!r}: {suggest(name, (AUTO, *READERS))}")
    if name in ROW_READERS and order == "lines":
        raise BadOption(f"--order lines does not apply to {name}, where start and end times give the order.")
    with paused_gc() if len(data) >= LARGE_BYTES else nullcontext():
        return apply_order(READERS[name](data, **options), order), name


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
