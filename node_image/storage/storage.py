"""Writes the log in batches, rotates segments, and removes those that a snapshot covers.

Recovery relies on these rules (see `segment` and `recovery`):

- A batch is one write, which the caller syncs before requesting the next. If it syncs later, each batch still
  states truthfully how much was durable.
- A segment is started only when the previous one is durable. It opens with the hard state, so any suffix of the
  segments is self-contained.
- Segments are removed oldest first, once a durable snapshot covers all their entries and the newest segment's first
  batch, with the hard state, is durable.
- A snapshot marker is written after the snapshot is durable and after every entry that the snapshot covers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ..driver.effects import Remove, Write
from ..raft.types import Entry, HardState
from . import record_payloads
from .record_payloads import RecordType
from .records import frame, gap_before_record
from .recovery import Recovered, SegmentInfo
from .segment import segment_header

SEGMENT_BYTES: Final = 8 << 20


class Storage:
    """The sans-IO log writer. It returns Write and Remove effects; the caller syncs `file` and then calls `synced`."""

    def __init__(self, recovered: Recovered, *, segment_bytes: int = SEGMENT_BYTES) -> None:
        self._segment_bytes = segment_bytes
        self._segments = [*recovered.segments] or [SegmentInfo(1, 0)]
        self._durable = recovered.durable
        """The durable length of the newest segment."""
        self._hard_state = recovered.hard_state
        self._written_hard_state = recovered.hard_state
        """The hard state as of the last written batch."""
        self._snapshot_index = recovered.marked_index
        self._records: list[tuple[RecordType, bytes]] = []
        self.stored_bytes = 0
        """The total size of all records since the node started, before compression."""
        self._last_index = 0
        """The highest index among the buffered entries."""
        self._begin(recovered)

    def _begin(self, recovered: Recovered) -> None:
        """Buffers the first batch after startup.

        It contains the hard state, so that there is a file to sync, and the marker of any snapshot that became durable
        just before the crash and may have superseded the log.
        """
        self._buffer(RecordType.HARD_STATE, record_payloads.hard_state(self._hard_state))
        if recovered.snapshot is not None and recovered.snapshot.index > recovered.marked_index:
            self.mark_snapshot(recovered.snapshot.index, recovered.snapshot.term)

    @property
    def file(self) -> str:
        """The segment that was written last."""
        return self._segments[-1].file

    @property
    def has_buffered_records(self) -> bool:
        return bool(self._records)

    @property
    def unsynced(self) -> bool:
        return self._durable < self._segments[-1].size

    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Buffers records for the next batch. The entries are consecutive and replace stored ones from the first on."""
        if hard_state is not None:
            self._hard_state = hard_state
            self._buffer(RecordType.HARD_STATE, record_payloads.hard_state(hard_state))
        if entries:
            self._last_index = max(self._last_index, entries[-1].index)
            self._buffer(RecordType.ENTRIES, record_payloads.entries(entries))

    def mark_snapshot(self, index: int, term: int) -> None:
        """Buffers a marker for a durable snapshot.

        No entry that the snapshot covers may be appended afterwards. A snapshot older than the last marked one is
        ignored.
        """
        if index <= self._snapshot_index:
            return
        self._snapshot_index = index
        self._buffer(RecordType.SNAPSHOT, record_payloads.snapshot(index, term))

    def _buffer(self, record_type: RecordType, payload: bytes) -> None:
        self.stored_bytes += len(payload)
        self._records.append((record_type, payload))

    def write(self) -> Write:
        """Returns the buffered records as one batch at the end of `file`, which may be a new segment."""
        assert self._records
        segment = self._segments[-1]
        if segment.size >= self._segment_bytes and not self.unsynced:
            segment = self._rotate()
        records = [(RecordType.BATCH, record_payloads.batch(self._durable)), *self._records]
        data = self._encode(segment, records)
        segment.size += len(data)
        segment.last_index = max(segment.last_index, self._last_index)
        self._records, self._last_index = [], 0
        self._written_hard_state = self._hard_state
        return Write(segment.file, data)

    def _rotate(self) -> SegmentInfo:
        segment = SegmentInfo(self._segments[-1].sequence + 1, 0)
        self._segments.append(segment)
        self._durable = 0
        self._records.insert(0, (RecordType.HARD_STATE, record_payloads.hard_state(self._written_hard_state)))
        return segment

    def _encode(self, segment: SegmentInfo, records: Sequence[tuple[RecordType, bytes]]) -> bytes:
        pieces = [self._header(segment)] if segment.size == 0 else []
        at = segment.size + sum(map(len, pieces))
        for record_type, payload in records:
            gap = gap_before_record(at)
            piece = frame(segment.sequence, at + gap, record_type, payload)
            pieces += bytes(gap), piece
            at += gap + len(piece)
        return b"".join(pieces)

    def _header(self, segment: SegmentInfo) -> bytes:
        previous = [before.size for before in self._segments if before.sequence == segment.sequence - 1]
        return segment_header(segment.sequence, previous[0] if previous else 0)

    def synced(self) -> list[Remove]:
        """Marks all writes as durable and returns the effects that remove obsolete segments."""
        self._durable = self._segments[-1].size
        return self._remove_obsolete()

    def _remove_obsolete(self) -> list[Remove]:
        removed: list[Remove] = []
        if self._snapshot_index == 0:
            return removed
        while len(self._segments) > 1 and self._segments[0].last_index <= self._snapshot_index:
            removed.append(Remove(self._segments.pop(0).file))
        return removed
