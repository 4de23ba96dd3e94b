"""Backend-independent interfaces: a node, the connection that controls it, and the faults it supports."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.plugins.node.capabilities import Version
from raftstorm.harness.plugins.node.client_access import CLIENT_GROUPS, ClientService
from raftstorm.harness.plugins.node.layout import IMAGE, Layout
from raftstorm.results.storage.masking import known_secrets

Address = tuple[str, int]


class CommandResult(NamedTuple):
    exit_code: int
    stdout: str
    stderr: str


class CallResult(NamedTuple):
    value: Any
    error: str | None = None
    """The message of the exception that the function has raised, if any."""


class Control(Protocol):
    """A persistent connection to one node. All methods raise ControlError if the connection or the host is lost."""

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        """Runs a shell command, as root except on the local backend. A non-zero exit code is returned, not raised."""

    async def call(self, python: str, function: str, arguments: Sequence[Any], *, timeout_s: float) -> CallResult:
        """Calls "MODULE:FUNCTION" in the node's agent (on_nodes/agent.py), which `python` runs."""

    async def read_file(self, path: str) -> bytes: ...
    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None: ...


class RestartPolicy(NamedTuple):
    """When a server that has exited is started again. By default it never is."""

    on_failure: bool = False
    on_success: bool = False
    max_restarts: int | None = None

    def allows(self, exit_code: int | None, restarts: int) -> bool:
        exhausted = self.max_restarts is not None and restarts >= self.max_restarts
        return not exhausted and (self.on_success if exit_code == 0 else self.on_failure)


class ManagedServer(Protocol):
    """A server that the backend runs instead of the system, such as a compose service."""

    async def start(self, node: Node) -> int:
        """Starts the server unless it is running, and returns its main pid. Raises ServerEnded or ControlError."""

    async def execute(self, argv: Sequence[str], *, timeout_s: float) -> CommandResult:
        """Runs a program beside the server, with its files, user and environment. Raises CannotRun."""

    @property
    def stop_settings(self) -> tuple[str | None, float | None]:
        """The server's stop signal and its grace period in seconds. None leaves either to the system."""

    @property
    def upgradable(self) -> bool:
        """True if `--upgrade-to` applies to this server."""

    async def select(self, version: Version) -> None:
        """Switches the stopped server's image, and keeps its data. Raises ControlError."""

    async def image_name(self) -> str:
        """Returns the name of the image that the server has now. Raises ControlError."""

    @property
    def restart_policy(self) -> RestartPolicy: ...

    async def reset(self, environment: Mapping[str, str]) -> None:
        """Empties the stopped server's data directory, and adds variables to its environment. Raises ControlError."""

    async def log_tail(self) -> str: ...

    async def mirror_log(self) -> str:
        """Returns the path of a file on the node that receives the server's output from now on. Raises ControlError."""

    async def exits(self, now: Callable[[], int]) -> list[ServerExit]:
        """Returns all of the server's exits so far, in order, timed by the clock `now`. Raises CannotRun."""


@dataclass(frozen=True)
class Node:
    """The machine that runs one server.

    Its methods identify a port by the standard number that the system declares for it."""

    name: str
    host: str
    port: int
    """With `host`, the address at which the harness reaches the main client port."""
    peer_address: str
    """The `host:port` at which other nodes reach the main peer port."""
    control: Control
    layout: Layout = IMAGE
    routes: Mapping[Address, Address] = field(default_factory=dict, compare=False, repr=False)
    """Maps each client address inside the cluster to one that the harness can reach. All nodes share this table."""
    relay_ports: Mapping[int, int] = field(default_factory=dict, compare=False)
    """Maps listening ports to the ports that peers connect to instead, on backends with a relay."""
    server: ManagedServer | None = None
    starting: asyncio.Lock = field(default_factory=asyncio.Lock, compare=False, repr=False)
    """Held while the server is being started, which a fault and the watchdog may attempt at the same time."""
    client_service: ClientService | None = field(default=None, compare=False, repr=False)
    """The client program, if it runs inside the cluster's network."""
    client_views: Mapping[str, Mapping[str, Node]] = field(default_factory=dict, compare=False, repr=False)
    """In a run with client faults, all nodes by name as each group of clients reaches them."""
    client_group: str = ""
    """The group whose view this is, if it is one of `client_views`."""
    command: list[str] = field(default_factory=list, compare=False, repr=False)
    """The variables and arguments with which the server was last started."""
    entry_point: list[str] = field(default_factory=list, compare=False, repr=False)
    """The arguments that start the server, if the system's `install` chooses them for its `start`."""
    stopped_ns: list[int] = field(default_factory=list, compare=False, repr=False)
    """When faults have ended the server since the harness last started it."""
    environment: dict[str, str] = field(default_factory=dict, compare=False, repr=False)
    """The variables that a compose file gives the server."""
    configuration: str = field(default="", compare=False, repr=False)
    """The text of the files that a compose file mounts for the server, followed by its variables and its command."""
    proxy: bool = field(default=False, compare=False, repr=False)
    """True if it is a proxy, so that another connection may lead to another server."""
    direct_routes: Mapping[Address, Address] = field(default_factory=dict, compare=False, repr=False)
    """Maps published ports to the containers' own addresses, if this machine can reach those. All nodes share it."""
    mounts: Mapping[str, bool] = field(default_factory=dict, compare=False, repr=False)
    """The mount points of a compose service, each with whether its files survive a restart. A tmpfs's do not."""
    join_environment: dict[str, str] = field(default_factory=dict, compare=False, repr=False)
    """The client's `join_environment`, once the node has been emptied. `start_server` adds it to the server's."""
    tracer_environment: dict[str, str] = field(default_factory=dict, compare=False, repr=False)
    """The variables with which a bundled node records the code that it runs."""

    def seen_by(self, process: int) -> Node:
        """Returns the node as a workload's process reaches it."""
        return self.client_views[CLIENT_GROUPS[process % 2]][self.name] if self.client_views else self

    def client_endpoint(self, port: int) -> Address:
        """Returns the address at which the harness reaches one of the system's `client_ports`. Raises LookupError."""
        return self.resolve(self.name, self.layout.listen_port(port))

    def conceal(self, name: str, value: str) -> str:
        """Returns a value that a client has read from the node's files, and masks it if its name looks secret."""
        known_secrets().add_variables({name: value})
        return value

    def direct_address(self, host: str, port: int) -> Address:
        """Returns an address that leads to the same server as this one, if possible without Docker's proxy.

        It need not be on loopback, which matters to a certificate, a Host header or a setting such as NO_PROXY."""
        return self.direct_routes.get((host, port), (host, port))

    def peer_endpoint(self, port: int) -> Address:
        """Returns the address at which other nodes reach one of the system's `peer_ports`."""
        listening = self.layout.listen_port(port)
        return self.peer_address.rpartition(":")[0], self.relay_ports.get(listening, listening)

    def resolve(self, host: str, port: int) -> Address:
        """Translates an address that a server advertises, for any member, into one that the harness can reach.

        Raises LookupError for an unknown address, which might belong to a server outside the test.
        """
        address = (host.lower().rstrip("."), int(port))
        if address == (self.host, self.port) or address in self.routes.values():
            return address
        if address not in self.routes:
            raise LookupError(f"{host}:{port} is not a client address of this cluster; is {port} in `client_ports`?")
        return self.routes[address]
