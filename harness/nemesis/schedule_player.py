"""Passes a schedule's commands to the nemesis at their times."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from raftstorm.harness.nemesis.commands import Command
from raftstorm.harness.nemesis.schedule import ScheduledCommand
from raftstorm.harness.world import World

NANOSECONDS: Final = 1_000_000_000


async def play_schedule(world: World, schedule: Iterable[ScheduledCommand], put: Callable[[Command], object]) -> None:
    """Puts each command into the queue at its time, counted from now. `schedule` is sorted by time."""
    began = world.now()
    for timed in schedule:
        ahead_s = timed.at_s - (world.now() - began) / NANOSECONDS
        if ahead_s > 0:
            await world.sleep(ahead_s)
        put(timed.command)
