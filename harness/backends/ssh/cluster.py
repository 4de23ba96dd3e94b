"""Deploys nodes to SSH hosts: connects, checks prerequisites, locks each host, installs, and tests connectivity.

Missing prerequisites are reported before any host is changed. A host is locked with a *claim* (host_lock.py), a file
that lists the run's resources before they exist, so that another run can remove them if this one is killed.
"""

from __future__ import annotations

import asyncio
import shlex
import socket
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Final

import msgspec

from raftstorm.harness.backends.clock_setup import DEFAULT_CLOCKS, ClockSetup
from raftstorm.harness.backends.control.ssh import SshControl
from raftstorm.harness.backends.docker.image.context import host_archive
from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.backends.ssh import host_lock
from raftstorm.harness.backends.ssh.connections import HostConnections
from raftstorm.harness.backends.ssh.host_lock import RUN_VARIABLE, Claim, new_claim, read_claim, run_helper
from raftstorm.harness.backends.ssh.host_watch import HostWatch
from raftstorm.harness.backends.ssh.inventory import Host, Inventory
from raftstorm.harness.backends.ssh.preflight import (
    DEFAULT_EPHEMERAL_PORTS,
    QUEUES_TEST,
    base_directory,
    check,
    query_host,
)
from raftstorm.harness.backends.ssh.remote_helper import reset_prefix
from raftstorm.harness.backends.uncancellable_tasks import gather_all, uninterruptible
from raftstorm.harness.errors import CannotRun, ControlError
from raftstorm.harness.on_nodes import disk_client, server_processes, sockets
from raftstorm.harness.on_nodes import service as service_program
from raftstorm.harness.on_nodes.archive import script
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Address, Node
from raftstorm.harness.plugins.node.capabilities import Capabilities, Link
from raftstorm.harness.plugins.node.layout import DeclaredPorts, under
from raftstorm.harness.plugins.system import Service, System, traits
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.connection_faults import ShellResets
from raftstorm.harness.shell.disk_faults import mark_seeded, sync_disk, wait_for_disk
from raftstorm.harness.shell.execution import FaultError, call
from raftstorm.harness.shell.firewall import PREFIX, Chains
from raftstorm.harness.shell.link_blocking import PacketFilter
from raftstorm.harness.shell.nfqueue_rules import Queueing
from raftstorm.harness.shell.packet_faults import ShellPackets
from raftstorm.harness.shell.partitions import ShellNetwork, direct_connections
from raftstorm.harness.shell.reachability_probe import (
    DEFAULT_PROBE_PORTS,
    MIN_RANGE_SIZE,
    REACHED,
    ProbePorts,
    free_ports,
    probe,
)
from raftstorm.harness.shell.server import log_path, run_checked, service_command
from raftstorm.harness.world import World

CONNECTIVITY_TIMEOUT_S: Final = 3.0
_ARCHIVE: Final = "sent.tar"
_QUEUE_NUMBERS: Final = range(8192, 65536)
"""The NFQUEUE numbers that a run may use. Other software usually picks low ones."""

_MAX_NAME_LENGTH: Final = 28
"""The longest name of a chain that iptables accepts."""


@dataclass
class _HostState:
    host: Host
    control: SshControl
    base: str = ""
    """The directory on the host that holds the claim and the run's files."""
    claim: Claim | None = None
    ephemeral_ports: tuple[int, int] = DEFAULT_EPHEMERAL_PORTS
    watch: HostWatch | None = None

    @property
    def held_claim(self) -> Claim:
        assert self.claim is not None, "the host has not been locked"
        return self.claim

    @property
    def folder(self) -> str:
        return self.held_claim.folder

    @property
    def label(self) -> str:
        return f"Host {self.host.name} ({self.host.address})"


class HostsCluster(Cluster):
    """A cluster whose nodes run on SSH hosts. `needs` lists the capabilities that the run's faults use."""

    def __init__(
        self,
        name: str,
        inventory: Inventory,
        *,
        needs: Collection[str] = (),
        prerequisites: Mapping[str, str] | None = None,
        notify: Callable[[str], object] = lambda message: None,
        keep: bool = False,
        clock_rates: Mapping[str, float] | None = None,
        ports: Mapping[str, DeclaredPorts] | None = None,
        clocks: ClockSetup = DEFAULT_CLOCKS,
        faulty_disks: bool = False,
        service: Service | None = None,
    ) -> None:
        self._faulty_disks = faulty_disks
        self._service = service
        self._clocks = clocks
        self._ports = defaultdict(DeclaredPorts, ports or {})
        self._name = name
        self._inventory = inventory
        self._needs = frozenset(needs)
        self._packet_filter = bool(self._needs & {"network", "packets", "resets"})
        self._prerequisites = prerequisites or {}
        self._notify = notify
        self._keep = keep
        self._clock_rates = clock_rates or {}
        self._connections: HostConnections | None = None
        self._states: list[_HostState] = []
        self._nodes: tuple[Node, ...] = ()
        self._probes = DEFAULT_PROBE_PORTS

    @property
    def nodes(self) -> Sequence[Node]:
        return self._nodes

    @property
    def engine(self) -> str:
        return f"SSH, {len(self._inventory.hosts)} hosts of {self._inventory.path}"

    def capabilities(self, world: World, system: System) -> Capabilities:
        return replace(
            capabilities(world, self._nodes, system, faulty_disks=self._faulty_disks),
            resets=self._resets(world) if "resets" in self._needs else None,
            network=self._network(world, system) if "network" in self._needs else None,
            packets=ShellPackets(world, self._nodes, self._create_queueing()) if "packets" in self._needs else None,
            triggers=None,
        )

    async def check_helpers(self) -> None:
        await gather_all([state.watch.check() for state in self._states if state.watch is not None])

    async def finish_startup(self) -> None:
        """Checks again where a service has its data, and syncs it, as Linux would have long before a power failure."""

        async def finish(node: Node) -> None:
            await run_checked(node, "use the service", service_command(node, "check_data"))
            if self._faulty_disks:
                await sync_disk(node)

        if self._service is not None:
            await gather_all(list(map(finish, self.nodes)))

    def _resets(self, world: World) -> ShellResets:
        chains = self._chains()
        ports = {port for node in self._nodes for port in self._ports[node.name].peer_listeners(node.layout)}
        return ShellResets(world, self._nodes, chain_name=lambda name: reset_prefix(chains.of(name)), ports=ports)

    def _network(self, world: World, system: System) -> ShellNetwork:
        barrier = PacketFilter(allow_replies=traits(system).sends_on_outbound_only, chains=self._chains())
        detector = FirewallBypassDetector(self._nodes, self._exempt_ports())
        return ShellNetwork(world, self._nodes, barrier, detector)

    def _create_queueing(self) -> Queueing:
        prefix = self._states[0].held_claim.chains.encode()
        number = _QUEUE_NUMBERS[int(sha256(prefix).hexdigest(), 16) % len(_QUEUE_NUMBERS)]
        return Queueing({node.name: node for node in self._nodes}, chains=self._chains(), number=number)

    def _chains(self) -> RunChains:
        return RunChains(self._states[0].held_claim.chains, exempt_ports=self._exempt_ports(), probes=self._probes)

    def _exempt_ports(self) -> list[int]:
        """Returns the ports that firewall rules exempt: SSH, and client ports that nodes do not use themselves."""
        clients = {port for node in self._nodes for port in self._ports[node.name].client_listeners(node.layout)}
        peers = {port for node in self._nodes for port in self._ports[node.name].peer_listeners(node.layout)}
        return sorted({state.host.port for state in self._states} | (clients - peers))

    def _routes(self, nodes: Sequence[Node]) -> dict[Address, Address]:
        """Maps each address that a server may advertise to the address at which clients reach it."""
        routes = {}
        for host, node in zip(self._inventory.hosts, nodes, strict=True):
            peer_ip = node.peer_address.rpartition(":")[0]
            for name in (host.address, host.name, host.peer_address, peer_ip):
                for port in self._ports[node.name].client_listeners(node.layout):
                    reachable_port = node.port if port == node.layout.client_port else port
                    routes[name.lower(), port] = (node.host, reachable_port)
        return routes

    def detach(self) -> None:
        self._notify(f"the hosts stay claimed until `raftstorm clean --inventory {self._inventory.path}`")

    def shell_command(self, node: Node) -> str:
        [host] = [host for host in self._inventory.hosts if host.name == node.name]
        key = ["-i", host.key_path] if host.key_path is not None else []
        config, address = (["-F", host.ssh_config[0]], host.ssh_config[1]) if host.ssh_config else ([], host.address)
        return shlex.join(["ssh", *config, "-p", str(host.port), *key, f"{host.user}@{address}"])

    async def up(self) -> None:
        try:
            await self._up()
        except BaseException:
            await self.down()
            raise

    async def down(self) -> None:
        """Cleans up every host, and reports those that are unreachable."""
        states, self._states, self._nodes = self._states, [], ()
        results = await asyncio.gather(*(_release_host(state, self._notify) for state in states))
        errors = [error for error in results if error is not None]
        if errors:
            self._notify(
                f"not everything could be removed: {' '.join(errors)} Once that is fixed, `raftstorm clean "
                f"--inventory {self._inventory.path}` removes the rest."
            )
        if self._connections is not None:
            connections, self._connections = self._connections, None
            await connections.close()

    async def _up(self) -> None:
        self._connections = HostConnections(self._inventory.hosts)
        self._states = [_HostState(host, self._connections.controls[host.name]) for host in self._inventory.hosts]
        await gather_all([self._preflight(state) for state in self._states])
        if "packets" in self._needs:
            self._probes = _probe_ports(self._states, self._ports.values())
        self._notify(f"using {', '.join(host.description for host in self._inventory.hosts)}")
        # Always in the same order, so that if two runs want the same hosts, one of them gets all.
        for state in sorted(self._states, key=lambda state: (state.host.address, state.host.port)):
            await uninterruptible(self._claim(state))
        self._nodes = await self._deploy_nodes()
        if "packets" in self._needs:
            await uninterruptible(gather_all([self._check_queues(state) for state in self._states]))

    async def _deploy_nodes(self) -> tuple[Node, ...]:
        nodes = []
        for state in self._states:
            name = state.host.name
            nodes.append(await _node(state, self._clock_rates.get(name, 1.0), self._ports[name]))
        nodes = await uninterruptible(gather_all(list(map(self._prepare, self._states, nodes))))
        placements = list(zip(self._states, nodes, strict=True))
        await gather_all([_check_client_port(state, node) for state, node in placements])
        await gather_all([_check_peer_ports(node, nodes) for node in nodes])
        routes = self._routes(nodes)
        return await uninterruptible(self._clocks.install([replace(node, routes=routes) for node in nodes]))

    async def _prepare(self, state: _HostState, node: Node) -> Node:
        state.watch = HostWatch(state.label, state.control)
        await _install(state, node)
        if self._service is not None:
            node = await _borrow_service(state, node, self._service)
        else:
            await _check_ports_are_free(state, node)
        if self._faulty_disks:
            state.watch.disk_pid = await faulty_disk.start_disk(node.name, state.control, node.layout)
            await wait_for_disk(node)
            if self._service is not None:
                await run_checked(node, "prepare the faulty disk", service_command(node, "restore_access"))
                await mark_seeded(node)
        return node

    async def _check_queues(self, state: _HostState) -> None:
        try:
            await self._create_queueing().self_test(state.host.name)
        except FaultError as error:
            raise CannotRun(
                f"{state.label} cannot queue packets, which packet faults need ({error}): load the kernel "
                "modules xt_NFQUEUE and nfnetlink_queue, or choose other faults with --nemesis."
            ) from error

    async def _preflight(self, state: _HostState) -> None:
        prerequisites = {**self._prerequisites, **(QUEUES_TEST if "packets" in self._needs else {})}
        facts = await query_host(state.control, state.host, prerequisites, packet_filter=self._packet_filter)
        check(facts, state.host)
        state.base, state.ephemeral_ports = base_directory(facts, state.host), facts.ports

    async def _claim(self, state: _HostState) -> None:
        """Locks a host for this run, first removing the leftovers of a dead run.

        Raises CannotRun if another run is using the host."""
        claim = new_claim(
            self._name, state.base, packets="packets" in self._needs, firewall=self._packet_filter, keep=self._keep
        )
        state.claim = claim  # recorded first, in case the connection breaks after the claim succeeds
        rival_claim = await host_lock.acquire(state.control, state.base, claim)
        if rival_claim is not None and _is_from_crashed_run(rival_claim):
            for note in (await host_lock.release(state.control, state.base, rival_claim)).get("notes", ()):
                self._notify(f"On {state.host.name}, {note}")
            self._notify(f"removed what a killed run had left on {state.host.name}: {_describe_claim(rival_claim)}")
            rival_claim = await host_lock.acquire(state.control, state.base, claim)
        if rival_claim is not None:
            state.claim = None
            raise CannotRun(
                f"{state.label} is in use by {_describe_claim(rival_claim)}: wait, or remove it with `raftstorm clean "
                f"--inventory {self._inventory.path}` (add --force if its owner seems alive)."
            )
        state.control.tags = {RUN_VARIABLE: claim.folder}


def _probe_ports(states: Sequence[_HostState], declared: Iterable[DeclaredPorts]) -> ProbePorts:
    """Chooses a range of probe ports that is free on all hosts. Raises CannotRun."""
    used = {port for state in states for port in (state.host.port, state.host.client_port, state.host.peer_port)}
    used |= {port for node in declared for port in (*node.client, *node.peer)}
    ports = free_ports([state.ephemeral_ports for state in states], used)
    if ports is None:
        ranges = ", ".join(
            f"{state.host.name} {state.ephemeral_ports[0]} to {state.ephemeral_ports[1]}" for state in states
        )
        raise CannotRun(
            f"Packet faults need {MIN_RANGE_SIZE} ports outside every host's ephemeral range ({ranges}): "
            "narrow net.ipv4.ip_local_port_range there, or choose other faults with --nemesis."
        )
    return ports


async def _release_host(state: _HostState, notify: Callable[[str], object]) -> str | None:
    """Releases a host. Returns an error message if that fails."""
    if state.claim is None:
        return None
    state.control.tags = {}  # the cleanup kills the processes that have the run's tag, so it must not have it itself
    try:
        removed = await uninterruptible(host_lock.release(state.control, state.base, state.claim.text(), by_owner=True))
    except ControlError as error:
        return str(error)
    finally:
        if state.watch is not None:
            await state.watch.close()
    for note in removed.get("notes", ()):
        notify(f"On {state.host.name}, {note}")
    return None


async def _node(state: _HostState, clock_rate: float, ports: DeclaredPorts) -> Node:
    host = state.host
    layout = under(state.folder, clock_rate=clock_rate, client_port=host.client_port, peer_port=host.peer_port)
    layout = ports.assign(layout)
    return Node(
        name=host.name,
        host=host.client_host,
        port=host.client_host_port,
        peer_address=f"{await _ipv4(host)}:{layout.peer_port}",
        control=state.control,
        layout=layout,
    )


async def _ipv4(host: Host) -> str:
    """Resolves a host's peer address, because firewall rules need an IP address."""
    loop = asyncio.get_running_loop()
    try:
        found = await loop.getaddrinfo(host.peer_address, None, family=socket.AF_INET, type=socket.SOCK_STREAM)
    except OSError as error:
        raise CannotRun(
            f"Host {host.name}: {host.peer_address} does not resolve to an IPv4 address "
            f"({error.strerror or error}): set 'peer-address' in the inventory to an address that the other "
            "hosts can reach."
        ) from error
    _, _, _, _, socket_address = found[0]
    return str(socket_address[0])


async def _check_ports_are_free(state: _HostState, node: Node) -> None:
    layout = node.layout
    ports = (layout.client_port, layout.peer_port, *layout.ports.values())
    taken = await run_helper(state.control, "ports", *map(str, ports))
    if taken:
        raise CannotRun(
            f"{state.label} already has a program that listens on port {taken[0]}: stop it, or set another "
            "'client-port' or 'peer-port' in the inventory."
        )


async def _borrow_service(state: _HostState, node: Node, service: Service) -> Node:
    """Returns the node with the service's data directory. From now on, its new log lines are copied to node.log."""
    directory, definition = node.layout.state, msgspec.json.encode(service).decode()
    await node.control.write_file(
        f"{directory}/service.py", script(service_program, server_processes, disk_client).encode()
    )
    await node.control.write_file(f"{directory}/service-pid", service_command(node, "pid").encode())
    await run_checked(node, "use the service", service_command(node, "require_stopped", definition))
    await _check_ports_are_free(state, node)  # with a wrong pid file, only this reveals that the service is in use
    data = (await run_checked(node, "use the service", service_command(node, "borrow", definition))).rstrip("\n")
    tail = f"exec tail -F -s 0.1 -n 0 {shlex.quote(service.log_file)} 2> /dev/null"
    follow = shlex.quote(tail if service.log_file else service.log_command)
    await run_checked(node, "follow the log", f"setsid sh -c {follow} >> {log_path(node)} 2>&1 &")
    return replace(node, layout=replace(node.layout, data=data))


async def _install(state: _HostState, node: Node) -> None:
    await run_helper(state.control, "make", state.folder, state.host.user)
    await state.control.write_file(f"{state.folder}/{_ARCHIVE}", host_archive())
    folders = shlex.join(node.layout.folders)
    unpack = f"mkdir -p {folders} && tar -x -f {_ARCHIVE} && rm {_ARCHIVE} && python3 -m compileall -q code"
    await run_checked(node, "unpack the node", f"cd {shlex.quote(state.folder)} && {unpack}")


async def _check_client_port(state: _HostState, node: Node) -> None:
    """Checks that the client port is reachable. Nothing listens yet, so a refusal counts as success."""
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(node.host, node.port), CONNECTIVITY_TIMEOUT_S)
    except ConnectionRefusedError:
        return
    except (TimeoutError, OSError) as error:
        reason = (
            f"no response within {CONNECTIVITY_TIMEOUT_S:g} s"
            if isinstance(error, TimeoutError)
            else str(error.strerror or error)
        )
        raise CannotRun(
            f"{state.label} is unreachable for clients at {node.host} port {node.port} ({reason}): open the "
            "port, or set 'client-address' in the inventory to an address that this machine can reach."
        ) from error
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()


async def _check_peer_ports(node: Node, nodes: Sequence[Node]) -> None:
    others = {other.name: other for other in nodes if other is not node}
    try:
        outcomes = await probe(node, others, timeout_s=CONNECTIVITY_TIMEOUT_S)
    except FaultError as error:
        raise ControlError(f"Could not find out which hosts {node.name} reaches: {error}.") from error
    for name, outcome in outcomes.items():
        if outcome not in REACHED:
            raise CannotRun(
                f"Host {node.name} cannot reach {name} at {others[name].peer_address} ({outcome}): open that "
                "port between the hosts, or set 'peer-address' in the inventory to a reachable address."
            )


def _is_from_crashed_run(text: str) -> bool:
    claim = read_claim(text)
    return claim is not None and claim.abandoned and not claim.keep


def _describe_claim(text: str) -> str:
    claim = read_claim(text)
    return "a claim that cannot be read" if claim is None else claim.description


class RunChains(Chains):
    """The iptables chains of one run.

    `exempt_ports` are never filtered, since the harness may run on one of the hosts."""

    def __init__(self, prefix: str, *, exempt_ports: Iterable[int], probes: ProbePorts) -> None:
        super().__init__(exempt_ports=exempt_ports, probes=probes)
        assert prefix.startswith(PREFIX), "the chain does not belong to raftstorm"
        self._prefix = prefix

    def of(self, fault: str) -> str:
        """Returns a fault's chain name, hashing the id if it is too long."""
        if len(self._prefix) + len(fault) > _MAX_NAME_LENGTH:
            fault = sha256(fault.encode()).hexdigest()[: _MAX_NAME_LENGTH - len(self._prefix)]
        return f"{self._prefix}{fault}"

    def among(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if name.startswith(self._prefix)]


class FirewallBypassDetector:
    """Detects TCP connections that bypass a partition through one of `exempt_ports`."""

    def __init__(self, nodes: Sequence[Node], exempt_ports: Collection[int]) -> None:
        self._nodes = nodes
        self._exempt_ports = exempt_ports

    async def find(self, fault: str, links: Collection[Link]) -> list[str]:
        involved = {name for link in links for name in link}
        listings = await gather_all([_list_sockets(node) for node in self._nodes if node.name in involved])
        connections = direct_connections([each for listing in listings for each in listing], links)
        exempt = [connection for connection in connections if connection.server.port in self._exempt_ports]
        return [f"{connection}, a client port (list it in `peer_ports` too)" for connection in exempt]


async def _list_sockets(node: Node) -> list[sockets.Socket]:
    run_directory = node.layout.state.rpartition("/")[0]
    return await call(node, sockets.list_sockets, run_directory, node.name)
