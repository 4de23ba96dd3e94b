"""Draws where to damage the files of a server that is down, in the same way for all places.

The end of the last file by path is spared. Logs are kept in files with growing numbers, and damage at the end of the
newest one looks like a write torn by a crash: a system that cuts it off does the right thing. So that file is never
shortened, and a bit of it is flipped only if something that was written and synced later follows.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.node.capabilities import Harm, Stored
from raftstorm.harness.system import System, traits

ANY: Final = ("*",)


class Durable(NamedTuple):
    """A file. `size`: how many of its bytes can be damaged; `settled` <= `size`: how many of these were durable before
    the last sync that made it longer."""

    path: str
    size: int
    settled: int


class Wound(NamedTuple):
    """`bit`: which bit of that byte is flipped; None: the file ends there."""

    path: str
    byte: int
    bit: int | None


def draw_wound(files: Iterable[Durable], harm: Harm, rng: Random, among: Sequence[str] = ANY) -> Wound | None:
    """None if there is nothing that can be damaged. `among`: patterns of the paths that may be hit. A pattern is drawn
    first, and then a file, so that a snapshot is hit as often as all segments of a log together."""
    *older, last = sorted(files) or [Durable("", 0, 0)]
    places = [(file.path, file.size) for file in older]
    if harm is Harm.BIT_FLIP:
        places.append((last.path, last.settled))
    groups = [[place for place in places if place[1] and fnmatchcase(place[0], pattern)] for pattern in among]
    if not any(groups):
        return None
    path, size = rng.choice(rng.choice([group for group in groups if group]))
    return Wound(path, rng.randrange(size), rng.randrange(8) if harm is Harm.BIT_FLIP else None)


def patterns(system: System, stored: Stored | None) -> Sequence[str]:
    """Patterns for the paths of files with this content (None: any). Empty if the system does not say."""
    if files := traits(system).files:
        return [*files.values()] if stored is None else [files[stored]]
    return ANY if stored is None else ()


def too_many(damaged: Collection[str], nodes: Collection[str]) -> str | None:
    """Why so many disks must not be damaged at the same time; None if they may."""
    if 2 * len(damaged) < len(nodes):
        return None
    return f"{', '.join(sorted(damaged))} would be damaged together, and the other copies have to be a majority"
