"""Copies the files that the servers of a failed run wrote to nodes/NAME/data."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any, Final

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.backend import Cluster, ProvidesServers
from raftstorm.harness.plugins.node import Node
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.storage.store import DATA, RunFolder

MAX_BYTES: Final = 200_000_000
"""The limit for each node."""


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

    def add(self, name: str, content: bytes) -> None:
        """Raises OSError."""
        written = content.rstrip(b"\0")  # preallocated space stays a hole, and does not count
        if mask(written, foreign=True) != written or mask(name) != name:
            self.omitted[name] = "has a masked value"
            return
        path = self._directory / name
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as file:
            file.write(written)
            file.truncate(len(content))
        self._bytes_left -= len(written)
        self.sizes[encodable(name)] = len(content)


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
    found = await node.control.run(f"find {shlex.quote(node.layout.data)}/ -type f -printf '%s %P\\0'")
    entries = (entry.split(" ", 1) for entry in found.stdout.split("\0")[:-1])
    for size, name in sorted((int(size), name) for size, name in entries):
        if copy.admits(name, size):
            try:
                copy.add(name, await node.control.read_file(f"{node.layout.data}/{name}"))
            except CannotRun:
                copy.omitted[name] = "could not be read"
                await node.control.run("true")  # raises if the node is gone, rather than just this file
