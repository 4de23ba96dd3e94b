"""What a decoder returns: the fields of a file in columns, before any of them has a meaning."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain, compress, islice, repeat
from typing import Any, Final
from urllib.parse import quote

from msgspec import UNSET, UnsetType

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.history import HistoryError

MAX_FIELDS: Final = 256
_CHUNK_ROWS: Final = 1 << 10


@dataclass
class Table:
    lines: list[int] = field(default_factory=list)
    """The line on which each record starts."""
    columns: dict[str, list[Any]] = field(default_factory=dict)
    """Each field's values, one per record. UNSET marks a record without that field."""
    untyped: bool = False
    """True if all values are text, as in CSV."""
    _types: dict[str, tuple[list[Any], set[type]]] = field(default_factory=dict, repr=False, compare=False)
    """A cache for `types`. It relies on columns being replaced, and never changed in place."""

    @classmethod
    def of(cls, objects: Iterable[tuple[int, Any]]) -> Table:
        """Collects EDN maps or JSON objects with their line numbers. Raises HistoryError for anything else."""
        table, remaining = cls(), iter(objects)
        columns: dict[Any, list[Any]] = {}
        while chunk := [*islice(remaining, _CHUNK_ROWS)]:
            for line, each in chunk:
                if not isinstance(each, dict):
                    raise HistoryError(line, f"{short_repr(each)} is not a map")
            lines, maps = zip(*chunk, strict=True)
            names = dict.fromkeys(chain(columns, *maps))
            if len(names) > MAX_FIELDS:
                raise HistoryError(lines[0], f"the records have more than {MAX_FIELDS} different fields")
            for name in names:
                if name not in columns:
                    columns[name] = [UNSET] * len(table.lines)
                columns[name] += _sharing_strings([*map(dict.get, maps, repeat(name), repeat(UNSET))])
            table.lines += lines
        table.columns = {str(name): column for name, column in columns.items()}
        return table

    def values(self, name: str | None) -> list[Any]:
        """Returns a field's values, with None where it is absent."""
        if name not in self.columns:
            return [None] * len(self.lines)
        column = self.columns[name]
        return [None if value is UNSET else value for value in column] if UnsetType in self.types(name) else column[:]

    def types(self, name: str | None) -> set[type]:
        """Returns the types of a field's values."""
        if name not in self.columns:
            return set()
        column = self.columns[name]
        if name not in self._types or self._types[name][0] is not column:
            self._types[name] = column, {*map(type, column)}
        return self._types[name][1]

    def hashable(self, name: str | None) -> list[Any]:
        """Returns a field's values, with collections as text."""
        values = self.values(name)
        if not any(issubclass(kind, list | dict | tuple) for kind in self.types(name)):
            return values
        return [repr(each) if isinstance(each, list | dict | tuple) else each for each in values]

    def joined(self, names: Sequence[str]) -> list[Any]:
        """Returns the values of a key with several parts, such as users/7."""
        if len(names) < 2:
            return self.values(next(iter(names), None))
        rows = [*zip(*map(self.hashable, names), strict=True)]
        texts = {row: "/".join(quote("" if each is None else str(each), safe=" :") for each in row) for row in {*rows}}
        return [*map((texts | {(None,) * len(names): None}).__getitem__, rows)]

    def copy(self) -> Table:
        return Table(self.lines, dict(self.columns), self.untyped, self._types)

    def split(self, name: str, *, keep: bool = False) -> None:
        """Turns the members of a field's objects into fields of their own, such as Input.Key."""
        column = self.values(name)
        members = Table.of(zip(self.lines, (each if isinstance(each, dict) else {} for each in column), strict=True))
        self.columns |= {f"{name}.{member}": values for member, values in members.columns.items()}
        if members.columns and not keep and all(each is None or isinstance(each, dict) for each in column):
            del self.columns[name]

    def clients(self, process: str | None) -> Table:
        """Returns the table without the nemesis, whose fields never affect a verdict."""
        processes, names = self.columns.get(process or "", ()), (NEMESIS, f":{NEMESIS}")
        if self.types(process) == {int} or not any(name in processes for name in names):
            return self
        return self.select([value not in names for value in processes])

    def select(self, keep: Sequence[bool]) -> Table:
        """Returns the chosen records, without the fields that only the others have."""
        columns = {name: [*compress(column, keep)] for name, column in self.columns.items()}
        present = {name: column for name, column in columns.items() if any(each is not UNSET for each in column)}
        return Table([*compress(self.lines, keep)], columns if self.untyped else present, self.untyped)


def _sharing_strings(values: list[Any]) -> Iterable[Any]:
    """Makes equal strings one object, to save memory."""
    shared: dict[str, str] = {}
    return map(shared.setdefault, values, values) if {*map(type, values)} == {str} else values


def short_repr(value: Any) -> str:
    """Returns a repr short enough for an error message."""
    text = repr(value)
    return text if len(text) <= 60 else f"{text[:60]}..."
