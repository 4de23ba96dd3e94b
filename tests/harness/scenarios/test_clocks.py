"""A scenario that sets a clock passes only if the server has run with that clock."""

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from raftstorm.checkers.faults.outcomes import UNSEEN
from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.nemesis.clock import Jump
from raftstorm.harness.run.real import deploy
from tests.harness.scenarios.matrix import play

pytestmark = [pytest.mark.usefixtures("textbook"), pytest.mark.heavy]
WITH_LEASE = 3, ["leases"], []


def test_a_jump_during_a_pause_needs_a_reading_after_it(monkeypatch):
    async def end(jump, fault, capabilities, end=Jump.end):
        evidence = await end(jump, fault, capabilities)
        return replace(evidence, details={node: {UNSEEN: True} for node in jump.targets})

    monkeypatch.setattr(Jump, "end", end)
    played = play("frozen-leader-loses-time", 1, "none", WITH_LEASE)
    assert (played.outcome, "not seen to run with the wrong clock" in played.text) == (Ending.NOT_REACHED, True)


def test_clocks_that_turn_out_not_to_be_settable_are_named_as_lacking(monkeypatch):
    monkeypatch.setattr(deploy, "why_clock_is_fixed", AsyncMock(return_value="the server reads no wall clock"))
    played = play("frozen-leader-loses-time", 1, "none", WITH_LEASE)
    assert (played.is_unsupported, [lack.what for lack in played.lacks]) == (True, ["clock faults"])
