"""Between compose services too, a cut whose rule is missing, too late or bypassed is not verified."""

import asyncio
from uuid import uuid4

import pytest

from raftstorm.harness.world.real import RealWorld
from tests.harness.backends.compose.test_cluster import HttpSystem, create_cluster
from tests.harness.backends.test_broken_partitions import NAMES, notices_broken_rules

SERVICE = "{image: IMAGE, command: python3 -m http.server 8080}"


@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
def test_compose(node_image, tmp_path):
    project, name = f"services: {{n1: {SERVICE}, n2: {SERVICE}}}", f"test-partitions-{uuid4().hex[:8]}"
    cluster = create_cluster(tmp_path, project, name, node_image, NAMES[:2])

    async def run():
        try:
            await cluster.up()
            await notices_broken_rules(cluster.capabilities(RealWorld(1), HttpSystem()).network, cluster.nodes)
        finally:
            await cluster.down()

    asyncio.run(run())
