"""Commands in a service's container, on a real engine."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.shell.server import run_beside_server, server_pid
from raftstorm.harness.shell.sockets import read_sockets
from raftstorm.harness.world.real import RealWorld
from tests.harness.backends.compose.test_cluster import create_cluster

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

PROJECT = """
services:
  db:
    image: IMAGE
    user: "1000"
    working_dir: /tmp
    environment: {GREETING: hello}
    command: python3 -m http.server 8080
    healthcheck: {test: ss -ltn | grep -q :8080}
"""


def test_commands_run_in_the_container_of_the_service(tmp_path: Path, name: str, node_image: str) -> None:
    cluster = create_cluster(tmp_path, PROJECT, name, node_image)

    async def exercise() -> None:
        try:
            await cluster.up()
            [node] = cluster.nodes
            command = "echo $(id -u) $GREETING $PWD; echo oops >&2; exit 3"
            assert await run_beside_server(node, command, timeout_s=30) == (3, "1000 hello /tmp\n", "oops\n")
            missing = await run_beside_server(node, ["mistyped"], timeout_s=30)
            assert missing.exit_code != 0
            assert "executable file not found" in missing.stdout
            with pytest.raises(CannotRun, match="timed out"):
                await run_beside_server(node, ["sleep", "600"], timeout_s=0.2)
        finally:
            await cluster.down()

    asyncio.run(exercise())


SIDECAR = """
  agent:
    image: IMAGE
    network_mode: service:db
    restart: always
    command: sleep 600
    stop_signal: SIGKILL
"""


def test_a_sidecar_is_killed_stopped_and_paused_without_its_node(tmp_path: Path, name: str, node_image: str) -> None:
    cluster = create_cluster(tmp_path, PROJECT + SIDECAR, name, node_image)

    async def exercise() -> None:
        try:
            await cluster.up()
            capabilities = cluster.capabilities(RealWorld(1), SimpleNamespace())
            processes, pid = capabilities.processes, await server_pid(cluster.nodes[0])
            for action, state in [
                (processes.kill, "exited"),
                (processes.restart, "running"),
                (processes.pause, "paused"),
                (processes.resume, "running"),
                (capabilities.shutdowns.stop, "exited"),
            ]:
                assert (await action(["agent"])).details == {"agent": {"state": state}}
            assert not (await processes.kill(["agent"])).effective
            assert await server_pid(cluster.nodes[0]) == pid
        finally:
            await cluster.down()

    asyncio.run(exercise())


WORKER = """
  worker:
    image: IMAGE
    command: bash -c 'sleep 1.5; until exec 3< /dev/tcp/db/8080; do sleep 0.1; done; sleep 600'
    depends_on: {db: {condition: service_started}}
  cache: {image: IMAGE, command: python3 -m http.server 81, volumes: [/data]}
"""


def test_a_worker_is_up_once_it_has_connected_and_a_power_failure_kills_it(tmp_path, name, node_image):
    if fuse_check.is_missing():
        pytest.skip(fuse_check.MISSING)
    text = PROJECT.replace("    user:", "    volumes: [/data]\n    user:") + WORKER
    cluster = create_cluster(
        tmp_path, text, name, node_image, nodes=["db:8080", "worker", "cache=cache"], faulty_disks=True
    )

    async def exercise() -> None:
        try:
            await cluster.up()
            db, worker, _ = cluster.nodes
            power = cluster.capabilities(RealWorld(1), SimpleNamespace(startup_timeout_s=120)).power
            assert (await power.cut(["worker"], torn=True)).effective
            assert (await power.restore(["worker"])).effective
            assert (await read_sockets(worker)).established == {(db.peer_address.partition(":")[0], 8080)}
            assert "written nothing" in (await power.cut(["db"])).reason
            assert (await power.cut(["cache", "db", "worker"])).reason.count("written nothing") == 1
        finally:
            await cluster.down()

    asyncio.run(exercise())
