"""Tests how the monitor decides that all nodes have caught up."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import StartFailed
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.plugins.topology import Topology, TopologyNode
from raftstorm.harness.world.virtual import VirtualWorld
from tests.workloads.memory_system import make_nodes

NODES = make_nodes(3)
HEALED_NS = 1_000_000_000


class Statuses:
    """A system that only reports statuses: (commit, applied) for each node, or None if it does not respond."""

    def __init__(self, *known: tuple[int, int] | None) -> None:
        self._known = {node.name: status for node, status in zip(NODES, known, strict=True)}

    async def status(self, world: Any, node: Any, *, timeout_s: float) -> Status | None:
        known = self._known[node.name]
        if known is None:
            return None
        commit, applied = known
        return Status(
            id=node.name, term=1, role="follower", leader=None, commit=commit, applied=applied, wall=0, mono=0
        )


@pytest.mark.parametrize("clock", [None, 1_700_000_000_000_000_000])
def test_clock_readings_are_optional(clock: int | None) -> None:
    class OneStatus:
        async def status(self, world: Any, node: Any, *, timeout_s: float) -> Status:
            return Status(id=node.name, term=3, role="leader", leader=None, commit=9, applied=8, wall=clock, mono=clock)

    world, lines = VirtualWorld(), list[dict[str, Any]]()
    system: Any = OneStatus()
    monitor = Monitor(world, system, NODES[:1], lambda line: lines.append(json.loads(line)), wall_base_ns=clock or 0)

    async def watch() -> None:
        monitor.start()
        await world.sleep(0.1)
        monitor.stop()

    world.run(watch())
    expected = {"time": 0, "node": "n1", "term": 3, "role": "leader", "leader": None, "commit": 9, "applied": 8}
    assert lines == [expected if clock is None else {**expected, "offset_ns": 0, "mono": clock}]


@pytest.mark.parametrize(
    ("known", "caught_up"),
    [
        ([(9, 9), (9, 9), (9, 9)], True),
        ([(9, 9), (7, 7), (9, 9)], False),
        ([(9, 9), (9, 8), (9, 9)], False),
        ([(9, 9), None, (9, 9)], False),
    ],
)
def test_all_nodes_have_applied_what_any_has_committed(known: list[tuple[int, int] | None], caught_up: bool) -> None:
    world = VirtualWorld()
    system: Any = Statuses(*known)
    monitor = Monitor(world, system, NODES, lambda line: None, wall_base_ns=0)

    async def watch() -> None:
        monitor.start()
        await world.sleep(2)
        assert monitor.lagging(world.now() + 1), "earlier statuses do not count"
        monitor.stop()

    world.run(watch())
    assert (not monitor.lagging(HEALED_NS)) is caught_up


@pytest.mark.parametrize(
    ("since_ns", "text"),
    [(None, "No leader was elected within 3 s: n1 is"), (1, "There was no leader after an outage of 3 s: n1 is")],
)
def test_a_missing_leader_is_claimed_only_for_the_time_of_the_wait(since_ns, text):
    world = VirtualWorld()
    monitor = Monitor(world, Statuses((9, 9), (9, 9), (9, 9)), NODES, lambda line: None, wall_base_ns=0)

    async def watch():
        monitor.start()
        await world.sleep(5)
        with pytest.raises(StartFailed, match=text):
            await wait_leader(world, monitor, 3, since_ns)
        monitor.stop()

    world.run(watch())


@pytest.mark.parametrize(("role", "leader", "caught_up"), [("server", "n3", False), ("lock-service", "n1", True)])
def test_a_supporting_tier_neither_leads_nor_lags(role, leader, caught_up):
    """n3 has no clients. It counts as a replica only if it has the role of the nodes that do."""

    class TwoLeaders:
        async def status(self, world, node, *, timeout_s):
            if node.name == "n3":
                return Status(id="n3", role="leader", term=8, commit=500, applied=500)
            return Status(id=node.name, role="leader" if node.name == "n1" else "follower", term=2, commit=9, applied=9)

    world = VirtualWorld()
    topology = Topology([TopologyNode("n1"), TopologyNode("n2"), TopologyNode("n3", role, clients=False)])
    monitor = Monitor(world, TwoLeaders(), NODES, lambda line: None, wall_base_ns=0, topology=topology)

    async def watch():
        monitor.start()
        await world.sleep(0.1)
        monitor.stop()

    world.run(watch())
    assert (monitor.leader().id, not monitor.lagging(0)) == (leader, caught_up)
    assert all(monitor.view().values())
