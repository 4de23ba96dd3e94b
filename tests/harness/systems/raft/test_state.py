"""State digests of the bundled node."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.system import ReplicaSummary, ReportsState
from raftstorm.harness.systems.raft import SYSTEM
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.raft.test_client import CLOSE, SILENCE, FakeNode, node, refusal

DIGESTS = {"values": "5f", "objects": "08"}


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        ({"ok": True, "index": 12, "digests": DIGESTS, "more": 1}, {"the log": ReplicaSummary(12, DIGESTS)}),
        (refusal("bad-request", True), {}),
        (refusal("unavailable", True), None),
        ({"ok": True, "index": 12}, None),
        (SILENCE, None),
        (CLOSE, None),
    ],
    ids=["told", "a node that does not know the request", "starting", "malformed", "silent", "gone"],
)
def test_state(answer: Any, told: Any) -> None:
    world = VirtualWorld()
    fake = FakeNode(world, [answer])
    assert isinstance(SYSTEM, ReportsState)
    assert world.run(SYSTEM.state(world, node(), timeout_s=1.0)) == told
    assert fake.requests == [{"id": 1, "op": "state"}]


def test_state_of_a_node_that_is_down() -> None:
    world = VirtualWorld()
    assert world.run(SYSTEM.state(world, node(), timeout_s=1.0)) is None
