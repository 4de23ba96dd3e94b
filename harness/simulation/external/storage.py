"""A write-ahead log on the simulated disk, kept on behalf of an external node.

Each output is one checksummed record, so its writes are atomic. The bundled node's storage does not fit: it has no
commit index, which libraries that activate configurations on apply need for safety. Every file begins with a record of
the whole state, so recovery reads only the newest intact file, up to its first torn record.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from struct import Struct
from typing import Final
from zlib import crc32

import msgspec

from raftstorm.harness.simulation.external.protocol import Entry, HardState, Snapshot
from raftstorm.harness.simulation.interface import Effect, Remove, Sync, Write

ROTATE_BYTES: Final = 256 << 10
_HEADER: Final = Struct("<II")


class Record(msgspec.Struct, frozen=True, array_like=True):
    hard_state: HardState | None = None
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    keeps_log: bool = False
    """True for a node's own snapshot. One from the leader replaces the whole log."""


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Record).decode


class WriteAheadLog:
    """An external node's log on the simulated disk.

    `hard_state`, `snapshot` and `entries` include records that are not durable yet."""

    def __init__(self, files: Mapping[str, bytes]) -> None:
        self.hard_state = HardState()
        self.snapshot: Snapshot | None = None
        self.entries: list[Entry] = []
        self._files = sorted(files)
        self._buffer: list[Record] = []
        self._bytes_left = 0
        """Starts at 0, so that the first sync rewrites the recovered state, which may not be durable."""
        contents = (list(_records(files[name])) for name in reversed(self._files))
        for record in next(filter(None, contents), []):
            self._apply(record)

    @property
    def snapshot_index(self) -> int:
        return 0 if self.snapshot is None else self.snapshot.index

    def append(self, record: Record) -> None:
        self._apply(record)
        self._buffer.append(record)

    def sync(self) -> list[Effect]:
        """Returns the effects that make all records durable. The previous sync must be complete."""
        if self._bytes_left > 0:
            data = b"".join(map(_frame, self._buffer))
            self._bytes_left -= len(data)
        else:
            number = int(self._files[-1].removeprefix("wal-")) + 1 if self._files else 1
            self._files.append(f"wal-{number:08}")
            data = _frame(Record(self.hard_state, tuple(self.entries), self.snapshot))
            self._bytes_left = ROTATE_BYTES + len(data)
        self._buffer.clear()
        return [Write(self._files[-1], data), Sync(self._files[-1], 0)]

    def synced(self) -> list[Effect]:
        """Returns the effects that remove superseded files."""
        superseded, self._files = self._files[:-1], self._files[-1:]
        return [Remove(name) for name in superseded]

    def _apply(self, record: Record) -> None:
        if record.snapshot is not None:
            self.entries = self.entries[record.snapshot.index - self.snapshot_index :] if record.keeps_log else []
            self.snapshot = record.snapshot
        if record.entries:
            self.entries[record.entries[0].index - self.snapshot_index - 1 :] = record.entries
        if record.hard_state is not None:
            self.hard_state = record.hard_state


def _frame(record: Record) -> bytes:
    payload = _encode(record)
    return _HEADER.pack(len(payload), crc32(payload)) + payload


def _records(data: bytes) -> Iterator[Record]:
    offset = 0
    while offset + _HEADER.size <= len(data):
        size, checksum = _HEADER.unpack_from(data, offset)
        offset += _HEADER.size + size
        payload = data[offset - size : offset]
        if not size or offset > len(data) or crc32(payload) != checksum:
            return
        yield _decode(payload)
