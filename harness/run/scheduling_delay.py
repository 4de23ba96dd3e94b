"""Measures how late the harness's event loop wakes up, which tells an overloaded machine from a slow system."""

from __future__ import annotations

import time
from typing import Final

from raftstorm.checkers.overload import MAX_LATE_SHARE, SchedulingDelay
from raftstorm.harness.world import World

PERIOD_S: Final = 0.05


async def measure_delay(world: World, delay: SchedulingDelay) -> None:
    """Adds to `delay` until it is cancelled."""
    delay.by_second = []
    noted_s = 0.0
    while True:
        began, began_cpu_s = world.now(), time.process_time()
        await world.sleep(PERIOD_S)
        elapsed_s = (world.now() - began) / 1e9
        delay.measured_s += elapsed_s
        late_s = max(elapsed_s - PERIOD_S, 0)
        own_s = late_s * min(1, (time.process_time() - began_cpu_s) / elapsed_s)
        delay.total_s += late_s
        delay.own_s += own_s
        if late_s > delay.max_s:
            delay.max_s, delay.own_max_s = late_s, own_s
        if (second := world.now() // 10**9) != began // 10**9:
            if delay.total_s - noted_s > MAX_LATE_SHARE / 2:
                delay.by_second.append((second, round(delay.total_s - noted_s, 2)))
            noted_s = delay.total_s
