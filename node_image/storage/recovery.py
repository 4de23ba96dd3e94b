"""Recovers the node's state from the files that a crash left behind.

The segments are replayed in order, and the snapshot then decides which entries remain (`_entries_after_snapshot`).
Segment numbers and entry indexes must have no gaps, and the snapshot must be at least as new as the log's last marker.
Any inconsistency means that durable data was lost, so recovery fails.

Recovered data may not be durable: after a kill, unlike a power failure, the last batch may exist only in the page
cache. The node must sync the log once before sending anything that depends on it. `Storage` prepares the batch for that
sync.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ..driver.effects import Truncate, Write
from ..raft.types import Entry, HardState, Snapshot
from . import record_payloads
from .errors import Corrupt
from .record_payloads import Malformed, RecordType
from .records import Record
from .segment import Segment, read_segment, segment_name, segment_sequence
from .snapshot_file import SNAPSHOT_FILE, decode_snapshot


@dataclass(slots=True)
class SegmentInfo:
    """The metadata of a log segment. `last_index` is the highest entry index ever written to it, or 0."""

    sequence: int
    size: int
    last_index: int = 0

    @property
    def file(self) -> str:
        return segment_name(self.sequence)


@dataclass(frozen=True, slots=True)
class Recovered:
    """The recovered state. `entries` follow the snapshot, or start at 1, without a gap.

    `effects` truncate a torn tail and must precede any other write. `Storage` continues from the remaining fields: the
    existing segments, the durable length of the last one, and the index of the last snapshot marker.
    """

    hard_state: HardState
    snapshot: Snapshot | None
    entries: list[Entry]
    effects: Sequence[Truncate | Write]
    segments: list[SegmentInfo]
    durable: int
    marked_index: int


def recover(files: Mapping[str, bytes]) -> Recovered:
    """Recovers from `files`, which is empty on a first start. Unrelated files are ignored. Raises Corrupt if durable
    data is damaged or missing."""
    snapshot = decode_snapshot(files[SNAPSHOT_FILE]) if SNAPSHOT_FILE in files else None
    replay = _Replay()
    effects: list[Truncate] = []
    infos: list[SegmentInfo] = []
    durable = 0
    sequences = _sequences(files, snapshot)
    for sequence in sequences:
        data = files[segment_name(sequence)]
        segment = read_segment(sequence, data, last=sequence == sequences[-1])
        _check_previous(infos, segment)
        if segment.size < len(data):
            effects.append(Truncate(segment_name(sequence), segment.size))
        infos.append(SegmentInfo(sequence, segment.size, replay.run(segment)))
        durable = segment.durable
    entries = _entries_after_snapshot(replay, snapshot)
    hard_state = _with_snapshot_term(replay.hard_state, snapshot)
    return Recovered(hard_state, snapshot, entries, effects, infos, durable, replay.floor)


def _sequences(files: Mapping[str, bytes], snapshot: Snapshot | None) -> list[int]:
    found = sorted(sequence for file in files if (sequence := segment_sequence(file)) is not None)
    if snapshot is not None and not found:
        raise Corrupt(segment_name(1), 0, "there is a snapshot but no log")
    if snapshot is None and found and found[0] != 1:
        raise Corrupt(segment_name(1), 0, "the first segment is missing and there is no snapshot")
    for older, newer in itertools.pairwise(found):
        if newer != older + 1:
            raise Corrupt(segment_name(older + 1), 0, f"the segment before {segment_name(newer)} is missing")
    return found


def _check_previous(infos: Sequence[SegmentInfo], segment: Segment) -> None:
    if not infos or segment.previous_bytes is None or infos[-1].size == segment.previous_bytes:
        return
    before = infos[-1]
    raise Corrupt(before.file, before.size, f"it was {segment.previous_bytes} bytes long when the next segment began")


@dataclass(slots=True)
class _Replay:
    """The log being rebuilt from records. `entries` start at `base + 1`, and `floor` is the highest snapshot marker.

    `base` is None before the first entry, because the remaining segments may start anywhere below the snapshot.
    """

    hard_state: HardState = field(default_factory=HardState)
    entries: list[Entry] = field(default_factory=list)
    base: int | None = None
    floor: int = 0

    def run(self, segment: Segment) -> int:
        """Replays a segment's records and returns the highest entry index in it."""
        highest = 0
        file = segment_name(segment.sequence)
        for record in segment.records:
            try:
                highest = max(highest, self._apply(record))
            except Malformed as error:
                raise Corrupt(file, record.offset, str(error)) from error
        return highest

    def _apply(self, record: Record) -> int:
        match record.type:
            case RecordType.BATCH:
                pass
            case RecordType.HARD_STATE:
                self.hard_state = record_payloads.read_hard_state(record.payload)
            case RecordType.ENTRIES:
                return self._append(record_payloads.read_entries(record.payload))
            case RecordType.SNAPSHOT:
                self._mark(*record_payloads.read_snapshot(record.payload))
            case _:
                raise Malformed(f"unknown record type {record.type}")
        return 0

    def _append(self, run: list[Entry]) -> int:
        first = run[0].index
        if first <= self.floor:
            raise Malformed(f"entry {first} is covered by the snapshot up to {self.floor}")
        if self.base is None or first <= self.base:
            self.base, self.entries = first - 1, []
        kept = first - 1 - self.base
        if kept > len(self.entries):
            raise Malformed(f"entry {first} follows {self.base + len(self.entries)}")
        del self.entries[kept:]
        self.entries += run
        return run[-1].index

    def _mark(self, index: int, term: int) -> None:
        # A marker may repeat: it was rewritten after a crash, and the removed segment with the first marker has
        # reappeared because the directory was not synced.
        if index < self.floor:
            raise Malformed(f"a snapshot up to {index} is marked after one up to {self.floor}")
        self.floor = index
        if self.base is not None and self.base <= index:
            # Otherwise the segments that held the log around the snapshot have been removed.
            self.entries = entries_after(index, term, self.base, self.entries)
            self.base = index


def entries_after(index: int, term: int, base: int, entries: list[Entry]) -> list[Entry]:
    """Returns the entries after a snapshot, given a log that starts at `base + 1 <= index + 1`.

    A log that lacks the snapshot's last entry is discarded entirely (Raft paper, figure 13, steps 6 and 7).
    """
    if base + len(entries) < index:
        return []
    if base == index:
        return entries
    position = index - base
    return entries[position:] if entries[position - 1].term == term else []


def _entries_after_snapshot(replay: _Replay, snapshot: Snapshot | None) -> list[Entry]:
    index = snapshot.index if snapshot else 0
    if replay.floor > index:
        raise Corrupt(SNAPSHOT_FILE, 0, f"the log expects a snapshot up to {replay.floor}, not {index}")
    if replay.base is not None and replay.base > index:
        raise Corrupt(SNAPSHOT_FILE, 0, f"entries {index + 1} to {replay.base} are missing")
    if snapshot is None or replay.base is None:
        return replay.entries
    return entries_after(index, snapshot.term, replay.base, replay.entries)


def _with_snapshot_term(hard_state: HardState, snapshot: Snapshot | None) -> HardState:
    """Raises the term to the snapshot's, with no vote.

    A snapshot becomes durable before the term in which it arrived, so a crash in between leaves an older term. The node
    cannot have voted in the newer one.
    """
    if snapshot is None or hard_state.term >= snapshot.term:
        return hard_state
    return HardState(snapshot.term)
