"""Names the calls that a server makes, so that a search can tell which kinds of call it has interrupted.

A crash point is a call, its file, and what else is at risk, with the digits and random words left out of names:

    Point("sync", "snap", (Unsynced("renaming", "snap/#.db", "snap/tmp#"),))

checkers/crash_points.py has the same records for the harness, and prints them. Appended and overwritten data is not
listed. Some always is unsynced, and it would multiply the number of points.
"""

from __future__ import annotations

import re
import time
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final, NamedTuple

from .volume import Unsynced, Volume

WRITE: Final = "write"
MAX_LISTED: Final = 3
MAX_POINTS: Final = 500
"""A server that names its files after keys has any number of them."""
MAX_TIMES: Final = 50
_NUMBER: Final = re.compile(r"(?<![a-z])[0-9a-f]*\d[0-9a-f]*(?![a-z])|\d+")
_LONG_WORD: Final = re.compile(r"[A-Za-z#]{6,}")
_READABLE: Final = re.compile(r"#?(?:[A-Z]+|(?:[a-z]{2,})?(?:[A-Z][a-z]{2,})*|[a-z]{3,}#[a-z]{3,})#?")
"""This matches words in capitals, in lower case and in camel case, once their numbers are left out."""


class Point(NamedTuple):
    call: str
    path: str
    unsynced: tuple[Unsynced, ...] = ()

    def is_at(self, wanted: Point) -> bool:
        """Returns whether this is the wanted call, if one is named, with at least the wanted things unsynced."""
        if wanted.call and (wanted.call, wanted.path) != (self.call, self.path):
            return False
        return {*wanted.unsynced} <= {*self.unsynced}

    def to_json(self) -> dict[str, Any]:
        return {"call": self.call, "path": self.path, "unsynced": [thing._asdict() for thing in self.unsynced]}


def read_point(call: str = "", path: str = "", unsynced: Iterable[dict[str, str]] = ()) -> Point:
    """Takes the fields of a point's JSON. A schedule may have numbers in its paths."""
    return Point(call, without_numbers(path), tuple(_generalize(Unsynced(**thing)) for thing in unsynced))


class Call(NamedTuple):
    """A call that is about to change the disk."""

    name: str
    """One of sync, write, create, rename, remove and truncate."""
    path: str
    """Relative to the root. For a rename, it is the new path."""
    point: Point


@lru_cache(maxsize=4096)
def without_numbers(text: str) -> str:
    """Replaces numbers, and random names such as those of mkstemp(3), with "#"."""
    return _LONG_WORD.sub(lambda word: word[0] if _READABLE.fullmatch(word[0]) else "#", _NUMBER.sub("#", text))


def _generalize(thing: Unsynced) -> Unsynced:
    return Unsynced(thing.kind, without_numbers(thing.path), without_numbers(thing.source))


def describe_call(volume: Volume, name: str, path: str) -> Call:
    # Writes are too frequent to examine the volume for each, and a crash at the next sync can lose all that they can.
    return _describe_call(name, path, () if name == WRITE else tuple(volume.at_risk()))


@lru_cache(maxsize=64)
def _describe_call(name: str, path: str, at_risk: tuple[Unsynced, ...]) -> Call:
    listed = sorted(set(map(_generalize, at_risk)))[:MAX_LISTED]
    return Call(name, path, Point(name, without_numbers(path), tuple(listed)))


@dataclass
class _Occurred:
    count: int = 0
    times: deque[float] = field(default_factory=lambda: deque(maxlen=MAX_TIMES))


class Occurrences:
    """How often each crash point has occurred, and when it last did."""

    def __init__(self) -> None:
        self._points: dict[Point, _Occurred] = {}

    def add(self, point: Point) -> None:
        if (occurred := self._points.get(point)) is None:
            if len(self._points) == MAX_POINTS:
                return
            occurred = self._points[point] = _Occurred()
        occurred.count += 1
        occurred.times.append(time.monotonic())

    def to_json(self) -> list[dict[str, Any]]:
        """Times are given as ages, because the harness may have another clock."""
        now = time.monotonic()
        return [
            {"point": point.to_json(), "count": each.count, "ages_s": [round(now - at, 3) for at in each.times]}
            for point, each in self._points.items()
        ]
