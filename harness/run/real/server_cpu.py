"""Measures how much CPU time the servers get while the machine is busy, so that they cannot excuse their own hang."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import FaultError
from raftstorm.harness.shell.process_state import server_cpu_s
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

PERIOD_S: Final = 1.0


async def watch_server_cpu(world: World, nodes: Sequence[Node], delay: SchedulingDelay) -> None:
    """Adds to `delay.server_cpu` until it is cancelled. It asks the nodes only after a period with waits."""
    before: Mapping[str, float | None] = {}
    before_s = 0.0
    cpus = available_cpus()  # later, the harness may have pinned itself to one
    while True:
        await world.sleep(PERIOD_S)
        if not delay.has_waits_since(world.now() / 1e9 - 2 * PERIOD_S):
            before = {}
            continue
        totals = await gather(world, {node.name: _cpu_s(node) for node in nodes}, name="cpu time")
        now_s = world.now() / 1e9
        if used_s := used_since(before, totals):
            # A server with one thread can use only one CPU, however many the machine has.
            effective_s = min(max(*used_s, sum(used_s) / cpus), now_s - before_s)
            delay.server_cpu.append((round(now_s, 3), round(effective_s, 3)))
        before = totals
        before_s = now_s


def used_since(before: Mapping[str, float | None], totals: Mapping[str, float | None]) -> list[float]:
    """Returns the CPU time of each server between two readings. A restart makes its total begin again."""
    used_s = []
    for name, total_s in totals.items():
        earlier_s = before.get(name)
        if total_s is not None and earlier_s is not None:
            used_s.append(max(0.0, total_s - earlier_s))
    return used_s


async def _cpu_s(node: Node) -> float | None:
    try:
        return await server_cpu_s(node)
    except (ControlError, FaultError):  # the periodic check of the nodes reports that
        return None
