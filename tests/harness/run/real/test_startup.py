"""Faults and `doctor` wait for every node, not only for a leader."""

import asyncio
from types import SimpleNamespace

import pytest

from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.status_monitor import MAX_SAMPLE_AGE_NS, Monitor, StatusSample
from raftstorm.harness.errors import StartFailed
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.run.real.startup import wait_whole
from raftstorm.harness.world.real import RealWorld


def wait(roles, timeout_s):
    """Each node reports its roles in turn, and then stays with the last."""

    async def status(world, node, *, timeout_s):
        own = roles[node.name]
        return Status(role=own.pop(0) if len(own) > 1 else own[0])

    async def run():
        world, layout = RealWorld(0), SimpleNamespace(supporting_ports=None)
        nodes = [SimpleNamespace(name=name, layout=layout) for name in roles]
        monitor = Monitor(world, SimpleNamespace(name="test", status=status), nodes, len, wall_base_ns=0)
        monitor.start()
        monitor.poll_faster(60)
        try:
            return await wait_whole(world, monitor, timeout_s)
        finally:
            monitor.stop()

    return asyncio.run(run())


@pytest.mark.parametrize(("first", "second"), [("leader", "follower"), ("ready", "ready")])
def test_a_joining_node_is_awaited(first, second):
    roles = {"n1": [first], "n2": ["unavailable"] * 4 + [second]}
    assert wait(roles, 30) is None
    assert roles["n2"] == [second]


def test_a_node_that_never_joins_is_named():
    assert wait({"n1": ["leader"], "n2": ["unavailable"]}, 0.2).startswith("n2 does not serve requests")


def test_a_wait_that_ends_in_a_stall_describes_the_next_polls():
    async def status(world, node, *, timeout_s):
        return Status(role="candidate")

    async def run():
        world, node = RealWorld(0), SimpleNamespace(name="n1", layout=SimpleNamespace(supporting_ports=None))
        monitor = Monitor(world, SimpleNamespace(name="test", status=status), [node], len, wall_base_ns=0)
        monitor._samples["n1"] = StatusSample(status=Status(role="candidate"), time=-2 * MAX_SAMPLE_AGE_NS)
        monitor.start()
        try:
            await wait_leader(world, monitor, 0)
        finally:
            monitor.stop()

    with pytest.raises(StartFailed, match="n1 is candidate"):
        asyncio.run(run())
