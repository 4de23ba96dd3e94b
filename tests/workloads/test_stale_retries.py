"""A deliberate retry whose session has moved on is rejected by a node that works."""

import pytest

import raftstorm
from raftstorm.checkers.cluster.responses import STALE_SEQUENCE, is_answer


@pytest.mark.heavy
def test_a_stale_retry_is_no_failure_of_the_service(tmp_path):
    options = {"cluster": "sim", "nodes": 3, "seed": 1, "nemesis": "none", "time_limit": 3, "rate": 100}
    run = raftstorm.run(**options, workload="sessions", results=str(tmp_path))
    stale = [event for event in run.history().events if event.error == STALE_SEQUENCE]
    assert run
    assert stale
    assert all(map(is_answer, stale))
