"""Workloads, systems, faults and checkers are found by entry points, so that another package can add its own.

Groups: raftstorm.workloads, raftstorm.systems, raftstorm.faults, raftstorm.checkers.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from difflib import get_close_matches
from functools import cache
from typing import TYPE_CHECKING, Any

from raftstorm.harness.errors import BadInput

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint


def _points(kind: str) -> Iterable[EntryPoint]:
    return [point for point in _installed(tuple(sys.path)) if point.group == f"raftstorm.{kind}s"]


@cache
def _installed(path: tuple[str, ...]) -> list[EntryPoint]:
    """The entry points of our groups. Every package that is installed is looked at, which takes a while."""
    from importlib.metadata import entry_points  # takes as long to import as everything else that a short check needs

    points = entry_points()
    return [point for group in points.groups if group.startswith("raftstorm.") for point in points.select(group=group)]


def names(kind: str) -> list[str]:
    """All names of a kind: "workload", "system", "fault" or "checker"."""
    return sorted({point.name for point in _points(kind)})


def load(kind: str, name: str) -> Any:
    """The object behind a name. Raises BadInput, with the nearest name, if there is none."""
    for point in _points(kind):
        if point.name == name:
            return point.load()
    raise unknown(kind, name, names(kind))


def unknown(kind: str, name: str, known: list[str]) -> BadInput:
    """The error for a name that does not exist, with the nearest that does."""
    nearest = get_close_matches(name, known, n=1)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(known) or 'none'}."
    return BadInput(f"There is no {kind} named {name!r}: {hint}")
