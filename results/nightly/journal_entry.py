"""journal.jsonl of a night: a line for each run that has ended, in the order in which they did.

Whatever a night tells is made from these lines and those of earlier nights, so that it goes on after any end, and says
the same when it is made anew.
"""

from __future__ import annotations

from enum import StrEnum

import msgspec

from raftstorm.results.failure import Failure


class Outcome(StrEnum):
    """What came of a run."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    HARNESS = "harness failure"
    """raftstorm made a mistake, or something that it needs broke."""
    STARVED = "starved machine"
    """The machine had too much else to do for the run to say anything."""


class Revision(msgspec.Struct, frozen=True, kw_only=True):
    """What was under test, as far as it is known."""

    system: str = "raft"
    version: str | None = None
    """Of a system that tells it."""
    commit: str | None = None
    sources: str | None = None
    """Git's name for the content of their folder at that commit: it stays if a commit touches other folders alone."""
    branch: str | None = None
    clean: bool | None = None
    """Whether the sources were those of the commit."""
    raftstorm: str = ""


class ObservedFailure(msgspec.Struct, frozen=True):
    """A failure in a run, with the words of its first anomaly."""

    failure: Failure
    text: str


class JournalEntry(msgspec.Struct, frozen=True, kw_only=True):
    cell: str
    """Its lasting name: reads/partition+kill."""
    number: int
    """The run's, in its cell, from 0. With the cell it says which run it is."""
    seed: int
    place: str
    """sim, docker, ..."""
    came: Outcome
    tested: Revision
    failures: tuple[ObservedFailure, ...] = ()
    reason: str | None = None
    """Why it is unknown, or what broke."""
    canary: bool = False
    tries: int = 1
    run: str | None = None
    """Its folder, from that of the night, if it was kept."""
    command: str = ""
    """What makes it again."""
    story: str | None = None
    """What is left of it where it was made small: "1 fault, 4 operations, 3 nodes, 1.2 s"."""
    seconds: float = 0.0
    ended: str = ""
    """When, ISO 8601 in UTC."""
    figures: dict[str, float] = {}
    """To compare: "throughput" (operations a second), "p50 ms", "p99 ms", and "first write after KIND" (s)."""


def encode_entry(ended: JournalEntry) -> bytes:
    return msgspec.json.encode(ended) + b"\n"


def decode_entries(content: bytes) -> list[JournalEntry]:
    """All that are whole: the last may be cut off. Raises msgspec.MsgspecError."""
    whole = content[: content.rfind(b"\n") + 1]
    return [msgspec.json.decode(each, type=JournalEntry) for each in whole.splitlines() if each.strip()]


def run_id(ended: JournalEntry) -> tuple[str, int]:
    return ended.cell, ended.number
