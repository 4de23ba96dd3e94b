"""A complete run of a system in which a node is stuck after its first restart."""

import time
from collections import defaultdict
from math import inf

import pytest

import raftstorm
from raftstorm.client import Definite
from raftstorm.harness.driver import coordinator
from tests.virtual_time import FakeClient, FakeSystem

SCHEDULE = """
[[fault]]
at = 0.1
for = 0.1
kind = "kill"
nodes = ["n2"]
begin_when = {all_nodes = true, writes = 20}
end_when = {writes = 20}

[[load]]
at = 0.25
per_second = 0

[[fault]]
at = 0.3
for = 0.1
kind = "kill"
nodes = ["n2"]
begin_when = {all_nodes = true, timeout = 0.2}

[[load]]
at = 0.35
per_second = 100
"""


def system(recovery_s, *, limit_s=3, hangs=False):
    """The data is in this process. After its first restart, a node fails until it has recovered or starts again."""
    data, starts, failing_until = {}, defaultdict(int), defaultdict(float)

    class Shared(FakeClient):
        startup_timeout_s = convergence_timeout_s = limit_s
        definite_errors = (ConnectionError,)

        def status(self):
            self.machine()  # a dead node must not answer
            return "leader" if self.node.name == "n1" else "follower"

        def read(self, key):
            return (data if hangs else self.own_data()).get(key)

        def write(self, key, value):
            self.own_data()[key] = value

        def own_data(self):
            # The load is paused too soon after the restart to show the node's silence, which must begin at the kill.
            self.machine()
            if time.monotonic() < failing_until[self.node.name]:
                time.sleep(100 * hangs)
                raise Definite("stuck")
            return data

    class Restarting(FakeSystem):
        async def start(self, node):
            starts[node.name] += 1
            failing_until[node.name] = time.monotonic() + recovery_s if starts[node.name] == 2 else 0
            return await super().start(node)

    return Restarting(Shared)


@pytest.mark.virtual_time
def test_the_next_fault_waits_for_a_silent_node_although_the_load_is_paused(tmp_path, monkeypatch):
    monkeypatch.setattr(coordinator, "LEADER_AFTER_HEAL_S", 3)
    (schedule := tmp_path / "schedule.toml").write_text(SCHEDULE)
    options = {"cluster": "local", "nodes": 3, "schedule": str(schedule), "time_limit": 60, "results": str(tmp_path)}
    folder = raftstorm.run(system=system(inf), **options)
    verdict = folder.verdict()
    assert [(each["kind"], each["details"]["node"]) for each in verdict["anomalies"]] == [("stuck-node", "n2")]
    assert verdict["verdict"] == "invalid"
    assert len({event.fault for event in folder.history().nemesis if event.fault}) == 1
    main = next(phase for phase in folder.run()["phases"] if phase["name"] == "main")
    assert main["end"] - main["begin"] < 60e9, "the main phase ends as soon as the outcome is known"
    later = [op for op in folder.history().operations if op.invoke.time > main["end"] and op.node == "n2"]
    assert {op.f for op in later} == {"read"}, "once its reads have failed again, n2 is not waited for"


@pytest.mark.virtual_time
def test_a_node_whose_writes_hang_is_stuck_although_few_of_them_fit_into_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(coordinator, "LEADER_AFTER_HEAL_S", 3)
    (schedule := tmp_path / "schedule.toml").write_text(SCHEDULE)
    options = {"cluster": "local", "nodes": 3, "schedule": str(schedule), "time_limit": 60, "results": str(tmp_path)}
    verdict = raftstorm.run(system=system(inf, limit_s=8, hangs=True), seed=1, **options).verdict()
    assert [(each["kind"], each["details"]["node"]) for each in verdict["anomalies"]] == [("stuck-node", "n2")]
