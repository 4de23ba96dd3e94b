"""The check that an idle bundled node keeps no segment that its snapshot covers."""

from __future__ import annotations

import pytest

from raftstorm.harness.simulation.bundled.application_checker import _covered_segment
from raftstorm.node_image.raft import Configuration, Entry, EntryKind, Snapshot
from raftstorm.node_image.storage import SNAPSHOT_FILE, Storage, encode_snapshot, recover


@pytest.mark.parametrize(
    ("segments", "snapshot_index", "expected"),
    [
        ((1, 2, 3), None, None),
        ((1, 2, 3), 1, None),
        ((1, 2, 3), 2, "wal-0000000001"),
        ((2, 3), 2, None),
        ((2, 3), 6, "wal-0000000002"),
        ((3,), 6, None),
    ],
)
def test_covered_segment(segments: tuple[int, ...], snapshot_index: int | None, expected: str | None) -> None:
    """Segment n holds entries 2n - 1 and 2n."""
    storage, files = Storage(recover({}), segment_bytes=1), {}
    for number in (1, 2, 3):
        storage.append(None, [Entry(1, index, EntryKind.NOOP, b"") for index in (2 * number - 1, 2 * number)])
        write = storage.write()
        storage.synced()
        if number in segments:
            files[write.file] = write.data
    if snapshot_index is not None:
        files[SNAPSHOT_FILE] = encode_snapshot(Snapshot(snapshot_index, 1, Configuration(frozenset({"n1"})), b""))
    assert _covered_segment(files) == expected
