"""Undoes the ways in which recorders arrange their operations: comments, wrappers, several files, nested objects and
zero values. A layout that none of this covers is read by the user's own function.
"""

from __future__ import annotations

import inspect
import io
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import compress, islice
from typing import Any, Final, TextIO, TypeAlias

import msgspec
from msgspec import UNSET

from raftstorm.checkers.errors import BadOption, HistoryError
from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.field_map import FieldMap, likely_meaning, role_of, spelling, spellings
from raftstorm.checkers.formats.json_objects import reject_deep
from raftstorm.checkers.formats.records import RETURNING
from raftstorm.checkers.formats.table import MAX_FIELDS, Table, short_repr
from raftstorm.checkers.formats.translation import translate_column
from raftstorm.checkers.formatting.exception_text import describe_exception
from raftstorm.checkers.readings import WAY_OUT

Converter: TypeAlias = Callable[[TextIO], Iterable[Mapping[str, Any]]]
"""A user's function that yields the operations of an open file."""
MAX_NESTING: Final = 3
_PIECE_BYTES: Final = 1 << 20
_COMMENT: Final = re.compile(rb"^[ \t]*(?://|#+(?=\s|$)|#(?=[a-zA-Z!][^,;\t|{\[(\n]*$)).*", re.MULTILINE)
_FIRST_RECORD: Final = re.compile(rb"\[\s*\{[^}]{0,2000}")
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def without_comments(data: bytes) -> bytes:
    """Empties the lines that start with # or //. EDN's tags and sets are kept."""
    if b"#" not in data and b"//" not in data:
        return data
    pieces, start = [], 0
    while start < len(data):  # `sub` keeps an object for each match until it ends
        end = data.find(b"\n", start + _PIECE_BYTES) + 1 or len(data)
        pieces.append(_COMMENT.sub(b"", data[start:end]))
        start = end
    return b"".join(pieces)


def unwrapped(data: bytes) -> tuple[bytes, str]:
    """Returns the list of operations inside an object such as {"seed": 1, "ops": [...]}, and a remark.

    Line numbers stay the same. Any other file is returned as it is."""
    try:
        members = _members(data)
        lists = dict(_lists(members, MAX_NESTING))
    except (ValueError, RecursionError):
        return _without_heading(data)
    names = {
        name: re.findall(rb'"([^"]+)"\s*:', first[0])
        for name, raw in lists.items()
        if (first := _FIRST_RECORD.match(raw))
    }
    roles = {name: {role_of(each.decode(errors="replace")) for each in found} - {None} for name, found in names.items()}
    most = max(map(len, roles.values()), default=0)
    if not roles or len({*map(role_of, members)} - {None}) > max(most, 2):  # it is one operation
        return data, ""
    best = [name for name in roles if len(roles[name]) == most or roles[name] & {"f", "input"}]
    if len(best) > 1:
        raise HistoryError(1, f"both {best[0]!r} and {best[1]!r} may hold the operations; {WAY_OUT}")
    others = ", ".join(short_repr(name) for name in [*members][:10] if name != best[0].partition(".")[0])
    remark = f"The operations are in {short_repr(best[0])}"
    if others:
        remark += f"; {others} was not used"
    return b"\n" * data.count(b"\n", 0, data.find(lists[best[0]][:4096])) + lists[best[0]], f"{remark}."


def _without_heading(data: bytes) -> tuple[bytes, str]:
    """Empties the first of JSON lines if it shares no field with the next two, and so describes the run."""
    with suppress(ValueError, RecursionError):
        first, *following = map(_members, islice(io.BytesIO(data), 3))
        if following and all(map(first.keys().isdisjoint, following)) and not any(map(role_of, first)):
            return data[data.index(b"\n") :], "Line 1 is not an operation, and was not used."
    return data, ""


def _lists(members: Mapping[str, msgspec.Raw], depth: int) -> Iterator[tuple[str, bytes]]:
    for name, raw in members.items():
        if memoryview(raw)[0] == ord("["):
            yield name, bytes(raw)
        elif memoryview(raw)[0] == ord("{") and depth > 1:
            yield from ((f"{name}.{inner}", each) for inner, each in _lists(_members(raw), depth - 1))


class _CountedLines(io.TextIOWrapper):
    line = 0

    def __next__(self) -> str:  # type: ignore[override]
        text = super().__next__()
        self.line += 1
        return text


def converted(data: bytes, function: Converter) -> Table:
    """Collects what a user's function yields. An operation has the number of the last line that was read, if any."""
    file = _CountedLines(io.BytesIO(data), encoding="utf-8")

    def operations() -> Iterator[tuple[int, Any]]:
        try:
            yielded = function(file)
            for number, each in enumerate(yielded, 1):
                line = (inspect.isgenerator(yielded) and file.line) or number
                reject_deep(line, [operation := msgspec.json.decode(msgspec.json.encode(each))])
                yield line, operation
        except (HistoryError, MemoryError):
            raise
        except (Exception, SystemExit) as error:
            raise HistoryError(file.line or 1, f"the --format function raised {describe_exception(error)}") from error

    return Table.of(operations())


def merged(tables: Mapping[str, Table], given: FieldMap) -> tuple[Table, str]:
    """Joins the files of several clients, and returns a remark. Lines are numbered through all files."""
    if len(tables) < 2:
        return next(iter(tables.values()), Table()), ""
    names = [*dict.fromkeys(name for table in tables.values() for name in table.columns)]
    fields = given.completed(names).fields
    clients = [spellings(table, fields.get("process")) - {NEMESIS} for table in tables.values()]
    is_shared = len(set().union(*clients)) < sum(map(len, clients))
    if is_shared and max(map(len, clients)) > 1:
        raise BadOption("The files have the same clients, so they are separate histories: check one at a time.")
    if len({table.untyped for table in tables.values()}) > 1 or len(names) > MAX_FIELDS:
        raise BadOption("The files have different formats: pass only those that hold each client's operations.")
    if fields.keys().isdisjoint(("time", "start", "end")):
        raise BadOption("The clients' files cannot be merged without times: name their field with --map.")
    whole = Table(columns={name: [] for name in names if name != fields.get("index")})
    files, starts = [], []
    for file, table in tables.items():
        offset, whole.untyped = max(whole.lines, default=0), table.untyped
        starts.append(f"{offset + 1} is line 1 of {short_repr(file)}")
        whole.lines += [line + offset for line in table.lines]
        files += [NEMESIS if each == NEMESIS else file for each in table.values(fields.get("process"))]
        for name, column in whole.columns.items():
            column += table.columns.get(name, [UNSET] * len(table.lines))
    if is_shared or "process" not in fields:
        whole.columns[fields.get("process", "process")] = files
    lines = ", ".join(starts[1:6])
    if len(starts) > 6:
        lines += ", and so on"
    return whole, f"The {len(tables)} files must share one clock. Lines count through them: {lines}."


def split_objects(table: Table, given: FieldMap, *, automatic: bool, values: bool) -> list[str]:
    """Turns the members of objects into fields, in place. Returns those that may be an argument or a result.

    Objects that --map reaches into are always split. With `automatic`, so are those without a role, and with `values`
    also requests and responses, unless they are the values of a register themselves."""
    for _ in range(MAX_NESTING):
        fields, before = given.completed(table.columns).fields, [*table.columns]
        objects = [name for name in before if not table.untyped and dict in table.types(name)]
        inputs, outputs = (_objects_of(table, fields.get(role), objects) for role in ("input", "output"))
        is_document = any(isinstance(each, dict) and len(each) > 1 and each in inputs[:100] for each in outputs[:100])
        is_envelope = partial(
            _is_envelope, table, fields=fields, values=values and not is_document, has_inputs=bool(inputs)
        )
        for name in objects:
            if any(each.startswith(f"{name}.") and each not in before for each in given.names):
                table.split(name, keep=name in given.names)
            elif automatic and name not in given.names and is_envelope(name):
                table.split(name)
        if [*table.columns] == before:
            break
    return [*filter(_may_hold_values, table.columns)] if automatic and values else []


def _objects_of(table: Table, name: str | None, objects: list[str]) -> list[Any]:
    return table.values(name) if name in objects else []


def _may_hold_values(name: str) -> bool:
    first, *members = name.split(".")
    return bool(members and {role_of(first), role_of(members[-1])} & {"input", "output", "value"})


def _is_envelope(table: Table, name: str, fields: Mapping[str, str], *, values: bool, has_inputs: bool) -> bool:
    """Returns True if a field's objects only group other fields. With `values`, a request or a response may."""
    if not all(isinstance(each, dict | None) for each in table.values(name)):
        return False
    members = {member for each in table.values(name) for member in each or ()}
    if len(members) >= MAX_FIELDS // 4:
        return False
    role = next((role for role in fields if fields[role] == name), None)
    if role is None:
        return True
    if not values or role not in ("input", "output"):
        return False
    if any(role_of(f"{name}.{each}") for each in members):
        return True
    return role == "output" and not has_inputs and _has_only_scalars(table, fields)


def _has_only_scalars(table: Table, fields: Mapping[str, str]) -> bool:
    """Returns True if no argument is a collection, so that no read of a register can return an object."""
    arguments = (each for role in ("input", "value") for each in table.values(fields.get(role)))
    return dict not in map(type, arguments) and not spellings(table, fields.get("f")).isdisjoint(
        ("put", "write", "set")
    )


def without_markers(table: Table, given: FieldMap) -> tuple[Table, str]:
    """Drops the records that have neither a client nor an operation, such as notes on faults. Returns a remark."""
    mapping = given.completed(table.columns)
    keep = [each is not None for each in table.values(mapping.fields.get("f" if mapping.has_rows else "process"))]
    if all(keep) or not any(keep):
        return table, ""
    for role in ("process", "f", "key", *(("value", "input", "output") if mapping.has_rows else ())):
        keep = [
            kept or each is not None for kept, each in zip(keep, table.values(mapping.fields.get(role)), strict=True)
        ]
    for row, type_ in enumerate(table.values(mapping.fields.get("type"))):
        keep[row] = keep[row] or likely_meaning(spelling(type_)) in ("invoke", "ok", "fail")
    if all(keep):
        return table, ""
    first = table.lines[keep.index(False)]
    return table.select(keep), f"Lines without an operation were skipped: {keep.count(False):,}, from line {first}."


def name_completions(table: Table, mapping: FieldMap) -> None:
    """Gives each completion the operation and the key of its invocation, if it has none. The table is changed."""
    processes, types = table.hashable(mapping.fields.get("process")), translate_column(table, mapping, "type")
    for name in filter(None, (mapping.fields.get("f"), *mapping.key_fields)):
        if None in (column := table.values(name)):
            latest: dict[Any, Any] = {}
            for row, (process, type_) in enumerate(zip(processes, types, strict=True)):
                if type_ == "invoke":
                    latest[process] = column[row]
                elif column[row] is None and process != NEMESIS:
                    column[row] = latest.get(process)
            table.columns[name] = column


def drop_zero_values(table: Table, mapping: FieldMap) -> None:
    """Removes the "" or 0 that a typed language writes into the fields that a kind of operation does not use."""
    names = {
        role: name for role in ("output", "input", "value", "new", "expected") if (name := mapping.fields.get(role))
    }
    kinds = translate_column(table, mapping, "f")
    if len(names) > 1 or "delete" in kinds:
        for f in {*kinds} - {None}:
            mask = [each == f for each in kinds]
            columns = {role: [*compress(table.values(name), mask)] for role, name in names.items()}
            for role in _unused_roles(f, columns):
                column = table.columns[names[role]]
                table.columns[names[role]] = [None if own else each for own, each in zip(mask, column, strict=True)]


def _unused_roles(f: str, columns: dict[str, list[Any]]) -> list[str]:
    """Returns the roles in which all operations of one kind have only a zero value that means nothing."""
    is_result = f in RETURNING or f == "acquire"
    carriers = ("output", "value") if is_result else () if f == "delete" else ("input", "value", "new")
    present = [role for role in carriers if any(each is not None for each in columns.get(role, ()))]
    used = next((role for role in present if any(columns[role])), next(iter(present), None))
    unused = []
    for role, values in columns.items():
        is_zero = not any(values) and any(each is not None for each in values)
        is_response = any(each is False for each in values)
        if is_zero and role != used and not is_response and (f, role) != ("cas", "expected"):
            unused.append(role)
    return unused
