"""Buggy variants of recovery."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from .. import bugs
from ..driver.effects import Truncate, Write
from ..raft.types import Entry
from ..storage import record_payloads, records
from ..storage.record_payloads import Malformed, RecordType
from ..storage.records import frame, gap_before_record
from ..storage.recovery import Recovered, recover
from ..storage.segment import read_segment
from .variants import inject


@inject(bugs.ACCEPT_TORN_RECORD, replaces=recover)
def recover_torn_record(files: Mapping[str, bytes]) -> Recovered:
    """Accepts a torn last record without checking its length or checksum, and rewrites it as it was read."""
    recovered = recover(files)
    found = _torn_entries(files, recovered)
    if found is None:
        return recovered
    torn, run = found
    segment = recovered.segments[-1]
    gap = gap_before_record(segment.size)
    rewritten = bytes(gap) + frame(segment.sequence, segment.size + gap, RecordType.ENTRIES, torn)
    write = Write(segment.file, rewritten)
    grown = replace(segment, size=segment.size + len(rewritten), last_index=max(segment.last_index, run[-1].index))
    return replace(
        recovered,
        entries=[entry for entry in recovered.entries if entry.index < run[0].index] + run,
        effects=[*recovered.effects, write],
        segments=[*recovered.segments[:-1], grown],
    )


def _torn_entries(files: Mapping[str, bytes], recovered: Recovered) -> tuple[bytes, list[Entry]] | None:
    """Returns the torn record's payload and entries, if they follow the recovered log."""
    truncation = next((effect for effect in recovered.effects if isinstance(effect, Truncate)), None)
    if truncation is None or not truncation.size:
        return None
    payload = _unchecked_payload(files[truncation.file], truncation.size + gap_before_record(truncation.size))
    if payload is None:
        return None
    try:
        run = record_payloads.read_entries(payload)
    except Malformed:
        return None
    floor = recovered.snapshot.index if recovered.snapshot else 0
    last = recovered.entries[-1].index if recovered.entries else floor
    return (payload, run) if floor < run[0].index <= last + 1 else None


def _unchecked_payload(data: bytes, offset: int) -> bytes | None:
    """Returns the zero-padded payload of the entries record at `offset`, without validating it."""
    body = offset + records.HEAD.size
    if body > len(data):
        return None
    mark, tag, length, _ = records.HEAD.unpack_from(data, offset)
    if mark != records.MARK or tag != RecordType.ENTRIES:
        return None
    return bytes(data[body : body + length]).ljust(length, b"\0")


@inject(bugs.REVIVE_CUT_ENTRIES, replaces=recover)
def recover_truncated_entries(files: Mapping[str, bytes]) -> Recovered:
    """Recovers the log with an injected bug: it skips the entries that the snapshot covers, and so misses the
    truncations that they implied.
    """
    recovered = recover(files)
    if recovered.snapshot is None:
        return recovered
    floor, entries = recovered.snapshot.index, list[Entry]()
    for info in recovered.segments:
        segment = read_segment(info.sequence, files[info.file], last=info is recovered.segments[-1])
        for record in segment.records:
            if record.type == RecordType.ENTRIES:
                run = [entry for entry in record_payloads.read_entries(record.payload) if entry.index > floor]
                if run and run[0].index <= floor + 1 + len(entries):
                    entries[run[0].index - floor - 1 :] = run
    return replace(recovered, entries=entries)
