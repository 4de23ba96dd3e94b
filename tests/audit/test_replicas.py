"""A replica that has stopped is found however few entries it lacks, and one that only lags is not taken for it."""

import pytest

from tests.audit.replicas import FOLLOWERS, SUBSETS, Replicas, draw, mistake, run

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize(
    "replicas",
    [
        *(Replicas(1, followers=each, final_restart=True) for each in FOLLOWERS),
        Replicas(1, "stuck", 1, "late"),
        Replicas(1, "stuck", 2, snapshot_after=3, final_restart=True),  # a third write would repair it
        Replicas(1, "stuck", 100, fields=("commit",)),
        Replicas(1, "stuck", fields=("term",)),
        Replicas(1, "empty", final_restart=True, breaks_in_restart=True),
        Replicas(1, "ahead", 2),  # two writes make it level
        Replicas(1, "ahead", 100, is_idle=False),
        Replicas(1, "ahead", 95, "offset"),
        Replicas(417, followers="delayed", is_idle=False, workload="lock"),
    ],
)
def test_the_verdict_is_what_the_replica_did(replicas):
    assert mistake(replicas)[1] is None


@pytest.mark.parametrize("count", [2, pytest.param(2 * len(SUBSETS), marks=pytest.mark.slow)])
def test_generated_logs_with_any_status_fields(count):
    assert [(each, wrong) for each in map(draw, range(count)) if (wrong := mistake(each)[1])] == []


def test_a_withdrawn_replica_is_not_waited_for():
    outcome = run(Replicas(1, "stuck"), not_promised=("replication@n3",))
    assert (outcome.verdict["verdict"], outcome.run["run_seconds"] < 9) == ("valid", True)
