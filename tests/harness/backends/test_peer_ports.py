"""Every backend partitions all declared peer ports, and traffic that escapes a partition is detected."""

from __future__ import annotations

import asyncio
import json
import shlex
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.backends.local.cluster import LocalCluster
from raftstorm.harness.backends.ssh.cluster import HostsCluster
from raftstorm.harness.backends.ssh.inventory import read_inventory
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Link, Network
from raftstorm.harness.plugins.node.layout import IMAGE, DeclaredPorts
from raftstorm.harness.world.real import RealWorld
from tests.end_to_end.processes import run
from tests.hosts import hosts

NAMES = ("n1", "n2")
PORTS = DeclaredPorts(client=(2181, 8080), peer=(2888, 3888))
NODE_PORTS = dict.fromkeys(NAMES, PORTS)
CUT = [Link("n1", "n2"), Link("n2", "n1")]
DETACH = "\nif os.fork(): os._exit(0)\nos.closerange(0, 3)\n"
GREETER = f"""import os, socket, sys
listener, held = socket.create_server((sys.argv[1], int(sys.argv[2]))), []
print(listener.getsockname()[1], flush=True){DETACH}
while True:
    held.append(listener.accept()[0])
    held[-1].send(b"hello")
    if held[-1].recv(1) == b"":
        held.pop().close()
"""
GREET = """import os, signal, socket, sys
connection = socket.create_connection((sys.argv[1], int(sys.argv[2])), int(sys.argv[3]) if sys.argv[3:] else 20)
print(connection.recv(5).decode(), flush=True)"""
"""A third argument shortens the timeout, where no greeting is expected."""
STAY_CONNECTED = f"{GREET}{DETACH}signal.pause()"
UDP = f"""import os, signal, socket
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind(("127.0.0.1", 0)){DETACH}signal.pause()"""


async def python(node: Node, source: str, *arguments: object) -> str:
    return (await node.control.run(shlex.join([node.layout.python, "-c", source, *map(str, arguments)]))).stdout.strip()


def on(cluster: Cluster, *checks: Callable[[Node, Node, Network], Awaitable[None]]) -> None:
    async def main() -> None:
        await cluster.up()
        try:
            system: Any = object()
            network = cluster.capabilities(RealWorld(1), system).network
            assert network is not None
            for check in checks:
                await check(*cluster.nodes, network)
        finally:
            await cluster.down()

    asyncio.run(main())


async def extra_ports_work(first: Node, second: Node, network: Network) -> None:
    for port in (8080, 3888):
        await python(second, GREETER, second.layout.listen, second.layout.listen_port(port))
    advertised = (second.peer_endpoint(3888)[0], second.layout.listen_port(8080))
    assert first.resolve(*advertised) == second.client_endpoint(8080)
    assert second.client_endpoint(2181) == (second.host, second.port)
    assert await python(first, GREET, *second.peer_endpoint(3888)) == "hello"
    assert (await network.cut("f1", CUT)).effective
    assert await python(first, GREET, *second.peer_endpoint(3888), 1) == ""
    assert "bypass" not in (await network.heal("f1")).details


async def second_client_port_is_reachable(first: Node, second: Node, network: Network) -> None:
    with socket.create_connection(second.client_endpoint(8080), 5) as connection:
        assert connection.recv(5) == b"hello"


async def client_port_bypasses(first: Node, second: Node, network: Network) -> None:
    host, port = second.peer_endpoint(3888)[0], second.layout.listen_port(8080)
    assert await python(first, STAY_CONNECTED, host, port) == "hello"
    evidence = await network.cut("f2", CUT)
    assert not evidence.effective
    assert f"n1 is connected to n2 at {host}:{port}" in evidence.details["bypass"][0]


@pytest.mark.processes
def test_local(name: str) -> None:
    on(
        LocalCluster(name, NAMES, ports=NODE_PORTS),
        extra_ports_work,
        second_client_port_is_reachable,
        client_port_bypasses,
    )


@pytest.mark.docker
def test_docker(name: str, node_image: str) -> None:
    on(
        DockerCluster(name, NAMES, image=node_image, ports=NODE_PORTS),
        extra_ports_work,
        second_client_port_is_reachable,
    )


@pytest.mark.slow
@pytest.mark.docker
def test_ssh(name: str, node_image: str, tmp_path: Path) -> None:
    with hosts(NAMES, node_image, tmp_path) as machines:
        cluster = HostsCluster(name, read_inventory(machines.inventory()), needs=["network"], ports=NODE_PORTS)
        on(cluster, extra_ports_work, client_port_bypasses)


@pytest.mark.processes
@pytest.mark.parametrize(
    ("source", "message"),
    [(STAY_CONNECTED, "without the relay"), (GREET, "undeclared port"), (UDP, "UDP port")],
    ids=["open connection", "closed connection", "udp"],
)
def test_bypass_that_starts_during_a_partition(name: str, source: str, message: str) -> None:
    async def check(first: Node, second: Node, network: Network) -> None:
        port = await python(second, GREETER, "127.0.0.1", 0)
        assert (await network.cut("f1", CUT)).effective
        await python(first, source, "127.0.0.1", port)
        healed = await network.heal("f1")
        assert healed.effective
        assert message in healed.details["bypass"][0]

    on(LocalCluster(name, NAMES), check)


BYPASSING_SYSTEM = """
from dataclasses import replace
from raftstorm.harness.systems.raft.system import RaftSystem

class Direct(RaftSystem):
    async def install(self, nodes, options):
        direct = [replace(node, peer_address=f"127.0.0.1:{node.layout.peer_port}") for node in nodes]
        await super().install(direct, options)

SYSTEM = Direct()
"""


@pytest.mark.processes
def test_run_with_a_bypassed_partition_is_unknown(tmp_path: Path, name: str) -> None:
    (tmp_path / "direct.py").write_text(BYPASSING_SYSTEM)
    (tmp_path / "cut.toml").write_text('[[fault]]\nkind = "partition"\nvariant = "isolate-leader"\nat = 0.5\nfor = 1\n')
    options = ["--system", "direct.py", "--schedule", "cut.toml", "--nodes", "3", "--time-limit", "2", "--rate", "50"]
    code, out, err = run(tmp_path, "run", "--cluster", "local", "--name", name, "--json", *options)
    assert code == 2, out + err
    assert "without the relay" in str(json.loads(out.splitlines()[-1]))


def test_a_port_may_serve_clients_and_peers() -> None:
    layout = DeclaredPorts(client=(6379, 26379), peer=(6379, 8000)).assign(IMAGE)
    assert (layout.client_port, layout.peer_port) == (8000, 8000)
    assert layout.ports == {6379: 8000, 26379: 26379, 8000: 8001}


@pytest.mark.parametrize("evidence", [{"bypass": ["via port 9"]}, {"begin": {"bypass": ["via port 9"]}}])
def test_one_bypass_outweighs_effective_partitions(evidence: dict[str, Any]) -> None:
    events = [
        Event(index=0, time=0, process=NEMESIS, type=EventType.OK, f="partition", value={}, fault="f", evidence=details)
        for details in ({}, evidence)
    ]
    history: Any = SimpleNamespace(nemesis=events)
    result = FaultCoverage().check(Recording(history, requested_faults=["partition"]), Budget())
    assert (result.verdict, result.reason) == (Verdict.UNKNOWN, "traffic bypassed a partition: via port 9")
