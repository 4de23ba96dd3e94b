"""Disks of local nodes: files in their folders of data that hold something else than was written, or end too soon.

There is nothing between a server and the machine's own disk here, so disks that are slow, full or fail are not offered.
Damage is done while the server is down: it must not believe what it finds. What was there is kept, and put back.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import DiskFailure, Evidence
from raftstorm.harness.shell.corruption import Durable, Wound
from raftstorm.harness.shell.disks import HarmedDisks
from raftstorm.harness.shell.shell import Details, Trouble, evidence
from raftstorm.harness.system import System
from raftstorm.harness.world import World

_CANNOT: Final = "local nodes write to this machine's own disk, which cannot be slow or fail for one of them"


@dataclass(frozen=True)
class FileDamage:
    """`lost`: what was there, from byte `at` on, before `now` took its place (nothing: the file ends there)."""

    path: Path
    at: int
    lost: bytes
    now: bytes

    def words(self) -> Details:
        if self.now:
            return {"file": self.path.name, "byte": self.at, "was": self.lost[0], "is": self.now[0]}
        return {"file": self.path.name, "size_bytes": self.at, "lost_bytes": len(self.lost)}

    def put(self, data: bytes) -> None:
        """From `at` to the end, or in the place of one byte."""
        with self.path.open("r+b") as file:
            file.seek(self.at)
            file.write(data)
            if not self.now:
                file.truncate()
            os.fsync(file.fileno())


def durable_files(folder: Path) -> list[Durable]:
    """When what was synced nobody knows here: where there is one file alone, its first half is taken for older than the
    rest."""
    sizes = {str(path.relative_to(folder)): path.stat().st_size for path in folder.rglob("*") if path.is_file()}
    return [Durable(path, size, size // 2 if len(sizes) == 1 else 0) for path, size in sizes.items()]


def damage(folder: Path, wound: Wound) -> FileDamage:
    """What it did."""
    path = folder / wound.path
    lost = path.read_bytes()[wound.byte :]
    if wound.bit is None:
        done = FileDamage(path, wound.byte, lost, b"")
    else:
        done = FileDamage(path, wound.byte, lost[:1], bytes([lost[0] ^ 1 << wound.bit]))
    done.put(done.now)
    return done


def repair(done: FileDamage) -> bool:
    """Whether it could be: a file that has been removed, or written to since, is left alone."""
    if not done.path.exists():
        return False
    content = done.path.read_bytes()
    untouched = content[done.at : done.at + 1] == done.now if done.now else len(content) == done.at
    if untouched:
        done.put(done.lost)
    return untouched


class LocalDisks(HarmedDisks):
    """`Disks`, as far as it goes."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System) -> None:
        super().__init__(world, nodes, system)
        self._damages: dict[str, list[FileDamage]] = {}

    async def slow(self, names: Collection[str], sync_s: float) -> Evidence:
        return evidence({}, [_CANNOT])

    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence:
        return evidence({}, [_CANNOT])

    async def verify_healed(self) -> Evidence:
        damaged = {name: [done.path.name for done in damages] for name, damages in self._damages.items()}
        return evidence(damaged, [f"{name}: {', '.join(paths)} is damaged" for name, paths in damaged.items()])

    async def _durable(self, node: Node) -> Sequence[Durable]:
        return await asyncio.to_thread(durable_files, Path(node.layout.data))

    async def _wound(self, node: Node, wound: Wound) -> Details:
        done = await asyncio.to_thread(damage, Path(node.layout.data), wound)
        self._damages.setdefault(node.name, []).append(done)
        return done.words()

    async def _mend(self, node: Node) -> Details:
        """The last damage first, as each stands on those before it."""
        damages, repaired = self._damages.get(node.name, []), []
        while damages:
            try:
                if await asyncio.to_thread(repair, damages[-1]):
                    repaired.append(damages[-1].path.name)
            except OSError as error:
                raise Trouble(f"{node.name}: {damages[-1].path} could not be repaired: {error}") from error
            damages.pop()
        self._damages.pop(node.name, None)
        return {"repaired": repaired}
