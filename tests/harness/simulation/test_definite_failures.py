"""A deposed leader must not report pending commands as definitely failed."""

from __future__ import annotations

import pytest

from tests.harness.simulation.clusters import connect, lead, pass_time, run, started


@pytest.mark.parametrize("bug", [None, "deny-what-may-come"])
def test_a_leader_is_deposed_before_it_has_committed(bug: str | None) -> None:
    cluster = started(3, bug=bug)
    found: list[str] = []
    cluster.safety.notice = lambda violations: found.append(violations.text)
    pass_time(cluster, 0.2)
    leader = lead(cluster)
    for machine in cluster.running:
        if machine is not leader:
            machine.kill()
    client = run(cluster, connect(cluster, leader))
    client.send(b'{"id": 1, "op": "write", "key": "k", "value": 1}')
    pass_time(cluster, 2)
    assert cluster.leader is None
    assert len(found) == (bug is not None)
    assert all("has failed (not-leader), but entry 2 of term 1, which holds it, may still be" in text for text in found)
