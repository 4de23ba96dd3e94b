"""Classifies a server's calls to the disk as crash points, so that a search can tell which ones it has interrupted.

A crash point is a call, its file, and the other changes that a power failure could undo at that moment. Numbers and
random words in paths become "#", so that repetitions of a step have the same point:

    Point("sync", "snap", (Unsynced("renaming", "snap/#.db", "snap/tmp#"),))

checkers/faults has the same records for the harness, and prints them. Unsynced appends and overwrites are not
listed: a server always has some, and they would multiply the number of points.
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
"""The maximum number of unsynced changes in one point."""
MAX_POINTS: Final = 500
"""The maximum number of distinct points. A server that names its files after keys would have any number."""
MAX_TIMES: Final = 50
"""How many of its latest times are kept for each point."""
_NUMBER: Final = re.compile(r"(?<![a-z])[0-9a-f]*\d[0-9a-f]*(?![a-z])|\d+")
"""This matches a hexadecimal number that is not part of a word, or else a run of digits."""
_LONG_WORD: Final = re.compile(r"[A-Za-z#]{6,}")
_READABLE: Final = re.compile(
    r"#?(?:"
    r"[A-Z]+"  # MANIFEST
    r"|(?:[a-z]{2,})?(?:[A-Z][a-z]{2,})*"  # snapshot, currentEpoch, WiredTiger
    r"|[a-z]{3,}#[a-z]{3,}"  # raft#log
    r")#?"
)
"""A long word that does not match this, such as "xKqZbT", is taken to be random."""


class Point(NamedTuple):
    call: str
    path: str
    unsynced: tuple[Unsynced, ...] = ()

    def is_at(self, wanted: Point) -> bool:
        """Returns True if this point matches the pattern `wanted`, which may omit the call or some unsynced changes."""
        is_same_call = (wanted.call, wanted.path) == (self.call, self.path)
        if wanted.call and not is_same_call:
            return False
        return set(wanted.unsynced) <= set(self.unsynced)

    def to_json(self) -> dict[str, Any]:
        return {"call": self.call, "path": self.path, "unsynced": [change._asdict() for change in self.unsynced]}


def read_point(call: str = "", path: str = "", unsynced: Iterable[dict[str, str]] = ()) -> Point:
    """Creates a point from the fields of its JSON. It replaces numbers, because a schedule may have them in paths."""
    return Point(call, without_numbers(path), tuple(_generalize(Unsynced(**change)) for change in unsynced))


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
    masked = _NUMBER.sub("#", text)
    return _LONG_WORD.sub(lambda word: word[0] if _READABLE.fullmatch(word[0]) else "#", masked)


def _generalize(change: Unsynced) -> Unsynced:
    return Unsynced(change.kind, without_numbers(change.path), without_numbers(change.source))


def describe_call(volume: Volume, name: str, path: str) -> Call:
    # A write lists no unsynced changes, because writes are too frequent to examine the volume for each. Nothing is
    # missed: a crash at the next sync can lose everything that a crash at the write can.
    at_risk = () if name == WRITE else tuple(volume.at_risk())
    return _describe_call(name, path, at_risk)


@lru_cache(maxsize=64)
def _describe_call(name: str, path: str, at_risk: tuple[Unsynced, ...]) -> Call:
    listed = sorted(set(map(_generalize, at_risk)))[:MAX_LISTED]
    return Call(name, path, Point(name, without_numbers(path), tuple(listed)))


@dataclass
class _Tally:
    count: int = 0
    times: deque[float] = field(default_factory=lambda: deque(maxlen=MAX_TIMES))


class Occurrences:
    """How often each crash point has occurred, and when it last did."""

    def __init__(self) -> None:
        self._points: dict[Point, _Tally] = {}

    def add(self, point: Point) -> None:
        if (tally := self._points.get(point)) is None:
            if len(self._points) == MAX_POINTS:
                return
            tally = self._points[point] = _Tally()
        tally.count += 1
        tally.times.append(time.monotonic())

    def to_json(self) -> list[dict[str, Any]]:
        """Times are given as ages, because the harness may have another clock."""
        now = time.monotonic()
        return [
            {"point": point.to_json(), "count": tally.count, "ages_s": [round(now - at, 3) for at in tally.times]}
            for point, tally in self._points.items()
        ]
