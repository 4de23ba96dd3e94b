"""An in-memory store, and a naive reference implementation of file changes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from raftstorm.node_image.disk.namespace import Inode
from raftstorm.node_image.disk.unsynced_changes import Change, Hole, Resize


@dataclass
class MemoryStore:
    files: dict[Inode, bytes] = field(default_factory=dict)

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        return self.files.get(inode, b"")[offset : offset + size]

    def apply(self, inode: Inode, changes: Sequence[Change]) -> None:
        self.files[inode] = changed(self.files.get(inode, b""), changes)

    def remove(self, inode: Inode) -> None:
        self.files.pop(inode, None)


def changed(content: bytes, changes: Iterable[Change]) -> bytes:
    for change in changes:
        if isinstance(change, Resize):
            content = content[: change.size].ljust(change.size, b"\0")
        elif isinstance(change, Hole):
            content = content[: change.offset] + bytes(len(content[change.offset : change.end])) + content[change.end :]
        elif change.data:
            content = content.ljust(change.offset, b"\0")
            content = content[: change.offset] + change.data + content[change.end :]
    return content
