"""Corrupts durable data with a bit flip or a truncation, and undoes the corruption."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from .namespace import Inode
from .unsynced_changes import Resize, Write
from .volume import Volume


@dataclass(frozen=True)
class VolumeDamage:
    """The bytes `lost` at offset `at` were replaced by `replacement`, which is empty for a truncation."""

    path: str
    inode: Inode
    at: int
    lost: bytes
    replacement: bytes

    def to_json(self) -> dict[str, Any]:
        if self.replacement:
            return {"file": self.path, "byte": self.at, "was": self.lost[0], "is": self.replacement[0]}
        return {"file": self.path, "size_bytes": self.at, "lost_bytes": len(self.lost)}


def damage(volume: Volume, path: str, byte: int, bit: int | None) -> VolumeDamage:
    """Flips one bit, or truncates the file at `byte` if `bit` is None. Raises ValueError if the byte is not durable."""
    file = next((file for file in volume.durable_files() if file.path == path), None)
    if file is None or not 0 <= byte < file.size:
        raise ValueError(f"no durable data at byte {byte} of {path}")
    inode = file.inode
    lost = volume.read(inode, byte, file.size - byte if bit is None else 1)
    replacement = b"" if bit is None else bytes([lost[0] ^ 1 << bit])
    volume.corrupt(inode, [Resize(byte) if bit is None else Write(byte, replacement)])
    return VolumeDamage(path, inode, byte, lost, replacement)


def repair(volume: Volume, corruption: VolumeDamage) -> bool:
    """Undoes the corruption and returns True, unless the file has been removed or rewritten since."""
    file = next((file for file in volume.durable_files() if file.inode == corruption.inode), None)
    if file is None or volume.node(corruption.inode).changes:
        return False
    untouched = (
        volume.read(corruption.inode, corruption.at, 1) == corruption.replacement
        if corruption.replacement
        else file.size == corruption.at
    )
    if untouched:
        volume.corrupt(corruption.inode, [Write(corruption.at, corruption.lost)])
    return untouched
