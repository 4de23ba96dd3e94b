"""What a probe concludes from the role that it finds at a port."""

import asyncio
from dataclasses import replace

import pytest

from raftstorm.harness.plugins.backend import ProbeResult
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.run.real.client_probes import ClientProbes
from tests.workloads.memory_system import make_nodes


@pytest.mark.parametrize(
    ("role", "is_proxy", "is_ready_made", "expected"),
    [
        ("replica", True, True, ProbeResult.REJECTS),
        ("leader", True, True, ProbeResult.WORKS),
        ("ready", True, True, ProbeResult.WORKS),
        ("replica", False, True, ProbeResult.WORKS),
        ("follower", True, False, ProbeResult.WORKS),  # such a system may forward writes
    ],
)
def test_a_ready_made_client_cannot_use_a_proxys_port_for_reads(role, is_proxy, is_ready_made, expected):
    class System:
        protocol_ports = (3306,) if is_ready_made else ()

        async def status(self, world, node, *, timeout_s):
            return Status(role=role)

    node = replace(make_nodes(1)[0], proxy=is_proxy)
    assert asyncio.run(ClientProbes(System()).probe(node)) is expected
