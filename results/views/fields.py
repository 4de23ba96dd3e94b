"""Labelled lines for a terminal, which are shortened by priority until they fit."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from raftstorm.results.storage.untrusted_values import plain

LABEL_WIDTH: Final = 14


class Priority(IntEnum):
    """If the screen is full, the fields with the lowest priority are shortened first."""

    LOWEST = 1
    VERY_LOW = 2
    LOW = 3
    MEDIUM = 4
    HIGH = 5
    VERY_HIGH = 6
    ESSENTIAL = 7
    """Never shortened."""


class Field(NamedTuple):
    label: str
    text: str
    priority: Priority = Priority.ESSENTIAL
    minimum: str = ""
    """What stays of the text if the field is shortened."""


def listed(label: str, lines: Sequence[str]) -> list[Field]:
    return [Field("" if number else label, line) for number, line in enumerate(lines)]


def grouped(notes: Sequence[tuple[str, str]]) -> str:
    """Formats pairs of a name and a note as in "a, b; c, d (their note)"."""
    names: dict[str, list[str]] = {}
    for name, note in notes:
        names.setdefault(f" ({note})" if note else "", []).append(name)
    return plain("; ".join(", ".join(own) + note for note, own in names.items()), 2000)


def wrap(fields: Sequence[Field], columns: int) -> list[str]:
    indent = " " * LABEL_WIDTH
    lines = []
    for field in fields:
        label = field.label.ljust(LABEL_WIDTH)
        lines += textwrap.wrap(
            field.text, columns, initial_indent=label, subsequent_indent=indent, break_on_hyphens=False
        )
    return lines


def fit(sections: Sequence[Sequence[Field]], max_lines: int, columns: int) -> list[str]:
    """Formats each section, and shortens fields until all fit into `max_lines` or only essential ones are left."""
    shortened: list[Field] = []

    def lines_of(section: Sequence[Field]) -> list[str]:
        return wrap([Field(each.label, each.minimum) if each in shortened else each for each in section], columns)

    def is_too_long() -> bool:
        return sum(len(lines_of(section)) for section in sections) > max_lines

    bottom_up = [field for section in sections for field in section if field.priority < Priority.ESSENTIAL][::-1]
    for field in sorted(bottom_up, key=lambda each: each.priority):
        if not is_too_long():
            break
        shortened.append(field)
    # A long field may have freed room. One that was left out stays out, since it may belong to another such field.
    for field in [each for each in reversed(shortened) if each.minimum]:
        shortened.remove(field)
        if is_too_long():
            shortened.append(field)
    return ["\n".join(lines_of(section)) for section in sections]
