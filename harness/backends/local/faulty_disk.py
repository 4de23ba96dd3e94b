"""Mounts the FUSE disk of node_image/disk for local nodes.

Each node's commands run in a private mount namespace, so the mount is invisible to other processes and disappears with
the node.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.backends.docker.fuse_check import DEVICE
from raftstorm.harness.errors import DiskUnusable
from raftstorm.harness.on_nodes.disk_client import wait_until_mounted
from raftstorm.harness.on_nodes.files import tail
from raftstorm.harness.plugins.node import Control, Node
from raftstorm.harness.plugins.node.capabilities import DiskFailure, Evidence
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.disk_faults import CorruptibleDisks, Damage, SyncedFile
from raftstorm.harness.shell.execution import Details, FaultError, evidence
from raftstorm.harness.shell.server import error_summary
from raftstorm.harness.world import World

_MOUNT_TIMEOUT_S: Final = 60.0
"""The mount timeout. Mounting takes under a second unless the machine is overloaded."""

_UNSUPPORTED: Final = "local nodes write to this machine's own disk, which cannot be slow or fail for one of them"


@cache
def unavailable_reason() -> str | None:
    """Returns why faulty disks are unavailable on this machine, or None."""
    if os.geteuid() != 0:
        return "only root can mount their disks"
    if not Path(DEVICE).is_char_device():
        return f"there is no {DEVICE} on this machine (`modprobe fuse` creates it, if the kernel has FUSE)"
    return None


def _socket_from_code(layout: Layout) -> str:
    """Returns a relative path for the control socket, since socket paths are limited to about 100 bytes."""
    return os.path.relpath(f"{layout.state}/disk.sock", layout.code)


async def mount(name: str, variables: Mapping[str, str], layout: Layout) -> LocalControl:
    """Mounts a node's disk, and returns a control whose commands and files are in its namespace. Raises CannotRun."""
    control = LocalControl(name, variables)
    pid = await start_disk(name, control, layout, "unshare", "--mount", "--propagation", "private")
    if not await asyncio.to_thread(wait_until_mounted, layout.state):
        last_words = tail(f"{layout.logs}/disk.log", 1).strip() or "its log is empty"
        raise DiskUnusable(f"Could not mount the faulty disk of {name}: {last_words}.")
    enter = ["nsenter", f"--mount=/proc/{pid}/ns/mnt", "--"]
    return LocalControl(name, variables, enter, {layout.data: f"/proc/{pid}/root{layout.data}"})


async def start_disk(name: str, control: Control, layout: Layout, *through: str) -> int:
    """Starts the disk's process and returns its pid. Raises CannotRun."""
    store = f"{os.path.dirname(layout.state)}/data-store"
    log = f"{layout.logs}/disk.log"
    arguments = ["--store", store, "--mount", layout.data, "--control", _socket_from_code(layout)]
    serve = [*through, layout.python, "-B", "-m", "node_image.disk", *arguments]
    result = await control.run(
        f"mkdir {shlex.quote(store)} && cd {shlex.quote(layout.code)} || exit 1\n"
        f"setsid {shlex.join(serve)} < /dev/null > {shlex.quote(log)} 2>&1 &\n"
        "echo $!",
        timeout_s=_MOUNT_TIMEOUT_S,
    )
    if result.exit_code != 0:
        raise DiskUnusable(f"Could not mount the faulty disk of {name}: {error_summary(result)}.")
    return int(result.stdout.split()[0])


# Corrupts the data files of local nodes that have no FUSE disk. The original bytes are restored on healing.


@dataclass(frozen=True)
class FileDamage:
    """A corruption of a file: `replacement` overwrote `original` at `offset`.

    An empty `replacement` means truncation."""

    path: Path
    offset: int
    original: bytes
    replacement: bytes

    def describe(self) -> Details:
        if self.replacement:
            return {"file": self.path.name, "byte": self.offset, "was": self.original[0], "is": self.replacement[0]}
        return {"file": self.path.name, "size_bytes": self.offset, "lost_bytes": len(self.original)}

    def write(self, data: bytes) -> None:
        """Writes at the damaged offset, replacing one byte or the truncated tail."""
        with self.path.open("r+b") as file:
            file.seek(self.offset)
            file.write(data)
            if not self.replacement:
                file.truncate()
            os.fsync(file.fileno())


def synced_files(folder: Path) -> list[SyncedFile]:
    """Lists the data files that can be corrupted.

    Sync points are unknown on a plain disk, so if there is only one file, its first half is assumed to be durable."""
    sizes = {str(path.relative_to(folder)): path.stat().st_size for path in folder.rglob("*") if path.is_file()}
    return [SyncedFile(path, size, size // 2 if len(sizes) == 1 else 0) for path, size in sizes.items()]


def apply_damage(folder: Path, damage: Damage) -> FileDamage:
    """Corrupts a file and returns the record needed to undo it."""
    path = folder / damage.path
    original = path.read_bytes()[damage.byte :]
    if damage.bit is None:
        change = FileDamage(path, damage.byte, original, b"")
    else:
        change = FileDamage(path, damage.byte, original[:1], bytes([original[0] ^ 1 << damage.bit]))
    change.write(change.replacement)
    return change


def repair(change: FileDamage) -> bool:
    """Undoes the damage and returns True, unless the file has since been changed or removed."""
    if not change.path.exists():
        return False
    content = change.path.read_bytes()
    untouched = (
        content[change.offset : change.offset + 1] == change.replacement
        if change.replacement
        else len(content) == change.offset
    )
    if untouched:
        change.write(change.original)
    return untouched


class LocalDisks(CorruptibleDisks):
    """The disk faults that work on a plain directory, without a FUSE disk."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System) -> None:
        super().__init__(world, nodes, system)
        self._damages: dict[str, list[FileDamage]] = {}

    async def slow(self, names: Collection[str], sync_s: float) -> Evidence:
        return Evidence.refused(_UNSUPPORTED)

    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence:
        return Evidence.refused(_UNSUPPORTED)

    async def verify_healed(self) -> Evidence:
        damaged = {name: [change.path.name for change in damages] for name, damages in self._damages.items()}
        return evidence(damaged, [f"{name}: {', '.join(paths)} is damaged" for name, paths in damaged.items()])

    async def _synced_files(self, node: Node) -> Sequence[SyncedFile]:
        return await asyncio.to_thread(synced_files, Path(node.layout.data))

    async def _apply_damage(self, node: Node, damage: Damage) -> Details:
        change = await asyncio.to_thread(apply_damage, Path(node.layout.data), damage)
        self._damages.setdefault(node.name, []).append(change)
        return change.describe()

    async def _repair(self, node: Node) -> Details:
        """Undoes the damage in reverse order, since changes may overlap."""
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
