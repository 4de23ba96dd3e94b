"""The directories, ports and clock settings that a backend assigns to a node.

The backend creates the directories before the system is installed. The defaults describe the node image.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any, Final, Literal

CLIENT_PORT: Final = 8000
PEER_PORT: Final = 7000
"""The default peer port of nodes that have their own IP address."""

ARCS_FILE: Final = "coverage.jsonl"
"""The log in which a traced node records the code that it runs."""

ClockSkew = Literal["libfaketime", "vdso"]
"""The methods of skewing a server's wall clock (docs/internals/how-faults-work.md)."""


@dataclass(frozen=True, kw_only=True)
class Layout:
    """A node's directories and ports. Paths are absolute paths on the node."""

    config: str = "/etc/raftstorm"
    data: str = "/var/lib/raftstorm"
    logs: str = "/var/log/raftstorm"
    state: str = "/run/raftstorm"
    """The directory for runtime files, such as the pid and the clock offset. Ideally it is a tmpfs."""
    code: str = "/opt/raftstorm"
    """The server's working directory, which holds node_image and the system's uploads."""
    tools: str = "/usr/local/bin"
    """The folder with the programs of node_image/bin."""
    python: str = "python3"
    faketime: str = "/usr/local/lib/raftstorm/libfaketime.so.1"
    listen: str = "0.0.0.0"
    """The address that servers listen on, for clients and peers."""
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT
    clock_rate: float = 1.0
    """How many seconds the server's monotonic clock counts in a true second (harness/options/clock_drift.py)."""
    clock_skew: ClockSkew | None = "libfaketime"
    """None if the run has no clock faults, in which case servers start without any help."""
    ports: Mapping[int, int] = field(default_factory=dict, hash=False)
    """Maps the system's standard port numbers to the ports that the server must listen on."""
    supporting_ports: Sequence[int] | None = None
    """Set only if the node's role serves no clients. The system's `status` is not called for such a node. It is ready
    once its server listens on one of these ports or, if there are none, has connected to something."""
    data_optional: bool = False
    """True if the server may well have written nothing to its disk, so that a power failure only kills it."""
    stands_for_pid_1: bool = False
    """True if the server would be PID 1 in production, although it is not here."""
    dependencies: Sequence[str] = ()
    """For a server without data, the nodes that it needs. It may exit when one of them fails."""

    def listen_port(self, port: int) -> int:
        """Returns the port to listen on for one of the system's `client_ports` or `peer_ports`."""
        return self.ports.get(port, port)

    @property
    def clock_file(self) -> str:
        """The file from which the server's libfaketime reads its offset. The first start creates it."""
        return f"{self.state}/faketime"

    @property
    def clock_directory(self) -> str:
        """The directory of the clock launcher (harness/on_nodes/clock) and its control files."""
        return f"{self.code}/.clock"

    @property
    def clock_launcher(self) -> str:
        return f"{self.clock_directory}/launcher.pyz"

    def clock_command(self, action: str, *arguments: str) -> list[str]:
        return [self.python, "-S", "-E", self.clock_launcher, action, self.clock_directory, *arguments]

    @property
    def assertions(self) -> str:
        """The directory of the files to which the server's Antithesis SDK writes."""
        return f"{self.code}/.assertions"

    @property
    def folders(self) -> tuple[str, ...]:
        """The directories that the backend must create."""
        return (self.config, self.data, self.logs, self.state, self.code)


IMAGE: Final = Layout()
"""The layout of the node image."""


def under(prefix: str, **others: Any) -> Layout:
    """Returns a layout with all directories under `prefix`. `others` overrides individual fields."""
    folders = {name: f"{prefix}/{name}" for name in ("config", "data", "logs", "state", "code", "tools")}
    return Layout(**{**folders, "faketime": f"{prefix}/code/libfaketime.so.1", **others})


@dataclass(frozen=True)
class DeclaredPorts:
    """A system's standard port numbers. The first of each kind is the main one, and a port may be of both kinds.

    A system that declares nothing gets one client port and one peer port."""

    client: Sequence[int] = ()
    peer: Sequence[int] = ()
    supporting: bool = False
    """True if they belong to a node whose role serves no clients."""
    protocol: Sequence[int] = ()
    """The usual ports of the client's protocol, if `client` is only a default."""

    def assign(self, layout: Layout, allocate: Callable[[], int] | None = None) -> Layout:
        """Returns the layout with a listening port assigned to every declared port.

        The main ports use the layout's client and peer ports. Others come from `allocate`, or else keep their
        declared number if it is free."""
        ports = {}
        if self.peer:
            ports[self.peer[0]] = layout.peer_port
        if self.client:  # if one port is the main one of both kinds, it becomes the client port
            ports[self.client[0]] = layout.client_port
        for port in (*self.client, *self.peer):
            if port not in ports:
                taken = {layout.client_port, layout.peer_port, *ports.values()}
                ports[port] = allocate() if allocate else next(free for free in count(port) if free not in taken)
        peer_port = ports[self.peer[0]] if self.peer else layout.peer_port
        supporting_ports = (layout.client_port, peer_port) if self.supporting else None
        return replace(layout, ports=ports, peer_port=peer_port, supporting_ports=supporting_ports)

    def client_listeners(self, layout: Layout) -> list[int]:
        return [layout.client_port, *map(layout.listen_port, self.client[1:])]

    def peer_listeners(self, layout: Layout) -> list[int]:
        return [layout.peer_port, *map(layout.listen_port, self.peer[1:])]
