"""Chooses and verifies the rates of the nodes' monotonic clocks for `--drift`.

Each server starts under libfaketime with a rate that stays fixed for the whole run, across restarts
(harness/shell/server.py; docs/internals/how-faults-work.md explains why). The rate is verified by comparing the
server's own clock readings with the harness's clock.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

DRIFT_RANGE_PERCENT: Final = (1.0, 50.0)
"""A smaller drift could not be measured within seconds."""
DEADLINE_S: Final = 20.0
PRECISION: Final = 0.25
"""How exactly a rate has to be measured, as a fraction of the drift."""
STATUS_TIMEOUT_S: Final = 1.0
POLL_INTERVAL_S: Final = 0.1


def clock_rates(names: Sequence[str], percent: float, rng: Random) -> dict[str, float]:
    """Returns each node's clock rate relative to true time. A minority is slow and the rest are fast, which is the
    worst case for leases.
    """
    slow = rng.sample(list(names), (len(names) - 1) // 2)
    return {name: 1 + (-percent if name in slow else percent) / 100 for name in names}


class _Reading(NamedTuple):
    """A server's clock value, bracketed by two readings of the harness's clock, in nanoseconds."""

    sent: int
    value: int
    received: int


async def verify_drift(world: World, system: System, nodes: Sequence[Node]) -> Mapping[str, float]:
    """Measures the rates of the servers' monotonic clocks and returns them by node.

    Raises CannotRun if a rate is not as requested."""
    return await gather(world, {node.name: _rate(world, system, node) for node in nodes}, name="drift")


async def _rate(world: World, system: System, node: Node) -> float:
    """Estimates a clock's rate from its readings.

    Any two readings bound the rate, and readings further apart give tighter bounds."""
    expected = node.layout.clock_rate
    readings: list[_Reading] = []
    lower, upper = 0.0, inf

    async def is_precise() -> bool:
        nonlocal lower, upper
        if (reading := await _read(world, system, node)) is not None:
            for earlier in readings:
                elapsed = reading.value - earlier.value
                lower = max(lower, elapsed / (reading.received - earlier.sent))
                upper = min(upper, elapsed / (reading.sent - earlier.received))
            readings.append(reading)
        return upper - lower <= PRECISION * abs(expected - 1)

    if not await world.until(is_precise, DEADLINE_S, every_s=POLL_INTERVAL_S):
        raise CannotRun(f"{node.name} did not report within {DEADLINE_S:g} s how fast its monotonic clock runs.")
    measured = round((lower + upper) / 2, 4)
    if not lower <= expected <= upper:
        raise CannotRun(
            f"The monotonic clock of {node.name} runs at {measured:g} times the true rate, not {expected:g} times."
        )
    return measured


async def _read(world: World, system: System, node: Node) -> _Reading | None:
    sent = world.now()
    status = await system.status(world, node, timeout_s=STATUS_TIMEOUT_S)
    return None if status is None or status.mono is None else _Reading(sent, status.mono, world.now())
