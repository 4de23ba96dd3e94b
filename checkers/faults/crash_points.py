"""What a faulty disk reports: crash points, and the changes that a power failure may undo or has undone.

A crash point is a call to the disk, the file of that call, and the changes that are unsynced at that moment. It is
stored as JSON or, in schedules, as the text that `str` returns:

    sync snap; unsynced: renaming snap/tmp# to snap/#.db

*Evidence* is the dictionary in which a fault records what it did on one node.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

import msgspec

SEMANTICS: Final = "semantics"
"""The key, in schedules and in evidence, that says what a power failure may lose: one of the next three values."""
LINUX: Final = "linux"
"""A power failure loses only what ext4 or XFS can lose."""
LINUX_ANY_BYTE: Final = "linux-any-byte"
"""Like LINUX, but an append may end at any byte."""
POSIX: Final = "posix"
"""A power failure may also lose any name whose directory was not synced. This is called *strict*."""

NEW_DATA: Final = "new data"
TRUNCATION: Final = "truncation"
CREATING: Final = "creating"
REMOVING: Final = "removing"
RENAMING: Final = "renaming"
EXCHANGING: Final = "exchanging"
REMOVED: Final = "(removed)"
"""The path of an open file that no longer has a name."""

_TEXT_BY_KIND: Final = {
    NEW_DATA: "new data of {path}",
    TRUNCATION: "truncation of {path}",
    CREATING: "creating {path}",
    REMOVING: "removing {path}",
    RENAMING: "renaming {source} to {path}",
    EXCHANGING: "exchanging {source} and {path}",
}
_CAPTURE_GROUPS: Final = {"path": "(?P<path>.*)", "source": "(?P<source>.*?)"}
_PATTERNS: Final = {kind: re.compile(text.format(**_CAPTURE_GROUPS), re.S) for kind, text in _TEXT_BY_KIND.items()}
_UNSYNCED: Final = "unsynced: "
_ANY_KIND: Final = "|".join(_TEXT_BY_KIND)
_SEPARATOR: Final = re.compile(f", (?=(?:{_ANY_KIND}) )")
"""The comma before another unsynced change, as opposed to a comma within a path."""


class Unsynced(msgspec.Struct, frozen=True, order=True, omit_defaults=True):
    """A change that a power failure may undo, or has undone."""

    kind: str
    """One of the six kinds above, or empty for text that is none of them."""
    path: str
    source: str = ""
    """The old path of a rename, or the other path of an exchange."""

    @property
    def is_content(self) -> bool:
        """Whether it is about a file's data rather than its name."""
        return self.kind in (NEW_DATA, TRUNCATION)

    def __str__(self) -> str:
        return _TEXT_BY_KIND.get(self.kind, "{path}").format(path=self.path, source=self.source)


class CrashPoint(msgspec.Struct, frozen=True, order=True, omit_defaults=True):
    """A call to the disk, with the changes that are unsynced then. "#" replaces numbers and random words in paths."""

    call: str = ""
    """One of sync, write, create, rename, remove and truncate. In a trigger, an empty one stands for any call."""
    path: str = ""
    unsynced: tuple[Unsynced, ...] = ()

    def __str__(self) -> str:
        parts = [f"{self.call} {self.path}".rstrip()] if self.call else []
        if self.unsynced:
            parts.append(_UNSYNCED + ", ".join(map(str, self.unsynced)))
        return "; ".join(parts)


def read_unsynced(stored: Any) -> Unsynced:
    """Reads text or JSON. It never fails, because a stored run may contain anything."""
    if isinstance(stored, Mapping):
        return Unsynced(str(stored.get("kind", "")), str(stored.get("path", "")), str(stored.get("source", "")))
    for kind, pattern in _PATTERNS.items():
        if match := pattern.fullmatch(str(stored)):
            return Unsynced(kind, **match.groupdict())
    return Unsynced("", str(stored))


def read_crash_point(stored: Any) -> CrashPoint:
    """Reads text or JSON. It never fails, because a stored run may contain anything."""
    if isinstance(stored, Mapping):
        return CrashPoint(
            str(stored.get("call", "")), str(stored.get("path", "")), _read_changes(stored.get("unsynced"))
        )
    head, _, changes = str(stored).partition(_UNSYNCED)
    call, _, path = head.rstrip("; ").partition(" ")
    if not changes:
        return CrashPoint(call, path)
    return CrashPoint(call, path, _read_changes(_SEPARATOR.split(changes)))


def crash_point_of(evidence: Mapping[str, Any]) -> CrashPoint | None:
    """Returns the crash point in one node's evidence of a fault, or in a trigger's evidence of a step."""
    stored = evidence.get("crash_point") or evidence.get("point")
    return read_crash_point(stored) if stored else None


def lost_names(evidence: Mapping[str, Any]) -> tuple[Unsynced, ...]:
    """Returns the creations, removals and renames that a power failure undid."""
    return _read_changes(evidence.get("lost_names"))


def lost_only_under_posix(evidence: Mapping[str, Any]) -> tuple[Unsynced, ...]:
    """Returns those of `lost_names` that ext4 and XFS would have kept."""
    return _read_changes(evidence.get("lost_only_under_posix"))


def was_strict(evidence: Mapping[str, Any]) -> bool:
    """Returns True if a power failure on a real node had POSIX semantics, given its evidence or the fault's value."""
    return evidence.get(SEMANTICS) not in (LINUX, LINUX_ANY_BYTE)


def _read_changes(stored: Any) -> tuple[Unsynced, ...]:
    return tuple(map(read_unsynced, stored)) if isinstance(stored, list | tuple) else ()
