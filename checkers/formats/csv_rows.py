"""Decodes CSV as programs and spreadsheets save it.

The delimiter is a comma, semicolon, tab or bar. Title rows above the header, blank rows and repeated headers are
skipped. Without a header, the columns are named 1, 2 and so on. Cells stay text until their column has a role.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Hashable, Iterator
from itertools import compress, islice
from operator import itemgetter
from types import NoneType
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import UNSET

from raftstorm.checkers.formats.field_map import FieldMap, role_of
from raftstorm.checkers.formats.file_decoding import MAX_EVENT_BYTES, decode_utf8, event_too_large, reject_long_lines
from raftstorm.checkers.formats.json_objects import reject_deep, too_deep
from raftstorm.checkers.formats.records import RETURNING
from raftstorm.checkers.formats.table import MAX_FIELDS, Table
from raftstorm.checkers.formats.timestamps import are_digits
from raftstorm.checkers.formats.translation import translate_column
from raftstorm.checkers.history import HistoryError

MAX_TITLE_LINES: Final = 20
CHUNK_ROWS: Final = 1 << 10
DELIMITERS: Final = ",;\t|"
_LITERALS: Final = {"nil": None, "null": None, "none": None, "true": True, "false": False}
_NUMBER: Final = re.compile(r"[\s\"]*[0-9][0-9.,:TZEe+ -]*[\s\"]*")
_VALUE_ROLES: Final = ("value", "input", "output", "expected", "new", "actual")


class Layout(NamedTuple):
    skipped: int
    """The number of lines above the first row."""
    delimiter: str
    has_header: bool = True


def find_header(text: str, given: FieldMap) -> Layout | None:
    """Finds a row with at least three names that are recognized or mapped."""
    for at, line in enumerate(text[: 1 << 16].split("\n")[:MAX_TITLE_LINES]):
        for delimiter in (each for each in DELIMITERS if line.count(each) >= 2):
            names = [name.strip('" \r') for name in line.split(delimiter)]
            known = {role_of(name) or name for name in names if role_of(name) or name in given.fields.values()}
            if len(known) >= 3 and not any(map(_NUMBER.fullmatch, names)):
                return Layout(at, delimiter)
    return None


def find_columns(text: str) -> Layout | None:
    """Recognizes CSV without a known header by its delimiters. A first row without numbers is a header."""
    lines = [line for line in text[: 1 << 16].split("\n")[:MAX_TITLE_LINES] if line.strip()]
    delimiter = max(DELIMITERS, key=lambda each: min((line.count(each) for line in lines[:2]), default=0))
    if not lines or any(line.count(delimiter) < 2 for line in lines[:2]):
        return None
    return Layout(0, delimiter, not any(map(_NUMBER.fullmatch, lines[0].split(delimiter))))


def decode_csv(data: bytes, given: FieldMap) -> Table:
    reject_long_lines(data)
    text = decode_utf8(data)
    if (layout := find_header(text, given) or find_columns(text)) is None:
        raise HistoryError(1, "expected a header row such as process,f,key,value,start,end")
    limit = csv.field_size_limit(MAX_EVENT_BYTES)
    try:
        table = _table(_rows(data, layout), layout.has_header)
    finally:
        csv.field_size_limit(limit)
    if layout.delimiter == ";":
        _convert_decimal_commas(table, given.completed(table.columns))
    return table


def _rows(data: bytes, layout: Layout) -> Iterator[tuple[int, list[str]]]:
    file = io.TextIOWrapper(io.BytesIO(data), "utf-8", newline="\n")  # a StringIO takes four bytes for each character
    lines = islice(file, layout.skipped, None)
    reader = csv.reader(lines, delimiter=layout.delimiter, skipinitialspace=True, strict=True)
    try:
        for cells in filter(None, reader):
            if len(row := "".join(cells)) > MAX_EVENT_BYTES:
                raise event_too_large(layout.skipped + reader.line_num)
            if row.strip():
                yield layout.skipped + reader.line_num, cells
    except csv.Error as error:
        raise HistoryError(layout.skipped + reader.line_num, f"not CSV: {error}") from None


def _table(rows: Iterator[tuple[int, list[str]]], has_header: bool) -> Table:
    line, first = next(rows, (1, []))
    if len(first) > MAX_FIELDS:
        raise HistoryError(line, f"the file has more than {MAX_FIELDS} columns")
    names = [(name.strip() or f"Unnamed: {at}") if has_header else str(at + 1) for at, name in enumerate(first)]
    if len({*names}) < len(names):
        raise HistoryError(line, "two columns have the same name")
    lines, kept = ([], []) if has_header else ([line], [first])
    columns: dict[str, list[Any]] = {name: [] for name in names}
    for line, cells in rows:
        if len(cells) != len(first):
            if "".join(cells[len(first) :] + first[len(cells) :]).strip():
                raise HistoryError(line, f"the row has {len(cells)} cells, but the first row has {len(first)}")
            cells = (cells + [""] * len(first))[: len(first)]
        if (cells != first or not has_header) and not cells[0].startswith(("# ", "// ")):
            lines.append(line)
            kept.append(cells)
        if len(kept) == CHUNK_ROWS:
            _move_to_columns(kept, columns)
    _move_to_columns(kept, columns)
    return Table(lines, columns, untyped=True)


def _move_to_columns(rows: list[list[str]], columns: dict[str, list[Any]]) -> None:
    """Empties `rows` into the columns. Equal cells share one string, which saves most of the memory."""
    for at, column in enumerate(columns.values()):
        cells = [*map(itemgetter(at), rows)]
        distinct = {*cells}
        if len(distinct) == len(cells) and all(map(str.strip, cells)):
            column += cells
            continue
        shared = {cell: cell if cell.strip() else UNSET for cell in distinct}
        column += map(shared.__getitem__, cells)
    rows.clear()


def _convert_decimal_commas(table: Table, mapping: FieldMap) -> None:
    """Rejects times such as 1.200 if reading the dot as a thousands separator would change the event order."""
    names = [name for role in ("time", "start", "end") if (name := mapping.fields.get(role, "")) in table.columns]
    times = [(time, line) for name in names for time, line in zip(table.values(name), table.lines, strict=True) if time]
    if all(re.fullmatch(r"[0-9]{1,3}|[1-9][0-9]{0,2}\.[0-9]{3}", time) for time, _ in times):
        largest = max((int(time) for time, _ in times if "." not in time), default=0)
        for time, line in times:
            if "." in time and float(time) <= largest:
                raise HistoryError(
                    line, f"{time} may contain a thousands separator: use the same number of decimals for all times"
                )
    for name in names:
        table.columns[name] = [time.replace(",", ".") if time else UNSET for time in table.values(name)]


def parse_cells(table: Table, mapping: FieldMap, *, strings: bool | None) -> None:
    """Gives the cells of mapped columns their types, in place. A value is JSON if possible, and otherwise text.

    With `strings`, numbers are text too if all operations are the kv model's: appending 1 and 2 gives "12".
    """
    operations = translate_column(table, mapping, "f")
    values = {name for role, name in mapping.fields.items() if role in _VALUE_ROLES}
    if strings is None:
        strings = "append" in operations or not _reads_unwritten_zero(table, values, operations)
    strings = strings and {*operations} <= {"get", "put", "append", "delete"}
    parsed: dict[Any, Any] = {UNSET: UNSET}
    for name in values:
        for cell, line in dict(zip(table.columns[name], table.lines, strict=True)).items():
            if cell not in parsed:
                value = _parse_cell(line, cell.strip())
                is_text = strings and not isinstance(value, (bool, list, NoneType)) and not cell.startswith('"')
                parsed[cell] = cell if is_text else value
    _keep_labels_apart(parsed, table, values, [f not in RETURNING for f in operations])
    for role, name in mapping.fields.items():
        column = table.columns[name]
        if name in values:
            values.discard(name)
            table.columns[name] = [*map(parsed.__getitem__, column)]
        elif role == "error":
            cells = zip(table.lines, table.values(name), strict=True)
            table.columns[name] = [cell and _parse_cell(line, cell.strip()) for line, cell in cells]
        elif role in ("time", "start", "end") and are_digits(column):
            table.columns[name] = [*map(int, column)]
        elif role not in (*_VALUE_ROLES, "f"):  # other times stay text, because a float would lose digits
            cleaned = {cell: _clean(cell) for cell in {*column}}
            table.columns[name] = [*map(cleaned.__getitem__, column)]


def _reads_unwritten_zero(table: Table, names: set[str], operations: list[str]) -> bool:
    """Returns True if the values are numbers, among which 0 stands for no value."""
    cells = {cell for name in names for cell in table.columns[name]} - {UNSET}
    if "0" not in cells or not all(map(str.isdecimal, cells)):
        return False
    puts = [f == "put" for f in operations]
    return any(
        cells and "0" not in cells for cells in ({*compress(table.columns[name], puts)} - {UNSET} for name in names)
    )


def _clean(cell: Any) -> Any:
    if not isinstance(cell, str):
        return cell
    return None if _LITERALS.get(cell.strip().lower(), cell) is None else cell.strip()


def _keep_labels_apart(parsed: dict[Any, Any], table: Table, names: set[str], updates: list[bool]) -> None:
    """Keeps cells such as 4.1 and 4.10 as text if both were written. Raises HistoryError if one was only read."""
    if not any(type(value) is float for value in parsed.values()):
        return
    forms: dict[Hashable, dict[str, str]] = {}
    for cell, value in parsed.items():
        if type(value) in (int, float):  # data frames write 1 as 1.0 in a column with gaps
            forms.setdefault(value, {})[re.sub(r"\.0$", "", cell.strip())] = cell
    written = {cell for name in names for cell in compress(table.columns[name], updates)}
    for cells in (each.values() for each in forms.values() if len(each) > 1):
        for cell in cells:
            if cell not in written:
                line = min(
                    table.lines[table.columns[name].index(cell)] for name in names if cell in table.columns[name]
                )
                why = f"{' and '.join(cells)[:60]} may be one number or different labels"
                raise HistoryError(line, f"{why}: spell them alike, or start labels with a letter")
            parsed[cell] = cell.strip()


def _parse_cell(line: int, cell: str) -> Any:
    value = _LITERALS.get(cell.lower(), cell)
    try:
        value = msgspec.json.decode(cell)
    except RecursionError:
        raise too_deep(line) from None
    except ValueError:
        return value
    if isinstance(value, (list, dict)):
        reject_deep(line, [value])
    return value
