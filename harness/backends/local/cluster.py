"""A cluster of processes on this machine.

The nodes reach each other through the *relay* (relay/), a proxy process that applies the network faults.
"""

from __future__ import annotations

import asyncio
import compileall
import errno
import os
import platform
import shlex
import socket
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import SystemRandom
from tempfile import TemporaryDirectory
from typing import Final, get_args

from raftstorm.harness.backends.clock_setup import DEFAULT_CLOCKS, ClockSetup
from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.backends.local import faulty_disk, run_directories
from raftstorm.harness.backends.local.faulty_disk import LocalDisks
from raftstorm.harness.backends.local.packet_faults import LocalPackets, LocalResets
from raftstorm.harness.backends.local.partitions import RelayBarrier, RelayBypassDetector
from raftstorm.harness.backends.local.relay.connection import LINUX_SEND_TIMEOUT_S
from raftstorm.harness.backends.local.relay.control_protocol import NodeConfig, SetSendTimeout, Start
from raftstorm.harness.backends.local.relay_client import RelayClient, start_relay
from raftstorm.harness.backends.local.run_processes import NODE, RUN
from raftstorm.harness.backends.prerequisites import check_script, describe_missing
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.errors import CannotRun, HelperFailed
from raftstorm.harness.on_nodes.server_launch import PID_FILE
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Address, Node
from raftstorm.harness.plugins.node.bundle import shipped_source
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.node.layout import ClockSkew, DeclaredPorts, Layout, under
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.partitions import ShellNetwork
from raftstorm.harness.world import World
from raftstorm.python_child import python_argv

_ALWAYS_PRESENT: Final = ("python3-msgpack",)
"""Prerequisites that raftstorm itself depends on. Skipping their check saves 0.2 s."""
_PROBES: Final = "127.83.0"
_MEASUREMENTS: Final = "127.83.1"
"""The prefixes of the source addresses of reachability probes and of link measurements. Servers connect from
127.0.0.1, so the relay can tell the three apart."""

HOST: Final = "127.0.0.1"
_FIRST_PORT: Final = 10_000
_EPHEMERAL: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")
_DEFAULT_EPHEMERAL: Final = 32_768
_MAX_ATTEMPTS: Final = 1_000


class LocalCluster(Cluster):
    """A cluster whose nodes are local processes. `keep` protects them from the next run's cleanup."""

    def __init__(
        self,
        name: str,
        node_names: Sequence[str],
        *,
        prerequisites: Mapping[str, str] | None = None,
        keep: bool = False,
        faulty_disks: bool = False,
        clock_rates: Mapping[str, float] | None = None,
        ports: Mapping[str, DeclaredPorts] | None = None,
        clocks: ClockSetup = DEFAULT_CLOCKS,
    ) -> None:
        self._clocks = clocks
        self._declared_ports = defaultdict(DeclaredPorts, ports or {})
        self._name = name
        self._node_names = tuple(node_names)
        self._prerequisites = prerequisites or {}
        self._keep = keep
        self._faulty_disks = faulty_disks
        self._clock_rates = clock_rates or {}
        self._probe_addresses = {name: f"{_PROBES}.{number}" for number, name in enumerate(node_names, 1)}
        self._measuring_addresses = {name: f"{_MEASUREMENTS}.{number}" for number, name in enumerate(node_names, 1)}
        self._folder: Path | None = None
        self._ports = Ports()
        self._relay: RelayClient | None = None
        self._nodes: tuple[Node, ...] = ()

    @property
    def nodes(self) -> Sequence[Node]:
        return self._nodes

    @property
    def engine(self) -> str:
        return f"local processes, {platform.system()} {platform.release()}, Python {platform.python_version()}"

    def capabilities(self, world: World, system: System) -> Capabilities:
        assert self._relay is not None, "the cluster has not been brought up"
        self._relay.send(SetSendTimeout(traits(system).tcp_user_timeout_s or LINUX_SEND_TIMEOUT_S))
        common = capabilities(world, self._nodes, system, faulty_disks=self._faulty_disks)
        layouts = [node.layout for node in self._nodes]
        ports = {port for layout in layouts for port in (layout.client_port, layout.peer_port, *layout.ports.values())}
        detector = RelayBypassDetector(str(self._folder), ports)
        return replace(
            common,
            network=ShellNetwork(world, self._nodes, RelayBarrier(self._relay, self._probe_addresses), detector),
            disks=common.disks or LocalDisks(world, self._nodes, system),
            resets=LocalResets(world, self._relay),
            packets=LocalPackets(world, self._nodes, self._relay, self._measuring_addresses),
        )

    async def up(self) -> None:
        check_platform()
        names = [name for name in self._prerequisites if name not in _ALWAYS_PRESENT]
        if names:
            await check_prerequisites({name: self._prerequisites[name] for name in names})
        try:
            await self._up()
        except BaseException:
            await self.down()
            raise

    async def down(self) -> None:
        self._ports.close()
        self._nodes = ()
        relay, self._relay = self._relay, None
        folder, self._folder = self._folder, None
        if relay is not None:
            await relay.end()
        if folder is not None:
            await asyncio.to_thread(run_directories.remove, folder)

    async def check_helpers(self) -> None:
        for node in self._nodes:
            if isinstance(node.control, LocalControl) and not await asyncio.to_thread(node.control.has_mounts):
                raise HelperFailed(f"raftstorm's disk process on {node.name} exited.", disk_of=node.name)
        if self._relay is not None:
            self._relay.check_running()

    def detach(self) -> None:
        self._ports.close()
        if self._relay is not None:
            self._relay.detach()

    def shell_command(self, node: Node) -> str:
        command = f"cd {shlex.quote(str(Path(node.layout.data).parent))} && $SHELL"
        prefix = node.control.through if isinstance(node.control, LocalControl) else ()
        return shlex.join([*prefix, "sh", "-c", command]) if prefix else command

    async def _up(self) -> None:
        self._folder = folder = run_directories.claim(self._name, keep=self._keep)
        source = shipped_source()
        layouts = {name: self._layout(folder, name, source) for name in self._node_names}
        configs = {name: self._relay_config(name, layout) for name, layout in layouts.items()}
        start = Start(str(folder), configs, stay=self._keep)
        relay_startup = asyncio.ensure_future(start_relay(start, {**os.environ, RUN: str(folder)}))
        try:
            await asyncio.to_thread(_make_folders, list(layouts.values()), source)
        finally:
            self._relay, relay_ports = await relay_startup  # even after an error, so that `down` can end the relay
        await self._create_nodes(folder, layouts, relay_ports)

    async def _create_nodes(self, folder: Path, layouts: Mapping[str, Layout], relay_ports: Mapping[int, int]) -> None:
        """`relay_ports` maps each server's peer port to the relay's port that forwards to it."""
        controls = await gather_all([self._control(folder, name, layout) for name, layout in layouts.items()])
        routes = self._routes(layouts, relay_ports)
        self._nodes = tuple(
            Node(
                name=name,
                host=HOST,
                port=layout.client_port,
                peer_address=f"{HOST}:{relay_ports[layout.peer_port]}",
                control=control,
                layout=layout,
                routes=routes,
                relay_ports=relay_ports,
            )
            for (name, layout), control in zip(layouts.items(), controls, strict=True)
        )
        self._nodes = await self._clocks.install(self._nodes)

    def _routes(self, layouts: Mapping[str, Layout], relay_ports: Mapping[int, int]) -> dict[Address, Address]:
        """Returns routes that lead clients directly to the servers, even if a server advertises a peer's relay port."""
        routes = {}
        for name, layout in layouts.items():
            for port in self._declared_ports[name].client_listeners(layout):
                for host in (name, HOST, "localhost"):
                    routes[host, port] = (HOST, port)
                    if port in relay_ports:
                        routes[host, relay_ports[port]] = (HOST, port)
        return routes

    async def _control(self, folder: Path, name: str, layout: Layout) -> LocalControl:
        tags = {RUN: str(folder), NODE: name}
        if not self._faulty_disks:
            return LocalControl(name, tags)
        return await faulty_disk.mount(name, tags, layout)

    def _relay_config(self, name: str, layout: Layout) -> NodeConfig:
        return NodeConfig(
            peer_ports=self._declared_ports[name].peer_listeners(layout),
            pid_file=f"{layout.state}/{PID_FILE}",
            probe_address=self._probe_addresses[name],
            measuring_address=self._measuring_addresses[name],
        )

    def _layout(self, folder: Path, name: str, source: Path) -> Layout:
        layout = under(
            str(folder / name),
            tools=str(source / "bin"),
            python=sys.executable,
            listen=HOST,
            client_port=self._ports.reserve(),
            peer_port=self._ports.reserve(),
            clock_rate=self._clock_rates.get(name, 1.0),
        )
        return self._declared_ports[name].assign(layout, self._ports.reserve)


def check_platform() -> None:
    """Raises CannotRun if this platform cannot run the local backend."""
    if platform.system() != "Linux" or not Path("/proc/self/environ").exists():
        raise CannotRun("The local backend needs Linux with /proc: use --cluster docker.")


async def check_prerequisites(prerequisites: Mapping[str, str]) -> None:
    """Raises CannotRun if this machine lacks one of the system's prerequisites."""
    nodes_python = f'python3() {{ {shlex.join(python_argv())} "$@"; }}'
    result = await LocalControl("here", {}).run(f"{nodes_python}\n{check_script(prerequisites)}")
    if lacks := describe_missing(prerequisites, result.stdout):
        raise CannotRun(f"This machine cannot run a node: {lacks}.")


async def check_clock_skew() -> None:
    """Raises CannotRun unless every method of clock skew passes its test on this machine."""
    with TemporaryDirectory(prefix="raftstorm-clock-") as directory:
        layout = under(
            directory,
            code=directory,
            faketime=f"{directory}/faketime.so",
            tools=str(shipped_source() / "bin"),
            python=sys.executable,
        )
        node = Node("this machine", HOST, 0, "", LocalControl("this machine", {}), layout)
        for method in get_args(ClockSkew):
            await ClockSetup(method).install([node])


def _make_folders(layouts: Sequence[Layout], source: Path) -> None:
    """Creates the node directories. The sources are linked and compiled once, instead of by every server."""
    compileall.compile_dir(source, quiet=2)
    for layout in layouts:
        for folder in layout.folders:
            Path(folder).mkdir(parents=True)
        (Path(layout.code) / source.name).symlink_to(source)


class Ports:
    """Reserves loopback ports for one run, so that they are still free when a killed server restarts.

    The ports lie below the ephemeral range, and the harness keeps them bound without listening. A server can still bind
    them with SO_REUSEADDR."""

    def __init__(self) -> None:
        self._bound: list[socket.socket] = []

    def reserve(self) -> int:
        """Reserves a free port. Raises CannotRun."""
        random = SystemRandom()
        end = _first_ephemeral()
        for _ in range(_MAX_ATTEMPTS):
            bound = _bind(random.randrange(_FIRST_PORT, end))
            if bound is not None:
                self._bound.append(bound)
                port: int = bound.getsockname()[1]
                return port
        raise CannotRun(f"No port is free on {HOST} between {_FIRST_PORT} and {end}.")

    def close(self) -> None:
        for bound in self._bound:
            bound.close()
        self._bound.clear()


def _bind(port: int) -> socket.socket | None:
    bound = socket.socket()
    try:
        bound.bind((HOST, port))
    except OSError as error:
        bound.close()
        if error.errno in (errno.EADDRINUSE, errno.EACCES):
            return None
        raise CannotRun(f"Cannot bind a port on {HOST}: {error.strerror}.") from error
    # Set only after binding, so that the server can share the port but another run cannot.
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return bound


def _first_ephemeral() -> int:
    with suppress(OSError, ValueError):
        return max(int(_EPHEMERAL.read_text("ascii").split()[0]), _FIRST_PORT + 1_000)
    return _DEFAULT_EPHEMERAL
