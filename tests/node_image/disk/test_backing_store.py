"""The store on a real directory."""

from __future__ import annotations

import os
from pathlib import Path

from raftstorm.node_image.disk.backing_store import MAX_OPEN_FILES, FolderStore
from raftstorm.node_image.disk.unsynced_changes import Resize, Write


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
