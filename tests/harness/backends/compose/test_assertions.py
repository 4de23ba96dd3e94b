"""The assertion files of a service that is not root, and truncates its file and sets its mode as the C++ SDK does."""

from __future__ import annotations

import asyncio

import pytest

from raftstorm.harness.run.real.log_collection import collect_logs
from raftstorm.harness.shell.server import run_beside_server
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.storage.store import RunFolder
from tests.harness.backends.compose.test_cluster import HttpSystem, create_cluster

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

PROJECT = """
services:
  db:
    image: IMAGE
    user: "1000"
    environment: {ANTITHESIS_SDK_LOCAL_OUTPUT: /elsewhere}
    command:
      - sh
      - -c
      - |
        out=$$ANTITHESIS_SDK_LOCAL_OUTPUT; echo >> /tmp/n; start=$$(wc -l < /tmp/n)
        [ $$start = 2 ] || { : > $$out && chmod 644 $$out && echo $$start > $$out; }
        python3 -m http.server 8080
    healthcheck: {test: ss -ltn | grep -q :8080}
"""


def test_every_start_keeps_its_file(tmp_path, name, node_image):
    cluster, folder, system = create_cluster(tmp_path, PROJECT, name, node_image), RunFolder(tmp_path), HttpSystem()

    async def exercise():
        try:
            await cluster.up()
            processes = cluster.capabilities(RealWorld(1), system).processes
            for _ in range(2):
                assert (await processes.kill(["db"])).effective
                assert (await processes.restart(["db"])).effective
            tool = await run_beside_server(cluster.nodes[0], ": > $ANTITHESIS_SDK_LOCAL_OUTPUT", timeout_s=30)
            assert tool.exit_code == 0
            await collect_logs(cluster, system, folder)
        finally:
            await cluster.down()

    asyncio.run(exercise())
    assert folder.assertions() == [("db", 1, "1\n"), ("db", 3, "3\n")]
