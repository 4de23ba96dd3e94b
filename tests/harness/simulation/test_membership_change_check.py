"""Membership changes that never finish."""

import pytest

from raftstorm.harness.simulation.fault_injection import capabilities
from raftstorm.node_image.raft.membership import Membership
from raftstorm.node_image.raft.replication import Replication
from tests.harness.simulation.clusters import follower, lead, run, started
from tests.harness.simulation.test_liveness import watched


def keep_old_progress(patch):
    patch.setattr(Replication, "forget_removed", lambda self: None)


def stay_joint(patch):
    advance = Membership.advance
    patch.setattr(Membership, "advance", lambda self: self._state.configuration.is_joint or advance(self))


def never_promote(patch):
    patch.setattr("raftstorm.node_image.raft.learner_promotion.CatchUp.is_done", lambda self: False)
    patch.setattr("raftstorm.node_image.raft.learner_promotion.CatchUp.has_failed", lambda self: False)


@pytest.mark.parametrize(
    ("plant", "text"),
    [
        (None, None),
        (keep_old_progress, "but has replicated nothing to it"),
        (stay_joint, "has neither continued nor abandoned a membership change"),
        (never_promote, "has neither continued nor abandoned a membership change"),
    ],
)
def test_a_member_is_replaced_under_one_leader(monkeypatch, plant, text):
    if plant is not None:
        plant(monkeypatch)
    cluster = started(3)
    found, replacements, lost = watched(cluster), capabilities(cluster).replacements, [follower(cluster).name]

    async def replace():
        await cluster.world.sleep(0.5)
        await replacements.lose("f1", lost)
        await cluster.world.sleep(0.5)
        await replacements.replace("f1", lost, new_term=False)
        await cluster.world.sleep(10)

    run(cluster, replace())
    assert [text in each for each in found] == ([True] if plant else [])


def test_retries_of_an_abandoned_change_are_not_one_stuck_change():
    cluster = started(3)
    found, offered, lost = watched(cluster), capabilities(cluster), [follower(cluster).name]

    async def retry():
        await offered.membership.remove("f1", lost)
        await offered.processes.pause(lost)
        while cluster.world.now() < 15e9:
            await cluster.world.sleep(0.01)
            cluster.ports[lead(cluster).name].submit({"op": "reconfigure", "voters": cluster.names}, lambda _: None)

    run(cluster, retry())
    assert lead(cluster).node.raft.configuration.learners == set(lost)
    assert found == []
