"""A simulated disk that keeps synced data, and after a crash an arbitrary part of the rest.

    written (process memory) -> flushed (a sync has begun) -> durable (the sync is complete)

A kill loses unflushed data, and either all or none of the flushed data that is not durable. A power failure can lose
any suffix of that data, any of its sectors (which then read as zeros), files that were never synced, and the latest
removals. An atomic replacement in progress either happens or does not.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from raftstorm.harness.plugins.node.capabilities import Corruption, DiskFailure
from raftstorm.harness.shell.disk_faults import ANY, SyncedFile, choose_damage

SECTOR_BYTES: Final = 512


@dataclass
class _File:
    """A simulated file: its content, and how much of it has reached each stage (settled <= durable <= kernel <=
    flushed <= len(data))."""

    data: bytearray = field(default_factory=bytearray)
    flushed: int = 0
    kernel: int = 0
    """The length that is known to be in the page cache, and so survives any later kill."""
    durable: int = 0
    settled: int = 0
    """The durable length before the last sync that extended the file."""

    @classmethod
    def fully_synced(cls, data: bytes | bytearray) -> _File:
        return cls(bytearray(data), len(data), len(data), len(data))


@dataclass(frozen=True)
class Damage:
    """A bit flip or truncation at offset `byte`. `lost` holds the original bytes, for repair."""

    file: str
    byte: int
    lost: bytes
    corruption: Corruption


class DiskError(OSError):
    """A write or a sync failed."""


class Disk:
    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._files: dict[str, _File] = {}
        self._removed: list[tuple[str, _File]] = []
        self._replacing: list[tuple[str, bytes]] = []
        self.failing: set[DiskFailure] = set()
        self.syncs = 0
        self.tears = 0
        """Power failures that left part of an unsynced write."""
        self.lost_bytes = 0
        """Written bytes that were missing after a crash."""

    def read(self) -> dict[str, bytes]:
        """Returns the content of all files. Raises DiskError."""
        if self._files and DiskFailure.READS in self.failing:
            raise DiskError(f"{min(self._files)}: input/output error")
        return {name: bytes(file.data) for name, file in self._files.items()}

    def write(self, name: str, data: bytes) -> None:
        self._files.setdefault(name, _File()).data += data

    def begin_sync(self, name: str) -> int:
        """Flushes the file and returns its size. Raises DiskError."""
        file = self._files[name]
        if file.flushed < len(file.data):
            self._check_writable(name)
        file.flushed = len(file.data)
        self.syncs += 1
        return file.flushed

    def synced(self, name: str, size: int) -> None:
        """Completes a sync that began at this size. After a DiskError, the durable length is unknown."""
        file = self._files.get(name)
        if file is None:
            return
        if DiskFailure.SYNCS in self.failing:
            raise DiskError(f"{name}: input/output error")
        if file.durable == 0:
            self._removed.clear()
        if size > file.durable:
            file.settled, file.durable = file.durable, size
        file.kernel = max(file.kernel, size)

    def truncate(self, name: str, size: int) -> None:
        """Truncates the file and syncs it at once."""
        self.syncs += 1
        data = self._files[name].data
        self._files[name] = _File.fully_synced(data[:size])

    def remove(self, name: str) -> None:
        self._removed.append((name, self._files.pop(name)))

    def begin_replace(self, name: str, data: bytes) -> None:
        """Starts an atomic replacement. Raises DiskError."""
        self._check_writable(name)
        self._replacing.append((name, data))
        self.syncs += 1

    def replaced(self, name: str, data: bytes) -> None:
        """Completes an atomic replacement. Raises DiskError."""
        if DiskFailure.SYNCS in self.failing:
            raise DiskError(f"{name}: input/output error")
        self._replacing.remove((name, data))
        self._files[name] = _File.fully_synced(data)
        self._removed.clear()

    def can_tear(self, name: str) -> bool:
        """Returns whether a power failure can interrupt a sync of this file half way."""
        file = self._files.get(name)
        return file is not None and file.flushed - file.durable > 1

    def _check_writable(self, name: str) -> None:
        if DiskFailure.FULL in self.failing:
            raise DiskError(f"{name}: no space left on device")
        if DiskFailure.WRITES in self.failing:
            raise DiskError(f"{name}: input/output error")

    # Crashes

    def wipe(self) -> None:
        """Replaces the disk by an empty one."""
        self._files.clear()
        self._removed.clear()
        self._replacing.clear()

    def kill(self) -> None:
        """Discards the data that a killed process had not passed to the kernel."""
        self._end_replacements()
        for name, file in list(self._files.items()):
            self._keep(name, file, file.flushed if self._rng.random() < 0.5 else file.kernel)

    def lose_power(self, tear: str | None = None) -> None:
        """Discards a random part of the unsynced data. The write to the file `tear` survives only in part."""
        self._end_replacements()
        if tear is not None:
            self._tear_in_two(tear, self._files[tear])
        for name, file in self._removed[self._rng.randint(0, len(self._removed)) :]:
            self._files[name] = file
        self._removed.clear()
        for name, file in list(self._files.items()):
            self._tear(name, file)

    def _end_replacements(self) -> None:
        for name, data in self._replacing:
            if self._rng.random() < 0.5:
                self._files[name] = _File.fully_synced(data)
        self._replacing.clear()

    def _tear_in_two(self, name: str, file: _File) -> None:
        self.tears += 1
        file.settled = 0
        self._keep(name, file, self._rng.randint(file.durable + 1, file.flushed - 1))
        file.durable = file.kernel

    def _tear(self, name: str, file: _File) -> None:
        if file.durable == file.flushed:
            self._keep(name, file, file.durable)
            return
        file.settled = 0
        kept = 0 if file.durable == 0 and self._rng.random() < 0.5 else self._rng.randint(file.durable, file.flushed)
        self.tears += file.durable < kept
        self._keep(name, file, kept)
        if self._rng.random() < 0.3:
            self._lose_sectors(file)
        file.durable = file.kernel = file.flushed = len(file.data)

    def _keep(self, name: str, file: _File, size: int) -> None:
        self.lost_bytes += len(file.data) - size
        if size == 0 and file.durable == 0:
            del self._files[name]
            return
        del file.data[size:]
        file.flushed = file.kernel = size

    def _lose_sectors(self, file: _File) -> None:
        for sector in range(file.durable // SECTOR_BYTES, len(file.data) // SECTOR_BYTES + 1):
            begin, end = max(file.durable, sector * SECTOR_BYTES), min(len(file.data), (sector + 1) * SECTOR_BYTES)
            if begin < end and self._rng.random() < 0.4:
                file.data[begin:end] = bytes(end - begin)

    # Corruption

    def corrupt(self, corruption: Corruption, rng: Random, among: Sequence[str] = ANY) -> Damage | None:
        """Corrupts a durable file that matches a pattern in `among`. Returns None if no file is suitable."""
        files = [SyncedFile(name, file.durable, file.settled) for name, file in self._files.items()]
        target = choose_damage(files, corruption, rng, among)
        if target is None:
            return None
        name, byte, bit = target
        return self._cut_short(name, byte) if bit is None else self._flip(name, byte, bit)

    def _flip(self, name: str, byte: int, bit: int) -> Damage:
        data = self._files[name].data
        damage = Damage(name, byte, bytes(data[byte : byte + 1]), Corruption.BIT_FLIP)
        data[byte] ^= 1 << bit
        return damage

    def _cut_short(self, name: str, byte: int) -> Damage:
        data = self._files[name].data
        self._files[name] = _File.fully_synced(data[:byte])
        return Damage(name, byte, bytes(data[byte:]), Corruption.TRUNCATION)

    def repair(self, damage: Damage) -> None:
        """Undoes the damage, if the file still exists."""
        file = self._files.get(damage.file)
        if file is None:
            return
        if damage.corruption is Corruption.BIT_FLIP and damage.byte < len(file.data):
            file.data[damage.byte : damage.byte + 1] = damage.lost
        elif damage.corruption is Corruption.TRUNCATION and damage.byte == len(file.data):
            self._files[damage.file] = _File.fully_synced(file.data + damage.lost)
