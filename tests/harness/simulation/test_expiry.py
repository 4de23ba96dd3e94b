"""A time to live is independent of the wall clock."""

from __future__ import annotations

import pytest

from tests.harness.simulation.clusters import lead, pass_time, started


@pytest.mark.parametrize("bug", [None, "expiry-by-wall-clock"])
def test_the_wall_clock_is_set_forward(bug: str | None) -> None:
    cluster = started(3, bug=bug)
    found: list[str] = []
    cluster.safety.notice = lambda violations: found.append(violations.text)
    pass_time(cluster, 0.2)
    request = {"id": 1, "op": "acquire", "key": "l", "ttl_ms": 1000}
    lead(cluster).submit(lambda node, clocks: node.client_line(1, request, clocks))
    pass_time(cluster, 0.5)
    lead(cluster).wall_shift_s = 60.0
    pass_time(cluster, 1.5)
    state = lead(cluster).node.replica._machine.read("l")  # type: ignore[union-attr]
    assert state is None
    assert len(found) == (bug is not None)
    assert all(" expires l 5" in text for text in found)
