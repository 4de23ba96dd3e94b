"""Copies the files that the servers of a failed run wrote to nodes/NAME/data."""

from __future__ import annotations

import shlex
from pathlib import Path
from tarfile import DIRTYPE, SYMTYPE, TarFile, TarInfo
from typing import Any, Final

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.backend import Cluster, FileContent, ProvidesServers
from raftstorm.harness.plugins.node import Node
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.storage.store import DATA, RunFolder

MAX_BYTES: Final = 200_000_000
"""The limit for each node."""
CHUNK_BYTES: Final = 1 << 20


class DataCopy:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._bytes_left = MAX_BYTES
        self.sizes: dict[str, int] = {}
        self.omitted: dict[str, str] = {}
        """The reason for each file that was left out."""

    def admits(self, name: str, size: int) -> bool:
        if size > self._bytes_left:
            self.omitted[name] = f"over the limit of {MAX_BYTES // 10**6} MB"
        return size <= self._bytes_left and ".." not in Path(name).parts and not name.startswith("/")

    def add(self, name: str, content: FileContent) -> None:
        """Raises OSError."""
        if isinstance(content, bytes):
            self._write(name, {0: content.rstrip(b"\0")}, len(content))
        elif self.admits(name, 0):
            self._add_entry(name, *content)

    def _add_entry(self, name: str, entry: TarInfo, archive: TarFile | None) -> None:
        if entry.isdir():
            self._path(mask(name)).mkdir(exist_ok=True)
        elif entry.islnk() and (original := entry.linkname) in self.sizes:
            self._path(mask(name)).hardlink_to(self._directory / original)
            self.sizes[encodable(name)] = self.sizes[original]
        elif entry.isreg() and archive and (file := archive.extractfile(entry)):
            chunks = {}
            for offset in range(0, entry.size, CHUNK_BYTES):
                chunks[offset] = file.read(CHUNK_BYTES).rstrip(b"\0")
                if not self.admits(name, sum(map(len, chunks.values()))):
                    return
            self._write(name, chunks, entry.size)
        elif not entry.isdev():  # a socket, a pipe or a device holds no data
            self.omitted[name] = "was there before the run" if entry.isreg() else "a link"

    def _write(self, name: str, chunks: dict[int, bytes], size: int) -> None:
        """The zeros between the chunks, such as preallocated space, stay holes and do not count."""
        written = b"".join(chunks.values())
        if mask(written, foreign=True) != written or mask(name) != name:
            self.omitted[name] = "has a masked value"
            return
        with self._path(name).open("wb") as file:
            for offset, chunk in chunks.items():
                file.seek(offset)
                file.write(chunk)
            file.truncate(size)
        self._bytes_left -= len(written)
        self.sizes[encodable(name)] = size

    def _path(self, name: str) -> Path:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        (self._directory / name).parent.mkdir(parents=True, exist_ok=True)
        return self._directory / name


async def keep_data(cluster: Cluster, node: Node, folder: RunFolder) -> dict[str, Any]:
    """Returns the node's entry under `data` in run.json, which also has any error."""
    copy = DataCopy(folder.node_folder(node.name) / DATA)
    try:
        if isinstance(cluster, ProvidesServers):
            await cluster.read_data(node.name, copy.admits, copy.add)
        else:
            await _read_through_shell(node, copy)
    except (CannotRun, OSError) as error:
        copy.omitted["the remaining files"] = str(error)
    return {"files": copy.sizes, "omitted": copy.omitted}


async def _read_through_shell(node: Node, copy: DataCopy) -> None:
    """The data directory was empty when the run began. Small files come first, so that the most fit."""
    found = await node.control.run(f"find {shlex.quote(node.layout.data)}/ -mindepth 1 -printf '%s %y %P\\0'")
    entries = (entry.split(" ", 2) for entry in found.stdout.split("\0")[:-1])
    for size, kind, name in sorted((int(size), kind, name) for size, kind, name in entries):
        if kind in ("d", "l"):
            entry = TarInfo(name)
            entry.type = DIRTYPE if kind == "d" else SYMTYPE
            copy.add(name, (entry, None))
        elif kind == "f" and copy.admits(name, size):
            try:
                copy.add(name, await node.control.read_file(f"{node.layout.data}/{name}"))
            except CannotRun:
                copy.omitted[name] = "could not be read"
                await node.control.run("true")  # raises if the node is gone, rather than just this file
