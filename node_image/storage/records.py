"""Record framing, and the search for the next valid record after damage.

    mark 2 bytes | type 1 | length 4 | crc32 4 | payload (`length` bytes)        big-endian

The checksum covers the type, length and payload, and also the record's location: its segment number and offset. Bytes
written elsewhere, such as a stale block or a client value that contains part of a log, therefore never pass as a
record. The mark lets the search run at the speed of `bytes.find`.

**No record contains a sector of zeros.** A lost write reads as zeros, which is how recovery distinguishes it from other
damage (see `segment`). A payload with 512 consecutive zeros is therefore deflated, and flagged in the type's top bit.
Also, no record starts at the last byte of a sector, which is left zero instead. Every sector's part of a record thus
has at least two non-zero bytes, so one corrupted byte cannot look like a lost write.
"""

from __future__ import annotations

import struct
import zlib
from typing import Final, NamedTuple

SECTOR_BYTES: Final = 512
"""The unit in which disks lose writes: a sector is written completely, or not at all."""

MARK: Final = b"\xa7\x5c"
HEAD: Final = struct.Struct(">2sBII")
_LOCATION: Final = struct.Struct(">QQBI")
_DEFLATED: Final = 0x80
_ZEROS: Final = bytes(SECTOR_BYTES)

MAX_PAYLOAD_BYTES: Final = 1 << 30


class Record(NamedTuple):
    offset: int
    end: int
    type: int
    payload: bytes


def _checksum(sequence: int, offset: int, tag: int, payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(_LOCATION.pack(sequence, offset, tag, len(payload))))


def frame(sequence: int, offset: int, record_type: int, payload: bytes) -> bytes:
    """Encodes a record for `offset` in segment `sequence`."""
    tag = record_type
    if _ZEROS in payload:
        tag, payload = record_type | _DEFLATED, zlib.compress(payload, 1)
    assert len(payload) <= MAX_PAYLOAD_BYTES
    return HEAD.pack(MARK, tag, len(payload), _checksum(sequence, offset, tag, payload)) + payload


def gap_before_record(offset: int) -> int:
    """Returns the number of padding bytes (0 or 1) between `offset` and the next record."""
    return int(offset % SECTOR_BYTES == SECTOR_BYTES - 1)


def read_record(data: bytes, offset: int, sequence: int) -> Record | None:
    """Returns the record at `offset`, or None if there is no valid one."""
    body = offset + HEAD.size
    if body > len(data):
        return None
    mark, tag, length, crc = HEAD.unpack_from(data, offset)
    end = body + length
    if mark != MARK or end > len(data):
        return None
    payload = data[body:end]
    if _checksum(sequence, offset, tag, payload) != crc:
        return None
    if tag & _DEFLATED:
        payload = zlib.decompress(payload)
    return Record(offset, end, tag & ~_DEFLATED, payload)


def find_record(data: bytes, start: int, sequence: int) -> Record | None:
    """Returns the first valid record at or after `start`."""
    at = data.find(MARK, start)
    while at >= 0:
        record = read_record(data, at, sequence)
        if record is not None:
            return record
        at = data.find(MARK, at + 1)
    return None
