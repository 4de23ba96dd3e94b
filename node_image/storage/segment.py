"""Reads one segment of the write-ahead log, and decides how much of it can be trusted after a crash.

    header: magic 8 bytes | version 2 | sequence 8 | size of the previous segment 8 | crc32 4    then `records`

**Writing.** Records are buffered while a sync runs, and then written as one batch with one sync. Every batch starts
with a BATCH record that states how many bytes of the file were durable at that time. A new segment is started only when
the previous one is fully durable.

**After a crash.** Synced bytes survive, but any part of the rest may be missing. The file may end anywhere in the
unsynced part. Since the kernel writes pages back in any order, it may also have its full length, with lost sectors that
read as zeros and valid records after them.

**Torn write or corruption?** At the first byte that does not start a valid record, recovery looks at what follows:

- No valid record: a torn tail, which is truncated. Corruption of the very last synced record looks the same, and no log
  without a second copy can tell the two apart.
- A BATCH record stating that the damaged offset was durable: corruption.
- A valid record, with an all-zero sector before it: one write of the batch was lost and a later one was not. This is a
  torn tail too.
- A valid record, with no such sector: corruption, since no crash does that.

In every segment but the last, any invalid byte is corruption. The next segment's header records its size, so whole
records cannot go missing from its end either.
"""

from __future__ import annotations

import re
import struct
import zlib
from dataclasses import dataclass
from typing import Final

from . import record_payloads
from .errors import Corrupt
from .record_payloads import Malformed, RecordType
from .records import SECTOR_BYTES, Record, find_record, gap_before_record, read_record

MAGIC: Final = b"RAFTSWAL"
VERSION: Final = 1
_HEADER: Final = struct.Struct(">8sHQQ")
_CRC: Final = struct.Struct(">I")
HEADER_BYTES: Final = _HEADER.size + _CRC.size
_NAME: Final = re.compile(r"wal-(\d{10})")


def segment_name(sequence: int) -> str:
    return f"wal-{sequence:010d}"


def segment_sequence(file: str) -> int | None:
    """Returns the sequence number in a segment's name, or None for any other file."""
    match = _NAME.fullmatch(file)
    return int(match[1]) if match else None


def segment_header(sequence: int, previous_bytes: int) -> bytes:
    fields = _HEADER.pack(MAGIC, VERSION, sequence, previous_bytes)
    return fields + _CRC.pack(zlib.crc32(fields))


@dataclass(frozen=True, slots=True)
class Segment:
    """The trustworthy part of a segment.

    `size` excludes a torn tail, and is 0 if the header is incomplete. `durable` is the highest durable length that a
    BATCH record states. `previous_bytes` is the previous segment's size, or None without a header.
    """

    sequence: int
    records: list[Record]
    size: int
    durable: int
    previous_bytes: int | None


def read_segment(sequence: int, data: bytes, *, last: bool) -> Segment:
    """Reads all valid records. Raises Corrupt for any damage but a torn tail in the last segment."""
    file = segment_name(sequence)
    previous_bytes = _read_header(file, sequence, data)
    if previous_bytes is None:
        return Segment(sequence, [], _require_torn_tail(file, sequence, data, 0, last), 0, None)
    records: list[Record] = []
    at, durable = HEADER_BYTES, 0
    while at < len(data):
        gap = gap_before_record(at)
        record = read_record(data, at + gap, sequence) if data[at : at + gap] == bytes(gap) else None
        if record is None:
            at = _require_torn_tail(file, sequence, data, at, last)
            break
        durable = max(durable, _durable_claim(file, record))
        records.append(record)
        at = record.end
    return Segment(sequence, records, at, durable, previous_bytes)


def _read_header(file: str, sequence: int, data: bytes) -> int | None:
    """Returns the size of the previous segment, or None if there is no valid header."""
    if len(data) < HEADER_BYTES:
        return None
    magic, version, stored_sequence, previous_bytes = _HEADER.unpack_from(data)
    if zlib.crc32(data[: _HEADER.size]) != _CRC.unpack_from(data, _HEADER.size)[0]:
        return None
    if magic != MAGIC or version != VERSION or stored_sequence != sequence:
        raise Corrupt(file, 0, f"unexpected header: {magic!r}, version {version}, segment {stored_sequence}")
    return int(previous_bytes)


def _durable_claim(file: str, record: Record) -> int:
    if record.type != RecordType.BATCH:
        return 0
    try:
        return record_payloads.read_batch(record.payload)
    except Malformed as error:
        raise Corrupt(file, record.offset, str(error)) from error


def _require_torn_tail(file: str, sequence: int, data: bytes, at: int, last: bool) -> int:
    """Returns `at`, the first invalid byte, if a torn tail starts there. Otherwise raises Corrupt."""
    if not last:
        raise Corrupt(file, at, "invalid record, and this is not the last segment")
    following = find_record(data, at + 1, sequence)
    if following is None:
        return at
    claimed = _highest_claim(file, sequence, data, following)
    if claimed > at:
        raise Corrupt(file, at, f"invalid record, although {claimed} bytes were durable when a later batch was written")
    if not _has_lost_sector(data, at, following.offset):
        raise Corrupt(
            file, at, f"invalid record before a valid one at byte {following.offset}, with no lost write between"
        )
    return at


def _highest_claim(file: str, sequence: int, data: bytes, following: Record) -> int:
    highest, record = 0, following
    while True:
        highest = max(highest, _durable_claim(file, record))
        found = find_record(data, record.end, sequence)
        if found is None:
            return highest
        record = found


def _has_lost_sector(data: bytes, begin: int, end: int) -> bool:
    """Returns True if a sector that overlaps [begin, end) is all zeros from `begin` on.

    The bytes before `begin` are valid: a partly durable sector keeps its durable part when a later write is lost.
    """
    for sector in range(begin - begin % SECTOR_BYTES, end, SECTOR_BYTES):
        if not any(data[max(sector, begin) : sector + SECTOR_BYTES]):
            return True
    return False
