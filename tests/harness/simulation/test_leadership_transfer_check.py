"""Transfers to a node that cannot take over."""

from __future__ import annotations

import pytest

from tests.harness.simulation.clusters import follower, lead, pass_time, started
from tests.harness.simulation.test_liveness import watched


@pytest.mark.parametrize("bug", [None, "never-give-up-transfer"])
def test_a_transfer_to_a_node_that_is_down(bug: str | None) -> None:
    cluster = started(3, bug=bug)
    found = watched(cluster)
    away = follower(cluster)
    away.kill()
    request = {"id": 1, "op": "transfer", "to": away.name}
    for _ in range(8):  # one attempt after another, each of an election timeout
        lead(cluster).submit(lambda node, clocks: node.client_line(1, request, clocks))
        pass_time(cluster, 0.45)
    assert len(found) == (bug is not None)
    assert all(", has refused commands for " in text for text in found)
