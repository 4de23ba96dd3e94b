"""Jumps of a node's wall clock, and the proof that they came in time."""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.faults.outcomes import was_unseen
from raftstorm.harness.scenarios.faults import CLOCK, Fault
from raftstorm.harness.scenarios.observer import NotReached
from raftstorm.harness.scenarios.stage import Nodes, Stage

JUMP_S: Final = 60.0
"""Longer than a lease, a lock's time to live, and the steps that follow a jump."""


def begin_jump(stage: Stage, nodes: Nodes, seconds: float) -> Fault:
    """Does not wait for the proof, since a lease could be over by then."""
    jump = stage.faults.begin(CLOCK, nodes=[*nodes], offset_s=seconds)
    direction = "forward" if seconds > 0 else "back"
    stage.say(f"set the wall clock of {join_and(sorted(nodes))} {direction} by {abs(seconds):g} s")
    return jump


async def verified_at(stage: Stage, jump: Fault) -> int:
    """Waits for the proof of a jump, and returns a time at which it was in effect."""
    await stage.faults.confirm(jump)
    assert jump.result is not None
    return jump.result.time


async def end_jump_of_paused_node(stage: Stage, jump: Fault) -> None:
    """Such a jump is verified only as it ends, when the node runs again."""
    await stage.undo(jump)
    if jump.ending is not None and was_unseen(jump.ending):
        raise NotReached("the paused server was not seen to run with the wrong clock")
