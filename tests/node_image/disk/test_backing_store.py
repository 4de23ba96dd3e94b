"""The store on a real directory."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftstorm.node_image.disk import backing_store
from raftstorm.node_image.disk.backing_store import MAX_OPEN_FILES, FolderStore, StoreFailed
from raftstorm.node_image.disk.unsynced_changes import Hole, Resize, Write


def test_many_files_hold_few_descriptors(tmp_path: Path) -> None:
    store, before = FolderStore(tmp_path), len(os.listdir("/dev/fd"))
    for inode in range(20):
        store.apply(inode, [Write(0, b"%02d-cut" % inode), Resize(3)])
    assert [store.read(inode, 0, 9) for inode in (0, 19)] == [b"00-", b"19-"]
    assert len(os.listdir("/dev/fd")) <= before + MAX_OPEN_FILES


def test_removed_and_unknown_files_are_empty(tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    store.apply(1, [Write(0, b"data")])
    store.remove(1)
    store.remove(2)
    assert list(tmp_path.iterdir()) == []
    assert (store.read(1, 0, 4), store.read(2, 0, 4)) == (b"", b"")


@pytest.mark.parametrize("can_punch", [True, False])
def test_a_hole_reads_as_zeros_and_keeps_the_size(tmp_path: Path, monkeypatch, can_punch: bool) -> None:
    if not can_punch:
        monkeypatch.setattr(backing_store, "_PUNCH_HOLE", -1)
    store = FolderStore(tmp_path)
    store.apply(1, [Write(0, b"x" * 100_000), Hole(2, 1 << 30)])
    assert store.read(1, 0, 200_000) == b"xx" + bytes(99_998)
    assert ((tmp_path / "1").stat().st_blocks < 100) == can_punch


def test_a_failure_of_the_real_disk_is_not_an_error_for_the_server(tmp_path: Path) -> None:
    with pytest.raises(StoreFailed, match="No such file"):
        FolderStore(tmp_path / "gone").apply(1, [Write(0, b"x")])
