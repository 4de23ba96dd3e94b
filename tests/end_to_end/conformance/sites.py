"""Starts a cluster on each backend for the conformance checks, with a system installed and a leader elected.

Checks that leave the cluster unchanged may share one. To add a backend, write a function that runs a check on a `Site`
and list it in `BACKENDS`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    closing,
    contextmanager,
    suppress,
)
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Protocol
from uuid import uuid4

from raftstorm.harness import plugins
from raftstorm.harness.backends.clock_setup import ClockSetup, choose_method
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.backends.docker.engine import RUN_LABEL, connect
from raftstorm.harness.backends.docker.image import ensure
from raftstorm.harness.backends.local import faulty_disk, run_directories
from raftstorm.harness.backends.local.cluster import LocalCluster
from raftstorm.harness.backends.local.run_processes import run_processes
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.backends.ssh.cluster import HostsCluster
from raftstorm.harness.backends.ssh.inventory import read_inventory
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.fault import ClusterView, Injection
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence
from raftstorm.harness.plugins.session import unsupported_capabilities
from raftstorm.harness.plugins.system import Definite, Indefinite, System
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.fault_injection import capabilities as simulated
from raftstorm.harness.world import World
from raftstorm.harness.world.real import RealWorld
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.node_image.driver.config import NodeConfig
from tests.hosts import hosts

NAMES: Final = ("n1", "n2", "n3", "n4", "n5")
SEED: Final = 7
LEADER_S: Final = 20.0
HEALED_S: Final = 10.0
POLL_S: Final = 0.05
SLOW_POLL_S: Final = 0.25
"""The interval for polls that start a program on every node."""
SUSTAINED_S: Final = 0.25
CONFIG: Final[Mapping[str, Any]] = {"segment_bytes": 1000}
"""Makes the log span several files quickly."""
FAULT: Final = "f1"
RESPONSE_TIMEOUT_S: Final = 1.0
WRITE_S: Final = 0.03


class Verified(Protocol):
    """The method that all capabilities share."""

    async def verify_healed(self) -> Evidence: ...


@dataclass
class Site:
    """A running cluster with an elected leader."""

    world: World
    nodes: Sequence[Node]
    system: System
    monitor: Monitor
    capabilities: Capabilities

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(node.name for node in self.nodes)

    @property
    def view(self) -> ClusterView:
        leader, membership = self.monitor.leader(), self.capabilities.membership
        exits_on_removal = membership is not None and membership.exits_on_removal
        leads = None if leader is None else leader.id
        deposed = next(name for name in self.names if name != leads)
        return ClusterView(self.names, leads, exits_on_removal=exits_on_removal, deposed=deposed)

    def node(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    async def wait_leader(self) -> None:
        async with self.world.timeout(LEADER_S):
            while self.monitor.leader() is None:
                await self.world.sleep(POLL_S)

    async def shell(self, name: str, command: str) -> str:
        """Run a command that must succeed on a node, and return its output."""
        finished = await self.node(name).control.run(command)
        assert finished.exit_code == 0, finished.stderr
        return finished.stdout

    async def begin_and_end(self, injection: Injection) -> tuple[Evidence, Evidence]:
        begun = await injection.begin(FAULT, self.capabilities)
        ended = await injection.end(FAULT, self.capabilities)
        return verified(begun), verified(ended)

    async def sustain(self, injection: Injection) -> None:
        """Sustain an injection briefly, if it supports that."""
        if (sustain := getattr(injection, "sustain", None)) is not None:
            stop = self.world.future()
            going_on = self.world.spawn(sustain(FAULT, self.capabilities, self.world, stop), name="sustain")
            await self.world.sleep(SUSTAINED_S)
            stop.set_result(None)
            await going_on

    @asynccontextmanager
    async def work(self) -> AsyncIterator[None]:
        """Keep writing in the background, since idle nodes have nothing to lose."""
        writing = self.world.spawn(self._write(), name="write")
        try:
            yield
        finally:
            writing.cancel()

    async def _write(self) -> None:
        sessions = [
            self.system.connect(
                self.world, node, timeout_s=RESPONSE_TIMEOUT_S, session=f"{node.name}@{self.world.now()}"
            )
            for node in self.nodes
        ]
        try:
            while True:
                for session in sessions:
                    with suppress(Definite, Indefinite):
                        await session.write("k", self.world.now())
                    await self.world.sleep(WRITE_S)
        finally:
            for session in sessions:
                session.close()

    async def verify(self) -> None:
        """Verify that all faults are healed, waiting for restarted servers."""
        for capability in vars(self.capabilities).values():
            if capability is not None:
                await until_healed(self.world, capability)


async def until_healed(world: World, capability: Verified) -> None:
    last_ns = world.now() + int(HEALED_S * 1e9)
    while not (found := await capability.verify_healed()).effective and world.now() < last_ns:
        await world.sleep(SLOW_POLL_S)
    verified(found)


Check = Callable[[Site], Awaitable[None]]


def verified(evidence: Evidence) -> Evidence:
    assert evidence.effective, evidence.reason
    assert evidence.reason is None
    return evidence


def failure_reason(evidence: Evidence) -> str:
    assert not evidence.effective
    assert evidence.reason
    return evidence.reason


def on_docker(check: Check, system: str = "raft") -> None:
    name = f"test-conformance-{uuid4().hex[:8]}"
    image = ensure(lambda text: None, packages=plugins.load("system", system).packages)
    cluster = DockerCluster(name, NAMES, image=image, faulty_disks=not fuse_check.is_missing())
    asyncio.run(_check(_on_processes(cluster, system), check))
    with closing(connect()) as client:
        of_the_run = {"label": f"{RUN_LABEL}={name}"}
        assert client.api.containers(all=True, filters=of_the_run) == []
        assert client.api.networks(filters=of_the_run) == []


@contextmanager
def on_one(
    cluster: Cluster, config: Mapping[str, Any] = CONFIG, system: str = "raft"
) -> Iterator[Callable[[Check], None]]:
    """Yield a function that runs checks on one shared cluster. `config` overrides the nodes' configuration."""
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        site = runner.run(stack.enter_async_context(_on_processes(cluster, system, config)))
        try:
            yield lambda check: runner.run(check(site))  # type: ignore[arg-type]
        finally:
            runner.run(stack.aclose())


@contextmanager
def on_one_local(
    config: Mapping[str, Any] = CONFIG,
    system: str = "raft",
    *,
    names: Sequence[str] = NAMES,
    faulty_disks: bool = True,
) -> Iterator[Callable[[Check], None]]:
    """Like `on_one` for local nodes, with faulty disks if requested and available."""
    name = f"test-conformance-{uuid4().hex[:8]}"
    faulty_disks = faulty_disks and not faulty_disk.unavailable_reason()
    clocks = ClockSetup(choose_method(plugins.load("system", system)))
    with on_one(LocalCluster(name, names, faulty_disks=faulty_disks, clocks=clocks), config, system) as do:
        yield do
    folder = run_directories.base() / name
    assert not folder.exists()
    assert list(run_processes(str(folder))) == []


def on_local(check: Check, system: str = "raft") -> None:
    with on_one_local(system=system) as do:
        do(check)


def on_hosts(check: Check) -> None:
    """Run a check on existing hosts, and verify that they are unchanged afterwards."""
    with TemporaryDirectory() as folder, hosts(NAMES, ensure(lambda text: None), Path(folder)) as machines:
        before = machines.states()
        name = f"test-conformance-{uuid4().hex[:8]}"
        inventory = read_inventory(machines.inventory())
        needs = load_backend("ssh").capabilities
        cluster = HostsCluster(name, inventory, needs=needs, faulty_disks=not fuse_check.is_missing())
        asyncio.run(_check(_on_processes(cluster), check))
        changes = machines.changes(before)
        assert not changes, changes


async def _check(backend: AbstractAsyncContextManager[Site], check: Check) -> None:
    async with backend as site:
        await check(site)


@asynccontextmanager
async def _on_processes(
    cluster: Cluster, system_name: str = "raft", config: Mapping[str, Any] = CONFIG
) -> AsyncIterator[Site]:
    system: System = plugins.load("system", system_name)
    try:
        await cluster.up()
        await system.install(cluster.nodes, {"config": dict(config)})
        await asyncio.gather(*(system.start(node) for node in cluster.nodes))
        world = RealWorld(SEED)
        capabilities = cluster.capabilities(world, system).without(unsupported_capabilities(system))
        async with _with_leader(world, cluster.nodes, system, capabilities) as site:
            yield site
    finally:
        await cluster.down()


def in_simulation(check: Check) -> None:
    world = VirtualWorld(SEED)
    configs = {name: NodeConfig(node=name, peers=frozenset(NAMES), **CONFIG) for name in NAMES}
    cluster = SimulatedCluster(world, configs)
    cluster.start()
    world.run(
        _check(_with_leader(world, cluster.nodes, SimulatedSystem(cluster), simulated(cluster, busy=tuple)), check)
    )


@asynccontextmanager
async def _with_leader(
    world: World, nodes: Sequence[Node], system: System, capabilities: Capabilities
) -> AsyncIterator[Site]:
    monitor = Monitor(world, system, nodes, lambda line: None, wall_base_ns=0)
    monitor.start()
    try:
        site = Site(world, nodes, system, monitor, capabilities)
        await site.wait_leader()
        yield site
    finally:
        monitor.stop()


BACKENDS: Final[dict[str, Callable[[Check], None]]] = {
    "docker": on_docker,
    "local": on_local,
    "ssh": on_hosts,
    "sim": in_simulation,
}
"""Keyed by the values of `--cluster`."""
