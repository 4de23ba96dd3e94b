"""Planning replacement faults, and their effect on the bundled node."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.node_replacement import FAULT, Replacement
from raftstorm.harness.nemesis.partition_shapes import components
from raftstorm.harness.plugins.fault import ClusterView, NoTarget
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Replacements
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.fault_injection import capabilities
from tests.harness.simulation.clusters import follower, lead, pass_time, run, started
from tests.sampling import slow_after

NODES = ("n1", "n2", "n3", "n4", "n5")
VIEW = ClusterView(NODES, leader="n2")


@pytest.mark.parametrize("variant", sorted(FAULT.variants))
def test_a_majority_remains(variant: str) -> None:
    for seed in range(50):
        targets = FAULT.plan(variant, VIEW, Random(seed)).targets
        assert 1 <= len(targets) <= 2
        assert variant != "leader" or targets == ("n2",)


def test_no_target_if_no_majority_would_remain() -> None:
    with pytest.raises(NoTarget, match="too few nodes would be left"):
        FAULT.plan("one", ClusterView(("n1", "n2"), leader="n1"), Random(1))
    with pytest.raises(NoTarget):
        FAULT.plan("leader", ClusterView(NODES), Random(1))


def test_exact() -> None:
    injection = FAULT.from_schedule({"nodes": ["n3", "n1"]}, VIEW)
    assert injection == Replacement(("n1", "n3"))
    assert FAULT.from_schedule(FAULT.to_schedule({"targets": list(injection.targets)}), VIEW) == injection


@pytest.mark.parametrize(
    ("details", "message"),
    [
        ({"nodes": ["n1", "n2", "n3"]}, "fewer than half of all"),
        ({"nodes": ["n9"]}, "there is no node 'n9'"),
        ({"node": ["n1"]}, "did you mean 'nodes'"),
    ],
)
def test_invalid_details(details: Mapping[str, Any], message: str) -> None:
    with pytest.raises(BadInput, match=message):
        FAULT.from_schedule(details, VIEW)


def replacements(cluster: SimulatedCluster, supported: Capabilities | None = None) -> Replacements:
    supported = supported or capabilities(cluster)
    assert supported.processes is not None
    assert supported.membership is not None
    return SimulatedSystem(cluster).replacements(
        cluster.world, cluster.nodes, supported.processes, supported.membership
    )


async def write(cluster: SimulatedCluster, count: int) -> None:
    system, leader = SimulatedSystem(cluster), lead(cluster).name
    node = next(node for node in cluster.nodes if node.name == leader)
    session = system.connect(cluster.world, node, timeout_s=1, session=f"s{cluster.world.now()}")
    for number in range(count):
        await session.write("k", number)
    session.close()


def verified(evidence: Evidence) -> Evidence:
    assert evidence.effective, evidence.reason
    return evidence


@pytest.mark.heavy
@pytest.mark.parametrize("who", ["a follower", "the leader"])
def test_empty_replacement_catches_up(who: str) -> None:
    cluster = started(5, snapshot_every_entries=20, trailing_entries=2)
    spares = replacements(cluster)
    run(cluster, write(cluster, 50))
    machine = follower(cluster) if who == "a follower" else lead(cluster)

    lost = verified(run(cluster, spares.lose("f1", [machine.name])))
    assert machine.node is None
    assert machine.disk.read() == {}
    assert machine.name not in lost.details["members"]
    assert lost.details["wiped"][machine.name]["files"] > 0
    assert not run(cluster, spares.verify_healed()).effective
    term = lead(cluster).node.raft.term  # type: ignore[union-attr]
    run(cluster, write(cluster, 50))

    back = verified(run(cluster, spares.replace("f1", [machine.name])))
    assert back.details["members"] == list(NODES)
    assert lead(cluster).node.raft.term > term  # type: ignore[union-attr]
    verified(run(cluster, spares.replace("f1", [machine.name])))
    verified(run(cluster, spares.verify_healed()))
    pass_time(cluster, 1)
    assert machine.node is not None
    assert machine.node.raft.configuration.has_voter(machine.name)
    assert machine.node.replica.applied == lead(cluster).node.replica.applied  # type: ignore[union-attr]
    assert cluster.safety.violation is None


def test_data_is_kept_if_the_removal_fails() -> None:
    """Without a quorum, the removal cannot be committed."""
    cluster = started(5)
    spares = replacements(cluster)
    name, *others = [machine.name for machine in cluster.running if machine is not cluster.leader]
    for other in others[:2]:
        cluster.machines[other].kill()
    lost = run(cluster, spares.lose("f1", [name]))
    assert not lost.effective
    assert lost.reason
    assert cluster.machines[name].disk.read() != {}
    for other in others[:2]:
        cluster.machines[other].start()
    verified(run(cluster, spares.replace("f1", [name])))
    pass_time(cluster, 2)
    assert lead(cluster).node.raft.configuration.voters == set(NODES)  # type: ignore[union-attr]
    assert cluster.safety.violation is None


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(2, range(12)))
def test_replacing_every_node_under_load(seed: int) -> None:
    """No committed write is lost, although every disk is wiped."""
    cluster = started(5, seed=seed, snapshot_every_entries=20, trailing_entries=2)
    spares = replacements(cluster)
    for name in Random(seed).sample(NODES, len(NODES)):
        run(cluster, write(cluster, 15))
        verified(run(cluster, spares.lose(name, [name])))
        run(cluster, write(cluster, 15))
        verified(run(cluster, spares.replace(name, [name])))
    pass_time(cluster, 1)
    assert {machine.node.replica.applied_hash for machine in cluster.running if machine.node is not None} == {
        lead(cluster).node.replica.applied_hash  # type: ignore[union-attr]
    }
    assert lead(cluster).node.replica.applied > 150  # type: ignore[union-attr]
    assert cluster.safety.violation is None


def test_node_is_not_wiped_until_all_know_of_its_removal() -> None:
    """Two nodes missed the removal, and could elect a leader with the empty node's vote."""
    cluster = started(5)
    supported = capabilities(cluster)
    spares = replacements(cluster, supported)
    assert supported.network is not None
    assert supported.membership is not None
    leader, holder, *_ = near = [lead(cluster).name, *[n for n in cluster.names if n != lead(cluster).name][:2]]
    far = [name for name in cluster.names if name not in near]
    run(cluster, supported.network.cut("f1", components(near, far)))
    verified(run(cluster, supported.membership.remove("f2", [name for name in cluster.names if name != leader])))
    run(cluster, supported.network.heal("f1"))
    pass_time(cluster, 1)
    lost = run(cluster, spares.lose("f3", [holder]))
    assert not lost.effective
    assert "may still count" in (lost.reason or "")
    assert cluster.machines[holder].disk.read() != {}
    run(cluster, spares.replace("f3", [holder]))
    assert cluster.safety.violation is None


def test_concurrent_losses_must_be_a_minority() -> None:
    cluster = started(5)
    spares = replacements(cluster)
    names = [machine.name for machine in cluster.running if machine is not cluster.leader]
    verified(run(cluster, spares.lose("f1", names[:2])))
    assert "are not a minority" in (run(cluster, spares.lose("f2", names[2:3])).reason or "")
    assert cluster.machines[names[2]].node is not None
