"""Packet faults between two containers, observed through independent TCP traffic instead of the harness's probes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from itertools import permutations
from typing import Any
from uuid import uuid4

import pytest

from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.backends.docker.image import ensure
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.shell.packet_faults import ShellPackets
from raftstorm.harness.shell.reachability_probe import peer_host_and_port
from raftstorm.harness.world.real import RealWorld

pytestmark = pytest.mark.docker

SOURCE, TARGET = "n1", "n2"
LINK = Link(SOURCE, TARGET)
_PORT = 7077
_SECONDS = 20.0
_SINK = f"""
import json, socket, time
with socket.create_server(("", {_PORT})) as listening:
    listening.settimeout({_SECONDS})
    with listening.accept()[0] as connection:
        connection.settimeout({_SECONDS})
        connection.sendall(b"!")
        began, total, times = time.monotonic(), 0, []
        while data := connection.recv(1 << 16):
            total += len(data)
            times.append(round(time.monotonic() - began, 4))
            if data.endswith(b"?"):
                connection.sendall(b"!")
        print(json.dumps({{"bytes": total, "seconds": times[-1] if times else 0}}))
"""
_SOURCE = """
import json, socket, sys, time
host, port, chunks, size = sys.argv[1], *map(int, sys.argv[2:])
for _ in range(200):
    try:
        connection = socket.create_connection((host, port), timeout=20)
        break
    except ConnectionRefusedError:
        time.sleep(0.02)
connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
connection.recv(1)
trips = []
for number in range(chunks):
    began = time.monotonic()
    connection.sendall(bytes(size - 1) + b"?")
    connection.recv(1)
    trips.append(round(time.monotonic() - began, 4))
info = connection.getsockopt(socket.IPPROTO_TCP, 11, 232)
word = lambda at: int.from_bytes(info[at : at + 4], "little")
print(json.dumps({"trips": trips, "retransmitted": word(100), "seen_again": word(216) if len(info) > 219 else 0}))
"""
"""Reads retransmissions and reported duplicates (tcpi_dsack_dups) from TCP_INFO."""


class Site:
    """Two nodes without servers."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self.nodes = {node.name: node for node in nodes}
        self.packets = ShellPackets(RealWorld(seed=7), nodes)

    async def shell(self, name: str, command: str) -> str:
        finished = await self.nodes[name].control.run(command, timeout_s=3 * _SECONDS)
        assert finished.exit_code == 0, finished.stderr
        return finished.stdout


def on_two_nodes(work: Callable[[Site], Awaitable[None]]) -> None:
    asyncio.run(_on_two_nodes(work))


async def _on_two_nodes(work: Callable[[Site], Awaitable[None]]) -> None:
    cluster = DockerCluster(f"test-packets-{uuid4().hex[:8]}", (SOURCE, TARGET), image=ensure(lambda text: None))
    try:
        await cluster.up()
        await work(Site(cluster.nodes))
    finally:
        await cluster.down()


def verified(evidence: Evidence) -> dict[str, Any]:
    assert evidence.effective, evidence.reason
    return evidence.details


async def traffic(site: Site, chunks: int = 60, size: int = 4000) -> dict[str, Any]:
    """Send acknowledged chunks from SOURCE to TARGET, and return the connection's statistics."""
    host, _ = peer_host_and_port(site.nodes[TARGET])
    sink = asyncio.ensure_future(site.shell(TARGET, f"python3 -S -E -c '{_SINK}'"))
    result = json.loads(await site.shell(SOURCE, f"python3 -S -E -c '{_SOURCE}' {host} {_PORT} {chunks} {size}"))
    return {**result, **json.loads(await sink)}


def median(trips: list[float]) -> float:
    return sorted(trips)[len(trips) // 2]


SYMPTOMS: dict[str, tuple[Impairment, Callable[[dict[str, Any]], bool]]] = {
    "loss": (Impairment(loss=0.1), lambda seen: seen["retransmitted"] > 0),
    "corruption": (Impairment(corrupt=0.1), lambda seen: seen["retransmitted"] > 0),
    "duplicates": (Impairment(duplicate=0.9), lambda seen: seen["seen_again"] > 0),
    "delay": (Impairment(delay_s=0.08), lambda seen: min(seen["trips"]) >= 0.08),
    "jitter": (
        Impairment(delay_s=0.06, jitter_s=0.05),
        lambda seen: min(seen["trips"]) >= 0.01 and max(seen["trips"]) - min(seen["trips"]) > 0.04,
    ),
    "reordering": (
        Impairment(slow=0.2, slow_s=0.1),
        lambda seen: max(seen["trips"]) > 0.02 and median(seen["trips"]) < 0.04,
    ),
    "width": (Impairment(bytes_per_s=80_000.0), lambda seen: 40_000 < seen["bytes"] / seen["seconds"] < 100_000),
}


@pytest.mark.slow
def test_tcp_observes_each_impairment() -> None:
    on_two_nodes(impairments)


async def impairments(site: Site) -> None:
    for name, (impairment, sign) in SYMPTOMS.items():
        verified(await site.packets.impair(name, [LINK], impairment))
        seen = await traffic(site)
        ended = verified(await site.packets.heal(name))
        assert sign(seen), (name, seen)
        assert ended["nodes"][TARGET]["packets"][SOURCE]["seen"] > 60
        if impairment.corrupt:
            assert ended["nodes"][TARGET]["kernel"]["tcp_checksum_errors"] > 0
    async with asyncio.timeout(60):
        while signs := shown(await traffic(site)):  # a busy machine adds delays of its own
            print(signs)


def shown(seen: dict[str, Any]) -> list[str]:
    """Check the symptoms, allowing for the occasional duplicate that TCP causes itself."""
    return [name for name, (_, sign) in SYMPTOMS.items() if name != "duplicates" and sign(seen)]


def test_clogged_data_arrives_and_faults_heal_independently() -> None:
    on_two_nodes(one_by_one)


def test_killed_agent_is_detected() -> None:
    on_two_nodes(agent_killed)


async def one_by_one(site: Site) -> None:
    await clogged(site)
    await healed_in_any_order(site)
    verified(await site.packets.verify_healed())


async def clogged(site: Site) -> None:
    """Data sent over a clogged link arrives after healing."""
    verified(await site.packets.impair("clog", [LINK], Impairment(clogged=True)))
    sending = asyncio.ensure_future(traffic(site, chunks=3))
    await asyncio.sleep(1.5)
    assert not sending.done()
    verified(await site.packets.heal("clog"))
    seen = await sending
    assert seen["bytes"] == 12_000


async def fastest_trip_below(site: Site, limit_s: float) -> float:
    """An injected delay lengthens every round trip, and a busy machine only some, so this waits for a quick one."""
    async with asyncio.timeout(120):
        while (trip_s := min((await traffic(site, chunks=5))["trips"])) >= limit_s:
            print(f"the fastest trip took {trip_s} s")
    return trip_s


async def agent_killed(site: Site) -> None:
    unimpaired_s = min((await traffic(site, chunks=5))["trips"])
    verified(await site.packets.impair("f1", [LINK], Impairment(delay_s=0.2)))
    pid = (await site.shell(TARGET, "pgrep -x raftstorm-queue")).split()[0]
    await site.shell(TARGET, f"kill -9 {pid}; while kill -0 {pid} 2>/dev/null; do sleep 0.01; done")
    await fastest_trip_below(site, unimpaired_s + 0.2)  # the kernel lets packets pass
    assert "the packet daemon exited unexpectedly" in str((await site.packets.verify_active("f1")).reason)
    verified(await site.packets.heal("f1"))


async def healed_in_any_order(site: Site) -> None:
    faults = {"f1": Impairment(delay_s=0.05), "f2": Impairment(delay_s=0.1)}
    unimpaired_s = min((await traffic(site, chunks=5))["trips"])
    for order in permutations(faults):
        for fault, impairment in faults.items():
            verified(await site.packets.impair(fault, [LINK], impairment))
        assert min((await traffic(site, chunks=5))["trips"]) >= 0.15
        first, last = order
        verified(await site.packets.heal(first))
        assert await fastest_trip_below(site, unimpaired_s + 0.15) >= faults[last].delay_s
        verified(await site.packets.heal(last))
