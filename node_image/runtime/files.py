"""File I/O and durability in the data directory.

A `Write` stays in this process's memory. `Sync` writes the buffered data and calls fdatasync in a separate thread, so
heartbeats continue while the disk works. A killed process therefore loses exactly the unsynced data, as in a power
failure. Writing earlier would hide missing syncs, because the kernel keeps a killed process's writes. Snapshots have
their own thread, so that a large one does not delay the log.

A failed write or fsync ends the process. After a failed fsync the kernel may drop the data and report success next
time, so retrying is unsafe. The next process may still read that data from the cache, so it rewrites its last segment.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Final

_TEMPORARY: Final = ".tmp"

Job = Callable[[], None]


class Worker:
    """A thread that runs jobs in order. On the first OSError it calls `failed` and stops."""

    def __init__(self, name: str, failed: Callable[[OSError], None]) -> None:
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._failed = failed
        self._thread = Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, job: Job) -> None:
        self._jobs.put(job)

    def close(self) -> None:
        """Waits for all submitted jobs to finish."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        try:
            while (job := self._jobs.get()) is not None:
                job()
        except OSError as error:
            self._failed(error)


class Files:
    """The data directory. The `synced` and `failed` callbacks run in worker threads."""

    def __init__(self, folder: Path, synced: Callable[[int], None], failed: Callable[[OSError], None]) -> None:
        """Opens the data directory, creating it if necessary. Raises OSError on failure."""
        folder.mkdir(parents=True, exist_ok=True)
        self._folder = folder
        self._synced = synced
        self._buffers: dict[str, bytearray] = {}
        self._descriptors: dict[str, int] = {}
        """The descriptors of the files being appended to. Only the log thread uses them."""
        self._log = Worker("log", failed)
        self._snapshots = Worker("snapshots", failed)

    def read(self) -> dict[str, bytes]:
        """Returns the content of every file by name, after deleting unfinished replacements."""
        for unfinished in self._folder.glob("*" + _TEMPORARY):
            unfinished.unlink()
        return {path.name: path.read_bytes() for path in sorted(self._folder.iterdir()) if path.is_file()}

    def write(self, file: str, data: bytes) -> None:
        self._buffers.setdefault(file, bytearray()).extend(data)

    def sync(self, file: str, token: int) -> None:
        """Calls `synced(token)` once all earlier writes to the file are durable."""
        data = self._buffers.pop(file, b"")
        self._log.submit(partial(self._append, file, data, token))

    def replace(self, file: str, data: bytes, token: int) -> None:
        """Atomically replaces the file's content and calls `synced(token)` once that is durable."""
        self._snapshots.submit(partial(self._replace, file, data, token))

    def remove(self, file: str) -> None:
        self._buffers.pop(file, None)
        self._log.submit(partial(self._remove, file))

    def truncate(self, file: str, size: int) -> None:
        """Truncates a file synchronously, because recovery depends on it. Raises OSError on failure."""
        with open(self._folder / file, "r+b") as opened:
            opened.truncate(size)
            os.fsync(opened.fileno())

    def close(self) -> None:
        """Writes and syncs any buffered data, then stops the threads."""
        while self._buffers:
            self._log.submit(partial(self._append, *self._buffers.popitem(), None))
        self._log.close()
        self._snapshots.close()
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])

    def _append(self, file: str, data: bytes | bytearray, token: int | None) -> None:
        descriptor = self._descriptors.get(file)
        if descriptor is None:
            descriptor = self._descriptors[file] = self._open(file)
        _write_all(descriptor, data)
        os.fdatasync(descriptor)
        if token is not None:
            self._synced(token)

    def _open(self, file: str) -> int:
        path = self._folder / file
        descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o644)
        # An earlier process may have failed to sync the content or the name.
        if os.fstat(descriptor).st_size:
            with path.open("r+b") as existing:
                existing.write(path.read_bytes())
        _sync_folder(self._folder)
        return descriptor

    def _replace(self, file: str, data: bytes, token: int) -> None:
        temporary = self._folder / (file + _TEMPORARY)
        with open(temporary, "wb", buffering=0) as opened:
            _write_all(opened.fileno(), data)
            os.fsync(opened.fileno())
        os.replace(temporary, self._folder / file)
        _sync_folder(self._folder)
        self._synced(token)

    def _remove(self, file: str) -> None:
        descriptor = self._descriptors.pop(file, None)
        if descriptor is not None:
            os.close(descriptor)
        (self._folder / file).unlink(missing_ok=True)


def _write_all(descriptor: int, data: bytes | bytearray) -> None:
    left = memoryview(data)
    while left:
        left = left[os.write(descriptor, left) :]


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
