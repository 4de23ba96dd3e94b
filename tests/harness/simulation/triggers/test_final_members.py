"""A trigger's change of members counts as undone only when no earlier request can still take effect."""

from raftstorm.harness.simulation.triggers.actions import _has_committed_in_its_term
from tests.harness.simulation.clusters import lead, pass_time, started, until


def test_a_new_leader_must_first_commit_an_entry_of_its_term():
    """Until then, a deposed leader with an uncommitted change can be elected again."""
    cluster = started(3)
    pass_time(cluster, 1)
    lead(cluster).kill()

    def leaders():
        return [machine.name for machine in cluster.running if machine.node.raft.role.value == "leader"]

    until(cluster, leaders)
    [successor] = leaders()
    assert not _has_committed_in_its_term(cluster, successor)
    pass_time(cluster, 1)
    assert _has_committed_in_its_term(cluster, successor)
