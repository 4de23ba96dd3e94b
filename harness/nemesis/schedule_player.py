"""Sends a schedule's commands to the nemesis at their times."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from raftstorm.harness.nemesis.commands import Command
from raftstorm.harness.nemesis.schedule import ScheduledCommand
from raftstorm.harness.world import World

NANOSECONDS: Final = 1_000_000_000


async def play_schedule(world: World, schedule: Iterable[ScheduledCommand], put: Callable[[Command], object]) -> None:
    """Calls `put` with each command at its time, counted from now. `schedule` must be sorted by time."""
    start_ns = world.now()
    for scheduled in schedule:
        wait_s = scheduled.at_s - (world.now() - start_ns) / NANOSECONDS
        if wait_s > 0:
            await world.sleep(wait_s)
        put(scheduled.command)
