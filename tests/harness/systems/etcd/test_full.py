"""Outcomes of writes that exceed the quota of a real etcd."""

from __future__ import annotations

import asyncio
import platform
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from shutil import which

import pytest

from raftstorm.harness.backends.local.cluster import HOST, Ports
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, Response
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.client import EtcdSession
from raftstorm.harness.systems.etcd.key_operations import RANGE
from raftstorm.harness.systems.etcd.requester import Requester
from raftstorm.harness.world import World
from raftstorm.harness.world.real import RealWorld

pytestmark = [
    pytest.mark.skipif(platform.system() != "Linux", reason="ports are taken as local nodes take them"),
    pytest.mark.skipif(which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)"),
]

AT_ONCE = 60
LARGE = "v" * 100_000
READY_S = 20.0


@contextmanager
def etcd(folder: Path, quota_bytes: int) -> Iterator[Node]:
    """A single member that commits each entry separately, so that its quota check is always current."""
    ports = Ports()
    client, peer = (ports.reserve() for _ in range(2))
    clients, peers = f"http://{HOST}:{client}", f"http://{HOST}:{peer}"
    command = ["etcd", "--name", "n1", "--data-dir", str(folder / "data"), "--initial-cluster", f"n1={peers}"]
    command += ["--listen-client-urls", clients, "--advertise-client-urls", clients]
    command += ["--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers]
    command += ["--quota-backend-bytes", str(quota_bytes), "--backend-batch-limit", "1"]
    with (folder / "log").open("wb") as log:
        server = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        yield Node(name="n1", host=HOST, port=client, peer_address=f"{HOST}:{peer}", control=None)  # type: ignore[arg-type]
    finally:
        server.kill()
        server.wait()
        ports.close()


@pytest.mark.processes
@pytest.mark.parametrize(
    ("quota_bytes", "call"),
    [
        (1_000_000, lambda session, key: session.write(key, LARGE)),
        (36_000, lambda session, key: session.acquire_kept(key, 1000.0)),
    ],
    ids=["writes", "locks"],
)
def test_definitely_failed_writes_are_not_stored(
    quota_bytes: int, call: Callable[[EtcdSession, str], Awaitable[Response]], tmp_path: Path
) -> None:
    async def outcome(world: World, node: Node, key: str) -> Exception | None:
        session = EtcdSession(world, node, timeout_s=10.0, session=key)
        try:
            await call(session, key)
        except (Definite, Indefinite) as error:
            return error
        finally:
            session.close()
        return None

    async def main(node: Node) -> None:
        world = RealWorld(1)
        await wait_ready(world, node)
        names = [f"k{number}" for number in range(AT_ONCE)]
        errors = await asyncio.gather(*(outcome(world, node, name) for name in names))
        assert "no-space" in map(str, errors)
        there = await keys(world, node)
        assert not {name for name, error in zip(names, errors, strict=True) if isinstance(error, Definite)} & there

    with etcd(tmp_path, quota_bytes) as node:
        asyncio.run(main(node))


async def wait_ready(world: World, node: Node) -> None:
    async with asyncio.timeout(READY_S):
        while True:
            try:
                await keys(world, node)
            except (Definite, Indefinite):
                await asyncio.sleep(0.05)
            else:
                return


async def keys(world: World, node: Node) -> set[str]:
    """Return the existing keys, with locks by their names."""
    calls = Requester(world, node, timeout_s=10.0)
    try:
        pairs = wire.messages(await calls.call(RANGE, {**wire.prefix("k"), "keys_only": True}), "kvs")
        return {wire.key_of(pair).split("/")[0] for pair in pairs}
    finally:
        calls.close()
