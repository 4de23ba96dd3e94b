"""Rolling upgrades and downgrades among other random faults, in virtual time."""

import json
from dataclasses import replace
from random import Random

import pytest

from raftstorm.checkers.history import decode
from raftstorm.harness.nemesis import Nemesis, load_kinds
from raftstorm.harness.nemesis.program import with_times
from raftstorm.harness.nemesis.schedule import generate_schedule
from raftstorm.harness.plugins.node.capabilities import Evidence, Version
from raftstorm.harness.schedules import script_from_history
from raftstorm.harness.shrink.replay.recorded_timing import last_fault_start
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.nemesis.fakes import FakeCluster, FakeRecorder
from tests.harness.nemesis.test_nemesis import Stage

TIME_LIMIT_S = 120


class FakeUpgrades:
    def __init__(self, world, nodes):
        self.world, self.versions, self.steps = world, dict.fromkeys(nodes, Version.OLD), []

    async def switch(self, names, to):
        assert Version.SWITCHING not in self.versions.values(), "a rolling change takes one node at a time"
        (name,) = names
        self.versions[name] = Version.SWITCHING
        self.steps.append((to, name, self.world.now() / 1e9))
        await self.world.sleep(self.world.random(f"stop-{len(self.steps)}").uniform(0, 10))
        return Evidence(effective=True)

    async def start(self, names):
        self.versions[names[0]] = self.steps[-1][0]
        return Evidence(effective=True)

    async def verify_healed(self):
        return Evidence(effective=True)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(10))
def test_every_node_is_upgraded_once_and_then_downgraded_once(seed):
    world, kinds = VirtualWorld(seed), load_kinds(["partition", "kill", "pause", "upgrade", "downgrade"])
    cluster, recorder = FakeCluster(world), FakeRecorder(world)
    nodes = sorted(cluster.statuses())
    upgrades = FakeUpgrades(world, nodes)
    nemesis = Nemesis(world, kinds, replace(cluster.capabilities, upgrades=upgrades), recorder, cluster.statuses)
    # As in a cluster with a second role, there are more faults than nodes to upgrade.
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=TIME_LIMIT_S, nodes=len(nodes) + 2)
    lines = Stage(world, cluster, recorder, nemesis).play(*with_times(schedule))
    up, down = upgrades.steps[: len(nodes)], upgrades.steps[len(nodes) :]
    assert sorted(step[:2] for step in up) == [(Version.NEW, name) for name in nodes]
    assert sorted(step[:2] for step in down) == [(Version.OLD, name) for name in nodes]
    assert up[-1][2] - up[0][2] > TIME_LIMIT_S / 8, "the cluster stays mixed for a while"
    assert not any("every node runs" in line for line in lines)


@pytest.mark.parametrize("start_at_request", [False, True])
def test_an_upgrade_that_is_under_way_when_the_main_phase_ends_is_replayed(start_at_request):
    value = {"action": "begin", "kind": "upgrade", "variant": "one", "targets": ["n1"], "to": "new"}
    events = [
        {"index": index, "time": time, "process": "nemesis", "type": type, "f": "upgrade", "value": value, "fault": "f"}
        for index, (time, type) in enumerate([(900_000_000, "invoke"), (1_100_000_000, "ok")])
    ]
    history = decode("".join(f"{json.dumps(event)}\n" for event in events).encode())
    assert (last_fault_start(history, 10**9), last_fault_start(history, 10**8)) == (1_100_000_000, 0)
    script = script_from_history(history, begins_ns=0, ends_ns=10**9, start_at_request=start_at_request)
    assert [(each.at_s, each.until_s, each.fault.exact) for each in script.spans] == [(0.9, 1.0, {"nodes": ["n1"]})]
