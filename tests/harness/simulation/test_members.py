"""Comparing final states finds divergence that no client observed."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.history import decode
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.batch.simulation_task import SimulationTask, run_simulation
from raftstorm.harness.driver.recovery.replica_comparison import collect_final_states, compare_states
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.run.in_memory_check import check_simulated
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.simulate import Simulated, simulate
from tests.harness.search.helpers import experiment
from tests.harness.simulation.clusters import follower, lead, run, started, until
from tests.harness.simulation.test_changed_node import copied

QUIET: dict[str, Any] = {"seed": 1, "time_limit": 1.0, "workload": "leases", "nemesis": "none"}


async def write(cluster: SimulatedCluster, keys: int) -> None:
    """A set gets an element, or loses it again before so many keys are written."""
    node = next(node for node in cluster.nodes if node.name == lead(cluster).name)
    session = SimulatedSystem(cluster).connect(cluster.world, node, timeout_s=2.0, session=f"s{keys}")
    await (session.set_remove("set", 1) if keys else session.set_add("set", 1))
    for number in range(keys):
        await session.write(f"k{number}", number)
    session.close()


def after_a_snapshot(bug: str | None) -> Result:
    """A follower that has missed a lot receives a snapshot. As with real nodes, its state is not compared with it."""
    cluster = started(bug=bug, snapshot_every_entries=20, trailing_entries=5)
    cluster.safety._check_installed_state = lambda node, snapshot: None  # type: ignore[method-assign]
    behind = follower(cluster)
    run(cluster, write(cluster, 0))
    until(cluster, lambda: behind.node is not None and behind.node.replica.applied == len(cluster.safety.committed))
    others = [name for name in cluster.names if name != behind.name]
    links = [link for other in others for link in (Link(behind.name, other), Link(other, behind.name))]
    cluster.network.cut(links)
    run(cluster, write(cluster, 40))
    cluster.network.reconnect(links)
    states = run(cluster, collect_final_states(cluster.world, SimulatedSystem(cluster), cluster.nodes))
    assert cluster.safety.installed == 1
    return compare_states(states)


def test_a_snapshot_that_was_added_to_the_state() -> None:
    assert after_a_snapshot(None).verdict is Verdict.VALID
    [anomaly] = after_a_snapshot("merge-snapshot").anomalies
    assert anomaly.kind == "members-differ"
    assert "have objects" in anomaly.text
    assert "values" not in anomaly.text


def verdicts(outcome: Simulated) -> dict[str, Verdict]:
    """By checker."""
    results = check_simulated(outcome, decode(b"".join(outcome.history)))
    return {result.checker: result.verdict for result in results}


@pytest.mark.heavy
def test_state_comparison_finds_what_clients_miss() -> None:
    usual = verdicts(simulate(create_plan(experiment(**QUIET))))
    assert usual.pop("member-states") is Verdict.VALID
    assert set(usual.values()) == {Verdict.VALID}
    [found] = run_simulation(SimulationTask(experiment(**QUIET, bug="expiry-by-clock"))).unexpected
    assert (found.failure.checker, found.failure.rule) == ("member-states", "same-log-same-state")


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
def test_nodes_that_refuse_state_requests_get_no_pass() -> None:
    folder = copied("mine", ("replica/replica.py", 'case "state"', 'case "something else"'))
    with node_loader.use_node_source(experiment(**QUIET, node_source=str(folder))):
        from raftstorm.harness.simulation.simulate import simulate as simulate_reloaded

        outcome = simulate_reloaded(create_plan(experiment(**QUIET)))
    assert "comparing members" in [phase["name"] for phase in outcome.phases]
    reported = verdicts(outcome)
    assert reported["member-states"] is Verdict.UNKNOWN
