"""Deploys nodes to SSH hosts: connect, check prerequisites, claim, install, then test connectivity.

Missing prerequisites are reported before any host is changed. Resources are listed in the claim before they exist.
"""

from __future__ import annotations

import asyncio
import shlex
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Final

from raftstorm.harness.cluster.awaiting import all_of, to_the_end
from raftstorm.harness.cluster.cluster import Cluster
from raftstorm.harness.cluster.docker.image.context import host_archive
from raftstorm.harness.cluster.hosts import claim as claims
from raftstorm.harness.cluster.hosts.bypass import FirewallBypassDetector
from raftstorm.harness.cluster.hosts.chains import RunChains
from raftstorm.harness.cluster.hosts.claim import MARK, Claim, new_claim, on, read_claim
from raftstorm.harness.cluster.hosts.connections import HostConnections
from raftstorm.harness.cluster.hosts.inventory import Host, Inventory
from raftstorm.harness.cluster.hosts.preflight import QUEUES_TEST, USUALLY_GIVEN_OUT, base_of, check, look
from raftstorm.harness.control.ssh import SshControl
from raftstorm.harness.errors import CannotRun, ControlError
from raftstorm.harness.node import Address, Node
from raftstorm.harness.node.capabilities import Capabilities
from raftstorm.harness.node.layout import NO_PORTS, DeclaredPorts, Layout, under
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.barrier import PacketFilter
from raftstorm.harness.shell.execution import FaultError
from raftstorm.harness.shell.network import ShellNetwork
from raftstorm.harness.shell.packets import ShellPackets
from raftstorm.harness.shell.probe import REACHED, probe
from raftstorm.harness.shell.probe_ports import LEAST, USUAL, ProbePorts, free_ports
from raftstorm.harness.shell.queueing import Queueing
from raftstorm.harness.shell.server import do
from raftstorm.harness.system import System, traits
from raftstorm.harness.world import World

REACH_S: Final = 3.0
"""The timeout of a connectivity check."""
_ARCHIVE: Final = "sent.tar"
_NUMBERS: Final = range(8192, 65536)
"""The NFQUEUE numbers that a run may use. Other software usually picks low ones."""


@dataclass
class _HostState:
    """A host, its connection and the run's claim on it."""

    host: Host
    control: SshControl
    base: str = ""
    claim: Claim | None = None
    ephemeral_ports: tuple[int, int] = USUALLY_GIVEN_OUT
    """The host's ephemeral port range."""

    @property
    def words(self) -> str:
        return f"Host {self.host.name} ({self.host.address})"


class HostsCluster(Cluster):
    """Nodes on SSH hosts. `needs` lists the capabilities that the run's faults use."""

    def __init__(
        self,
        name: str,
        inventory: Inventory,
        *,
        needs: Collection[str] = (),
        demands: Mapping[str, str] | None = None,
        say: Callable[[str], object] = lambda message: None,
        keep: bool = False,
        clock_rates: Mapping[str, float] | None = None,
        ports: DeclaredPorts = NO_PORTS,
    ) -> None:
        self._ports = ports
        self._name = name
        self._inventory = inventory
        self._needs = frozenset(needs)
        self._packet_filter = bool(self._needs & {"network", "packets"})
        self._prerequisites = demands or {}
        self._notify = say
        self._keep = keep
        self._clock_rates = clock_rates or {}
        self._connections: HostConnections | None = None
        self._sites: list[_HostState] = []
        self._nodes: tuple[Node, ...] = ()
        self._probes = USUAL

    @property
    def nodes(self) -> Sequence[Node]:
        return self._nodes

    @property
    def engine(self) -> str:
        return f"SSH, {len(self._inventory.hosts)} hosts of {self._inventory.path}"

    def able(self, world: World, system: System) -> Capabilities:
        offered = capabilities(world, self._nodes, system)
        return Capabilities(
            network=self._network(world, system) if "network" in self._needs else None,
            packets=ShellPackets(world, self._nodes, self._queueing()) if "packets" in self._needs else None,
            processes=offered.processes,
            clocks=offered.clocks,
            membership=offered.membership,
            replacements=offered.replacements,
            shell=offered.shell,
        )

    def _network(self, world: World, system: System) -> ShellNetwork:
        barrier = PacketFilter(answers_pass=traits(system).sends_as_dialled, chains=self._chains())
        return ShellNetwork(world, self._nodes, barrier, FirewallBypassDetector(self._nodes, self._spared()))

    def _queueing(self) -> Queueing:
        letters = _claim_of(self._sites[0]).chains.encode()
        number = _NUMBERS[int(sha256(letters).hexdigest(), 16) % len(_NUMBERS)]
        return Queueing({node.name: node for node in self._nodes}, chains=self._chains(), number=number)

    def _chains(self) -> RunChains:
        return RunChains(_claim_of(self._sites[0]).chains, spared=self._spared(), probes=self._probes)

    def _spared(self) -> list[int]:
        """Return the ports that firewall rules exempt: SSH, and client ports that nodes do not use themselves."""
        clients = {port for node in self._nodes for port in self._ports.client_listeners(node.layout)}
        peers = {port for node in self._nodes for port in self._ports.peer_listeners(node.layout)}
        return sorted({site.host.port for site in self._sites} | (clients - peers))

    def _routes(self, nodes: Sequence[Node]) -> dict[Address, Address]:
        return {
            (name.lower(), port): (node.host, node.port if port == node.layout.client_port else port)
            for host, node in zip(self._inventory.hosts, nodes, strict=True)
            for name in (host.address, host.name, host.peer_address, node.peer_address.rpartition(":")[0])
            for port in self._ports.client_listeners(node.layout)
        }

    def leave(self) -> None:
        """Servers keep running by themselves."""
        self._notify(f"the hosts stay claimed until `raftstorm clean --inventory {self._inventory.path}`")

    def shell_command(self, node: Node) -> str:
        [host] = [host for host in self._inventory.hosts if host.name == node.name]
        key = ["-i", host.key_path] if host.key_path is not None else []
        return shlex.join(["ssh", "-p", str(host.port), *key, f"{host.user}@{host.address}"])

    async def up(self) -> None:
        try:
            await self._up()
        except BaseException:
            await self.down()
            raise

    async def down(self) -> None:
        """Clean up every host, and report those that are unreachable."""
        sites, self._sites, self._nodes = self._sites, [], ()
        results = await asyncio.gather(*(_remove(site) for site in sites))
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
        self._sites = [_HostState(host, self._connections.controls[host.name]) for host in self._inventory.hosts]
        await all_of([self._preflight(site) for site in self._sites])
        if "packets" in self._needs:
            self._probes = _probe_ports(self._sites, self._ports)
        # Always in the same order, so that if two runs want the same hosts, one of them gets all.
        for site in sorted(self._sites, key=lambda site: (site.host.address, site.host.port)):
            await to_the_end(self._claim(site))
        rates = self._clock_rates
        nodes = [await _node(site, rates.get(site.host.name, 1.0), self._ports) for site in self._sites]
        await to_the_end(all_of([_install(site, node) for site, node in zip(self._sites, nodes, strict=True)]))
        await all_of([_check_reached(site, node) for site, node in zip(self._sites, nodes, strict=True)])
        await all_of([_check_reaches(node, nodes) for node in nodes])
        routes = self._routes(nodes)
        self._nodes = tuple(replace(node, routes=routes) for node in nodes)
        if "packets" in self._needs:
            await to_the_end(all_of([self._check_queues(site) for site in self._sites]))

    async def _check_queues(self, site: _HostState) -> None:
        try:
            await self._queueing().attempt(site.host.name)
        except FaultError as error:
            raise CannotRun(
                f"{site.words} cannot queue packets, which packet faults need ({error}): have its kernel load "
                "xt_NFQUEUE and nfnetlink_queue, or name other kinds of fault with --nemesis."
            ) from error

    async def _preflight(self, site: _HostState) -> None:
        demands = {**self._prerequisites, **(QUEUES_TEST if "packets" in self._needs else {})}
        facts = await look(site.control, site.host, demands, packet_filter=self._packet_filter)
        check(facts, site.host)
        site.base, site.ephemeral_ports = base_of(facts, site.host), facts.ports

    async def _claim(self, site: _HostState) -> None:
        """Claim a host, first cleaning up after a dead run. Raises CannotRun if another run is using it."""
        mine = new_claim(self._name, site.base, packets="packets" in self._needs, keep=self._keep)
        site.claim = mine  # recorded first, in case the connection breaks after the claim succeeds
        existing = await claims.take(site.control, site.base, mine)
        if existing is not None and _crashed(existing):
            await claims.release(site.control, site.base, existing)
            self._notify(f"removed what a killed run had left on {site.host.name}: {_run_of(existing)}")
            existing = await claims.take(site.control, site.base, mine)
        if existing is not None:
            site.claim = None
            raise CannotRun(
                f"{site.words} is in use by {_run_of(existing)}: wait for it, or remove it with `raftstorm clean "
                f"--inventory {self._inventory.path}` (with --force if it still counts as alive)."
            )
        site.control.marks = {MARK: mine.folder}


def _probe_ports(sites: Sequence[_HostState], declared: DeclaredPorts) -> ProbePorts:
    """Choose a range of probe ports that is free on all hosts. Raises CannotRun."""
    used = {port for site in sites for port in (site.host.port, site.host.client_port, site.host.peer_port)}
    ports = free_ports([site.ephemeral_ports for site in sites], used.union(declared.client, declared.peer))
    if ports is None:
        ranges = ", ".join(f"{site.host.name} {site.ephemeral_ports[0]} to {site.ephemeral_ports[1]}" for site in sites)
        raise CannotRun(
            f"Packet faults need {LEAST} ports outside every host's ephemeral range ({ranges}): "
            "narrow net.ipv4.ip_local_port_range there, or choose other faults with --nemesis."
        )
    return ports


def _layout(site: _HostState, clock_rate: float) -> Layout:
    folder = _folder(site)
    ports = {"client_port": site.host.client_port, "peer_port": site.host.peer_port}
    return under(folder, clock_rate=clock_rate, **ports)


async def _remove(site: _HostState) -> str | None:
    """Release a host. Return an error message if that fails."""
    if site.claim is None:
        return None
    site.control.marks = {}  # the cleanup itself must not be removed
    try:
        await to_the_end(claims.release(site.control, site.base, site.claim.text()))
    except ControlError as error:
        return str(error)
    return None


async def _node(site: _HostState, clock_rate: float, ports: DeclaredPorts) -> Node:
    host, layout = site.host, ports.assign(_layout(site, clock_rate))
    return Node(
        name=host.name,
        host=host.client_host,
        port=host.client_reached_port,
        peer_address=f"{await _ipv4(host)}:{layout.peer_port}",
        control=site.control,
        layout=layout,
    )


async def _ipv4(host: Host) -> str:
    """Resolve a host's peer address, because firewall rules need an IP address."""
    loop = asyncio.get_running_loop()
    try:
        found = await loop.getaddrinfo(host.peer_address, None, family=socket.AF_INET, type=socket.SOCK_STREAM)
    except OSError as error:
        raise CannotRun(
            f"Host {host.name} has no IPv4 address by the name {host.peer_address} ({error.strerror or error}): give "
            "the address that other hosts reach it at as 'peer-address' in the inventory."
        ) from error
    return str(found[0][4][0])


async def _install(site: _HostState, node: Node) -> None:
    host, folder, layout = site.host, shlex.quote(_folder(site)), node.layout
    taken = await on(site.control, "ports", *map(str, (layout.client_port, layout.peer_port, *layout.ports.values())))
    if taken:
        raise CannotRun(
            f"{site.words} already has a program that listens on port {taken[0]}: stop it, or set another "
            "'client-port' or 'peer-port' in the inventory."
        )
    await on(site.control, "make", _folder(site), host.user)
    await site.control.upload(f"{_folder(site)}/{_ARCHIVE}", host_archive())
    folders = shlex.join(layout.folders)
    unpack = f"mkdir -p {folders} && tar -x -f {_ARCHIVE} && rm {_ARCHIVE} && python3 -m compileall -q code"
    await do(node, "unpack the node", f"cd {folder} && {unpack}")
    error = await on(site.control, "clock", layout.faketime, layout.state)
    if error is not None:
        raise CannotRun(f"{site.words} cannot run servers under libfaketime: {error}.")


def _claim_of(site: _HostState) -> Claim:
    assert site.claim is not None, "a host is claimed before it is used"
    return site.claim


def _folder(site: _HostState) -> str:
    return _claim_of(site).folder


async def _check_reached(site: _HostState, node: Node) -> None:
    """Check that the client port is reachable. Nothing listens yet, so a refusal counts as success."""
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(node.host, node.port), REACH_S)
    except ConnectionRefusedError:
        return
    except (TimeoutError, OSError) as error:
        why = f"no answer within {REACH_S:g} s" if isinstance(error, TimeoutError) else str(error.strerror or error)
        raise CannotRun(
            f"{site.words} does not answer clients at {node.host} port {node.port} ({why}): open that port, or give "
            "the address at which it can be reached from here as 'client-address' in the inventory."
        ) from error
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()


async def _check_reaches(node: Node, nodes: Sequence[Node]) -> None:
    others = {other.name: other for other in nodes if other is not node}
    try:
        outcomes = await probe(node, others, timeout_s=REACH_S)
    except FaultError as error:
        raise ControlError(f"Could not find out which hosts {node.name} reaches: {error}.") from error
    for name, outcome in outcomes.items():
        if outcome not in REACHED:
            raise CannotRun(
                f"Host {node.name} does not reach {name} at {others[name].peer_address} ({outcome}): open that port "
                "between the hosts, or give an address that works there as 'peer-address' in the inventory."
            )


def _crashed(text: str) -> bool:
    claim = read_claim(text)
    return claim is not None and claim.abandoned and not claim.keep


def _run_of(text: str) -> str:
    claim = read_claim(text)
    return "a claim that cannot be read" if claim is None else claim.words
