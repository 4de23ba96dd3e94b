"""State digests of the bundled node."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.plugins.system import ReplicaSummary, ReportsState
from raftstorm.harness.systems.raft import SYSTEM
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.raft.test_client import CLOSE, SILENCE, FakeNode, error_response, node

DIGESTS = {"values": "5f", "objects": "08"}


@pytest.mark.parametrize(
    ("response", "result"),
    [
        ({"ok": True, "index": 12, "digests": DIGESTS, "more": 1}, {"the log": ReplicaSummary(12, DIGESTS)}),
        (error_response("unavailable", True), None),
        ({"ok": True, "index": 12}, None),
        (SILENCE, None),
        (CLOSE, None),
    ],
    ids=["reported", "starting", "malformed", "silent", "gone"],
)
def test_state(response: Any, result: Any) -> None:
    world = VirtualWorld()
    fake = FakeNode(world, [response])
    assert isinstance(SYSTEM, ReportsState)
    assert world.run(SYSTEM.state(world, node(), timeout_s=1.0)) == result
    assert fake.requests == [{"id": 1, "op": "state"}]


def test_state_of_a_node_that_is_down() -> None:
    world = VirtualWorld()
    assert world.run(SYSTEM.state(world, node(), timeout_s=1.0)) is None
