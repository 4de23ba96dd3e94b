"""Backend-independent interfaces: a node, the connection that controls it, and the faults it supports."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple, Protocol

from raftstorm.harness.node.layout import IMAGE, Layout


class Finished(NamedTuple):
    """A command that ended."""

    exit_code: int
    stdout: str
    stderr: str


class Control(Protocol):
    """A held-open line to one node. All methods raise ControlError when the line or the host is gone."""

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> Finished:
        """Runs a shell command line: as root, but on `local`. A non-zero exit is returned, not raised."""

    async def read_file(self, path: str) -> bytes: ...
    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None: ...


@dataclass(frozen=True)
class Node:
    """A place for one server. `host`, `port`: where its client port can be reached from here; `peer_address`: the
    address at which other nodes reach it. What the server listens on is in `layout`."""

    name: str
    host: str
    port: int
    peer_address: str
    control: Control
    layout: Layout = IMAGE
