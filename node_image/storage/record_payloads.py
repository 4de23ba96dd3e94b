"""The msgpack payloads of log records.

    1 BATCH       durable                              starts a batch; this many bytes of the file were durable
    2 HARD_STATE  [term, vote or nil]                  replaces the previous hard state
    3 ENTRIES     [first, [[term, kind, data], ...]]   replaces the stored entries from index `first` on
    4 SNAPSHOT    [index, term]                        marks a durable snapshot; a log without this entry is void

The readers raise `Malformed` for any other shape. With a valid checksum, that indicates a newer format or a bug, so it
is never repaired.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Any

import msgpack

from ..raft.configurations import decode_configuration
from ..raft.types import Entry, EntryKind, HardState


class RecordType(IntEnum):
    BATCH = 1
    HARD_STATE = 2
    ENTRIES = 3
    SNAPSHOT = 4


class Malformed(ValueError):
    """A payload does not have the shape that its record type requires."""


def pack(value: Any) -> bytes:
    packed: bytes = msgpack.packb(value)
    return packed


def unpack(payload: bytes) -> Any:
    try:
        return msgpack.unpackb(payload)
    except (ValueError, msgpack.UnpackException) as error:
        raise Malformed(f"not msgpack: {error}") from error


def require_natural(value: Any) -> int:
    if type(value) is not int or value < 0:
        raise Malformed(f"expected a non-negative integer, found {value!r}")
    return value


def _require_list(value: Any, length: int) -> list[Any]:
    if type(value) is not list or len(value) != length:
        raise Malformed(f"expected a list of {length}, found {type(value).__name__}")
    return value


def batch(durable: int) -> bytes:
    return pack(durable)


def read_batch(payload: bytes) -> int:
    return require_natural(unpack(payload))


def hard_state(state: HardState) -> bytes:
    return pack([state.term, state.vote])


def read_hard_state(payload: bytes) -> HardState:
    term, vote = _require_list(unpack(payload), 2)
    if vote is not None and type(vote) is not str:
        raise Malformed(f"expected a node name, found {vote!r}")
    return HardState(require_natural(term), vote)


def entries(run: Sequence[Entry]) -> bytes:
    """Encodes a non-empty sequence of log entries with consecutive indexes as a record payload."""
    return pack([run[0].index, [(entry.term, entry.kind, entry.data) for entry in run]])


def read_entries(payload: bytes) -> list[Entry]:
    first, run = _require_list(unpack(payload), 2)
    if require_natural(first) < 1 or type(run) is not list or not run:
        raise Malformed("expected entries")
    return [_read_entry(index, fields) for index, fields in enumerate(run, first)]


def _read_entry(index: int, fields: Any) -> Entry:
    term, kind, data = _require_list(fields, 3)
    if type(data) is not bytes or type(kind) is not int or kind not in EntryKind._value2member_map_:
        raise Malformed(f"entry {index} has an unknown kind or invalid data")
    if kind == EntryKind.CONFIGURATION:
        _require_configuration(data)
    return Entry(require_natural(term), index, EntryKind(kind), data)


def _require_configuration(data: bytes) -> None:
    try:
        decode_configuration(data)
    except ValueError as error:
        raise Malformed(str(error)) from error


def snapshot(index: int, term: int) -> bytes:
    return pack([index, term])


def read_snapshot(payload: bytes) -> tuple[int, int]:
    index, term = _require_list(unpack(payload), 2)
    return require_natural(index), require_natural(term)
