"""Layouts: where things are on a node, and how its server runs. This is everything that a system has to know about a
place.

A place gives every node a layout, and creates the folders before a system is installed. `code` already has the bundled
node, and `tools` the scripts from node_image/bin. The default layout is that of the node image; `under` puts all
folders below another one, for nodes that share a machine.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

CLIENT_PORT: Final = 8000
PEER_PORT: Final = 7000
"""Ports of nodes that have an address of their own: all use the same."""


@dataclass(frozen=True, kw_only=True)
class Layout:
    """Paths are absolute, on the node."""

    config: str = "/etc/raftstorm"
    data: str = "/var/lib/raftstorm"
    logs: str = "/var/log/raftstorm"
    state: str = "/run/raftstorm"
    """Files that need not survive the machine: the server's pid, the clock's control file. Best in memory."""
    code: str = "/opt/raftstorm"
    """The folder with the package node_image, and with what a system brings."""
    tools: str = "/usr/local/bin"
    """The folder with the scripts node-start and node-pid."""
    python: str = "python3"
    faketime: str = "/usr/local/lib/raftstorm/libfaketime.so.1"
    listen: str = "0.0.0.0"
    """The address that servers listen on, for clients and peers."""
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT
    clock_rate: float = 1.0
    """How many seconds the server's monotonic clock counts in a true second (harness/run/config/clock_drift.py)."""

    @property
    def clock_file(self) -> str:
        """The file from which the server's libfaketime reads its offset. node-start creates it if it is missing."""
        return f"{self.state}/faketime"

    @property
    def folders(self) -> tuple[str, ...]:
        """The folders that a place creates."""
        return (self.config, self.data, self.logs, self.state, self.code)


IMAGE: Final = Layout()
"""The layout of the node image."""


def under(prefix: str, **others: Any) -> Layout:
    """A layout with all folders below `prefix`. `others`: the fields of Layout that are not folders, and folders that
    are elsewhere."""
    folders = {name: f"{prefix}/{name}" for name in ("config", "data", "logs", "state", "code", "tools")}
    return Layout(**{**folders, "faketime": f"{prefix}/tools/libfaketime.so.1", **others})
