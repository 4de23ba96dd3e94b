"""Reads one operation per row from CSV, as programs and spreadsheets save it.

The delimiter is a comma, semicolon, tab or bar. Title rows above the header, blank rows and repeated headers are
skipped. A cell is parsed as JSON if possible and is otherwise a string.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, Unpack

import msgspec

from raftstorm.checkers.formats.file_decoding import decode_utf8
from raftstorm.checkers.formats.json_objects import reject_deep
from raftstorm.checkers.formats.normalize import ReadOptions
from raftstorm.checkers.formats.operation_rows import Row, history_from_rows, roles_of
from raftstorm.checkers.history import History, HistoryError

MAX_TITLE_LINES: Final = 20
STRING_FUNCTIONS: Final = ("get", "put", "append")
_LITERALS: Final = {"nil": None, "null": None, "none": None, "true": True, "false": False}
_DECIMAL_COMMA: Final = re.compile(r"[0-9]+,[0-9]+")


def find_header(text: str) -> tuple[int, str] | None:
    """Returns the number of lines above the header and the delimiter, or None if there is no header."""
    for at, line in enumerate(text[: 1 << 16].split("\n")[:MAX_TITLE_LINES]):
        for delimiter in ",;\t|":
            if len(roles_of(line.split(delimiter))) >= 3:
                return at, delimiter
    return None


def read_csv(data: bytes, **options: Unpack[ReadOptions]) -> History:
    text = decode_utf8(data)
    if (header := find_header(text)) is None:
        raise HistoryError(1, "expected a header row such as process,f,key,value,start,end")
    rows = [*_rows(text, *header, options.get("verbatim", False))]
    if rows and header[1] == ";":
        _reject_grouped_digits(rows)
    return history_from_rows(rows, **options)


def _reject_grouped_digits(rows: list[Row]) -> None:
    """Rejects timestamps such as 1.200 in semicolon-separated files if reading the dot as a thousands separator would
    change the event order.
    """
    names = [name for role, name in roles_of(rows[0][1]).items() if role in ("start", "end")]
    times = [(cells[name], line) for line, cells in rows for name in names if cells[name] is not None]
    if all(re.fullmatch(r"[0-9]{1,3}|[1-9][0-9]{0,2}\.[0-9]{3}", time) for time, _ in times):
        largest = max((int(time) for time, _ in times if "." not in time), default=0)
        for time, line in times:
            if "." in time and float(time) <= largest:
                raise HistoryError(
                    line, f"{time} may contain a thousands separator: use the same number of decimals for all times"
                )


def _rows(text: str, skipped: int, delimiter: str, verbatim: bool) -> Iterator[Row]:
    body = io.StringIO(text.split("\n", skipped)[-1])
    reader = csv.reader(body, delimiter=delimiter, skipinitialspace=True, strict=True)
    try:
        names = [name.strip() for name in next(reader)]
        if len({*filter(None, names)}) < len([*filter(None, names)]):
            raise HistoryError(skipped + 1, "two columns have the same name")
        roles = roles_of(names)
        for raw in reader:
            line, cells = skipped + reader.line_num, [cell.strip() for cell in raw]
            if not any(cells) or cells == names:
                continue
            if any(cells[len(names) :]) or any(names[len(cells) :]):
                raise HistoryError(line, f"the row has {len(cells)} cells, but the header has {len(names)}")
            present = {name: cell for name, cell in zip(names, raw, strict=False) if cell.strip()}
            yield (
                line,
                dict.fromkeys(roles[role] for role in roles if role != "actual")
                | _parse_row(line, present, roles, delimiter, verbatim),
            )
    except csv.Error as error:
        raise HistoryError(skipped + reader.line_num, f"not CSV: {error}") from None


def _parse_row(
    line: int, cells: Mapping[str, str], roles: Mapping[str, str], delimiter: str, verbatim: bool
) -> dict[str, Any]:
    row = {name: _parse_cell(line, cell.strip()) for name, cell in cells.items()}
    strings = not verbatim and cells.get(roles.get("f", ""), "").strip().lower() in STRING_FUNCTIONS
    for role, name in roles.items():
        if row.get(name) is None:
            continue
        cell = cells[name].strip()
        if role in ("start", "end"):  # kept as text, because a float would lose digits
            row[name] = cell.replace(",", ".") if delimiter == ";" and _DECIMAL_COMMA.fullmatch(cell) else cell
        elif role == "key":
            row[name] = cell
        elif strings and role in ("value", "input", "output") and not isinstance(row[name], bool | list):
            row[name] = row[name] if cell.startswith('"') else cells[name]  # appending 1 and 2 gives "12"
    return row


def _parse_cell(line: int, cell: str) -> Any:
    value = _LITERALS.get(cell.lower(), cell)
    with suppress(ValueError, RecursionError):
        value = msgspec.json.decode(cell)
    reject_deep(line, [value])
    return value
