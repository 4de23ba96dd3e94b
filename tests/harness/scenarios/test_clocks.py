"""A scenario that sets a paused leader's clock passes only if the leader has run with that clock."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.faults.outcomes import UNSEEN
from raftstorm.harness.scenarios.clocks import end_jump_of_paused_node
from raftstorm.harness.scenarios.observer import NotReached


def end_jump(of_node):
    healed = {"process": NEMESIS, "type": EventType.OK, "f": "clock", "fault": "f1", "value": {"action": "end"}}
    jump = SimpleNamespace(ending=Event(index=0, time=0, evidence={"n1": of_node}, **healed))
    asyncio.run(end_jump_of_paused_node(SimpleNamespace(undo=AsyncMock()), jump))


def test_a_jump_needs_a_reading_after_the_pause():
    end_jump({"read_after_pause_s": -60.0})
    with pytest.raises(NotReached, match="not seen to run with the wrong clock"):
        end_jump({UNSEEN: True})
