"""Corrupts the data files of local nodes that have no FUSE disk. The original bytes are restored on healing."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import DiskFailure, Evidence
from raftstorm.harness.shell.corruption import Damage, SyncedFile
from raftstorm.harness.shell.disks import CorruptibleDisks
from raftstorm.harness.shell.execution import Details, FaultError, evidence
from raftstorm.harness.system import System
from raftstorm.harness.world import World

_CANNOT: Final = "local nodes write to this machine's own disk, which cannot be slow or fail for one of them"


@dataclass(frozen=True)
class FileDamage:
    """A change at offset `at`, where `now` replaced `lost`. An empty `now` means truncation."""

    path: Path
    at: int
    lost: bytes
    now: bytes

    def words(self) -> Details:
        if self.now:
            return {"file": self.path.name, "byte": self.at, "was": self.lost[0], "is": self.now[0]}
        return {"file": self.path.name, "size_bytes": self.at, "lost_bytes": len(self.lost)}

    def put(self, data: bytes) -> None:
        """Write at the damaged offset, replacing one byte or the truncated tail."""
        with self.path.open("r+b") as file:
            file.seek(self.at)
            file.write(data)
            if not self.now:
                file.truncate()
            os.fsync(file.fileno())


def durable_files(folder: Path) -> list[SyncedFile]:
    """List the data files. Sync points are unknown, so the first half of a lone file counts as settled."""
    sizes = {str(path.relative_to(folder)): path.stat().st_size for path in folder.rglob("*") if path.is_file()}
    return [SyncedFile(path, size, size // 2 if len(sizes) == 1 else 0) for path, size in sizes.items()]


def damage(folder: Path, wound: Damage) -> FileDamage:
    """Corrupt a file and return the record needed to undo it."""
    path = folder / wound.path
    lost = path.read_bytes()[wound.byte :]
    if wound.bit is None:
        change = FileDamage(path, wound.byte, lost, b"")
    else:
        change = FileDamage(path, wound.byte, lost[:1], bytes([lost[0] ^ 1 << wound.bit]))
    change.put(change.now)
    return change


def repair(change: FileDamage) -> bool:
    """Undo the damage and return True, unless the file has since been changed or removed."""
    if not change.path.exists():
        return False
    content = change.path.read_bytes()
    untouched = content[change.at : change.at + 1] == change.now if change.now else len(content) == change.at
    if untouched:
        change.put(change.lost)
    return untouched


class LocalDisks(CorruptibleDisks):
    """The subset of `Disks` that works on a plain directory."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System) -> None:
        super().__init__(world, nodes, system)
        self._damages: dict[str, list[FileDamage]] = {}

    async def slow(self, names: Collection[str], sync_s: float) -> Evidence:
        return evidence({}, [_CANNOT])

    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence:
        return evidence({}, [_CANNOT])

    async def verify_healed(self) -> Evidence:
        damaged = {name: [change.path.name for change in damages] for name, damages in self._damages.items()}
        return evidence(damaged, [f"{name}: {', '.join(paths)} is damaged" for name, paths in damaged.items()])

    async def _durable(self, node: Node) -> Sequence[SyncedFile]:
        return await asyncio.to_thread(durable_files, Path(node.layout.data))

    async def _apply_damage(self, node: Node, wound: Damage) -> Details:
        change = await asyncio.to_thread(damage, Path(node.layout.data), wound)
        self._damages.setdefault(node.name, []).append(change)
        return change.words()

    async def _repair(self, node: Node) -> Details:
        """Undo the damage in reverse order, since changes may overlap."""
        damages, repaired = self._damages.get(node.name, []), []
        while damages:
            try:
                if await asyncio.to_thread(repair, damages[-1]):
                    repaired.append(damages[-1].path.name)
            except OSError as error:
                raise FaultError(f"{node.name}: {damages[-1].path} could not be repaired: {error}") from error
            damages.pop()
        self._damages.pop(node.name, None)
        return {"repaired": repaired}
