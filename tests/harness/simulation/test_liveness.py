"""Liveness checks under faults find real violations and raise no false alarms."""

from __future__ import annotations

import pytest

from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node.capabilities import Link, Membership
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.fault_injection import capabilities
from raftstorm.harness.simulation.liveness import LivenessMonitor
from raftstorm.harness.simulation.machine import DiskSpeed
from tests.harness.simulation.clusters import follower, lead, make, pass_time, run, started


def membership(cluster: SimulatedCluster) -> Membership:
    offered = capabilities(cluster).membership
    assert offered is not None
    return offered


def watched(cluster: SimulatedCluster) -> list[str]:
    found: list[str] = []
    cluster.world.spawn(LivenessMonitor(cluster, lambda rule, text, **details: found.append(text)).run(), name="watch")
    return found


def isolate(cluster: SimulatedCluster) -> None:
    """Cuts the leader's links in the given directions."""
    name = lead(cluster).name
    others = [other for other in cluster.names if other != name]
    cluster.network.cut([link for other in others for link in (Link(name, other), Link(other, name))])


@pytest.mark.parametrize("bug", [None, "lead-without-quorum"])
def test_a_leader_that_is_cut_off(bug: str | None) -> None:
    cluster = started(3, bug=bug)
    found = watched(cluster)
    isolate(cluster)
    name = lead(cluster).name
    pass_time(cluster, 5)
    assert len(found) == (bug is not None)
    assert all(text.startswith(f"{name} has led term ") for text in found)


def test_leader_with_inbound_links_cut() -> None:
    """Its heartbeats still arrive, so no other leader is elected."""
    cluster = started(3, bug="lead-without-quorum")
    found = watched(cluster)
    name = lead(cluster).name
    cluster.network.cut([Link(other, name) for other in cluster.names if other != name])
    pass_time(cluster, 5)
    alone, no_leader = found
    assert alone.startswith(f"{name} has led term ")
    assert no_leader.startswith("nobody has been elected for ")


def test_a_leader_with_a_quorum_may_lead_for_ever() -> None:
    cluster = started(3, bug="lead-without-quorum")
    found = watched(cluster)
    name = lead(cluster).name
    other = next(other for other in cluster.names if other != name)
    cluster.network.cut([Link(name, other), Link(other, name)])
    pass_time(cluster, 10)
    assert found == []


def test_followers_that_are_down_or_stand_still_are_no_quorum() -> None:
    for still in ("kill", "pause"):
        cluster = started(3, bug="lead-without-quorum")
        found = watched(cluster)
        for machine in cluster.running:
            if machine is not cluster.leader:
                getattr(machine, still)()
        pass_time(cluster, 5)
        assert len(found) == 1


def test_a_paused_leader_cannot_step_down() -> None:
    cluster = started(3)
    found = watched(cluster)
    leader = lead(cluster)
    isolate(cluster)
    leader.pause()
    pass_time(cluster, 10)
    leader.resume()
    pass_time(cluster, 5)
    assert found == []


def test_an_answer_that_comes_late_is_an_answer() -> None:
    """A leader may not know yet that its voters have crashed."""
    cluster = started(3)
    found = watched(cluster)
    name, timeout_s = lead(cluster).name, lead(cluster).config.election_timeout_s
    others = [other for other in cluster.names if other != name]
    for other in others:
        cluster.network.impair(Link(other, name), Impairment(slow=0.8, slow_s=12 * timeout_s))
    pass_time(cluster, 12 * timeout_s)
    for other in others:
        cluster.machines[other].kill()
    pass_time(cluster, 6 * timeout_s)
    assert lead(cluster).name == name
    pass_time(cluster, 20 * timeout_s)
    assert cluster.leader is None
    assert found == []


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("bug", "seeds"), [(None, 10), pytest.param(None, 60, marks=pytest.mark.slow), ("equal-election-timeouts", 60)]
)
def test_healthy_cluster_elects_a_leader(bug: str | None, seeds: int) -> None:
    """Equal timeouts split the vote for this long only in some runs."""
    found: list[str] = []
    for seed in range(seeds):
        if found:
            break
        cluster = make(5, seed=seed, bug=bug, election_timeout_s=0.15, heartbeat_interval_s=0.03)
        for machine in cluster.machines.values():
            machine.speed = machine.normal_speed = DiskSpeed(0.01, 0.04)
        cluster.world.spawn(
            LivenessMonitor(cluster, lambda rule, text, **details: found.append(text)).run(), name="watch"
        )
        cluster.start()
        pass_time(cluster, 15 * cluster.machines["n1"].config.election_timeout_s)
    assert (found != []) == (bug is not None)
    assert all(text.startswith("nobody has been elected for ") for text in found)


def test_no_election_is_required_without_a_majority() -> None:
    cluster = started(5)
    found = watched(cluster)
    for name in cluster.names[:3]:
        cluster.machines[name].kill()
    pass_time(cluster, 20)
    assert found == []


@pytest.mark.parametrize("bug", [None, "removed-node-campaigns"])
def test_removed_node_deposes_no_leader(bug: str | None) -> None:
    cluster = started(5, bug=bug)
    gone = follower(cluster).name
    assert run(cluster, membership(cluster).remove("f1", [gone])).effective
    found = watched(cluster)
    pass_time(cluster, 20 * cluster.machines[gone].config.election_timeout_s)
    assert len(found) == (bug is not None)
    assert all(text.startswith(f"{gone}, which has no vote, has deposed ") for text in found)


def test_a_leader_that_hands_over_was_not_deposed() -> None:
    """Neither the target of a transfer nor its voters count as disruptive."""
    cluster = started(5)
    gone = follower(cluster).name
    assert run(cluster, membership(cluster).remove("f1", [gone])).effective
    found = watched(cluster)
    offered, others = membership(cluster), [name for name in cluster.names if name != gone]

    async def hand_over() -> None:
        for name in 2 * others:
            await offered.transfer(name)
            await cluster.world.sleep(1)

    before = lead(cluster).node.raft.term  # type: ignore[union-attr]
    run(cluster, hand_over())
    assert lead(cluster).node.raft.term > before + len(others)  # type: ignore[union-attr]
    assert found == []


@pytest.mark.heavy
def test_transfer_target_may_be_removed_concurrently() -> None:
    """The node campaigns at the leader's request."""
    cluster = started(5, election_timeout_s=0.15, heartbeat_interval_s=0.03)
    found = watched(cluster)
    offered, world = membership(cluster), cluster.world

    async def scenario() -> None:
        for number in range(40):
            to = follower(cluster).name
            handing_over = world.spawn(offered.transfer(to), name="hand over")
            await world.sleep(0.001 * (number % 10))
            await offered.remove("f1", [to])
            await handing_over
            await offered.restore("f1")

    run(cluster, scenario())
    assert len(cluster.safety.transfer_elections) > 10
    assert found == []


@pytest.mark.parametrize("bug", [None, "never-send-snapshot"])
def test_lagging_follower_gets_a_snapshot(bug: str | None) -> None:
    cluster = started(3, bug=bug, snapshot_every_entries=4, trailing_entries=1)
    found = watched(cluster)
    away = follower(cluster)
    away.kill()
    request = {"id": 1, "op": "write", "key": "k", "value": 1}
    for _ in range(20):
        lead(cluster).submit(lambda node, clocks: node.client_line(1, request, clocks))
        pass_time(cluster, 0.02)
    assert away.start()
    pass_time(cluster, 5)
    assert len(found) == (bug is not None)
    assert all(f", which {away.name} needs next, and has sent it no snapshot for 3." in text for text in found)


@pytest.mark.parametrize("bug", [None, "lease-ignores-drift", "wall-clock-lease"])
def test_lease_expiry_is_probed_without_reads(bug: str | None) -> None:
    cluster = started(3, bug=bug)
    noticed: list[str] = []
    cluster.safety.notice = lambda found: noticed.append(found.rule)
    watched(cluster)
    pass_time(cluster, 1)
    lead(cluster).wall_shift_s = -60.0
    isolate(cluster)
    pass_time(cluster, 0.295)  # there is no leader yet
    assert noticed == ([] if bug is None else ["leases-end-in-time"])
