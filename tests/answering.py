"""Servers that were just started, or woken up: on a busy machine they take a while to answer."""

from __future__ import annotations

from typing import Final

from raftstorm.harness.node import Node
from raftstorm.harness.system import Status, System
from raftstorm.harness.world import World

DEADLINE_S: Final = 60.0
ASK_AGAIN_S: Final = 0.05


async def answering(world: World, system: System, node: Node) -> Status:
    """What the node's server says as soon as it says anything."""
    async with world.timeout(DEADLINE_S):
        while (status := await system.status(world, node, timeout_s=10.0)) is None:
            await world.sleep(ASK_AGAIN_S)
    assert status.id == node.name
    return status
