"""Drift: monotonic clocks of the nodes that run fast or slow, from the beginning of a run to its end.

A server process starts under libfaketime with a rate (harness/shell/server.py) that it keeps as long as it lives, and
so does the next one on that node. docs/internals/how-faults-work.md explains why the rate cannot change while a process
runs.

The evidence is two readings of the monotonic clock by the process itself, compared with the harness's clock.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.node import Node
from raftstorm.harness.system import System
from raftstorm.harness.world import World
from raftstorm.harness.world.gather import gather

DRIFT_RANGE_PERCENT: Final = (1.0, 50.0)
"""A smaller drift could not be measured within seconds."""
DEADLINE_S: Final = 20.0
PRECISION: Final = 0.25
"""How exactly a rate has to be measured, as a fraction of the drift."""
STATUS_TIMEOUT_S: Final = 1.0
POLL_INTERVAL_S: Final = 0.1


def clock_rates(names: Sequence[str], percent: float, rng: Random) -> dict[str, float]:
    """How many seconds each node's monotonic clock counts in a true second. A minority is slow and all others are fast,
    so a slow leader can meet a fast majority: the worst case for a lease."""
    slow = rng.sample(list(names), (len(names) - 1) // 2)
    return {name: 1 + (-percent if name in slow else percent) / 100 for name in names}


class _Reading(NamedTuple):
    """What the process's clock showed between two readings of the harness's clock. All in nanoseconds."""

    asked: int
    shown: int
    answered: int


async def verify_drift(world: World, system: System, nodes: Sequence[Node]) -> Mapping[str, float]:
    """The measured rates of the servers' monotonic clocks, by node. Raises CannotRun if one is not as requested."""
    return await gather(world, {node.name: _rate(world, system, node) for node in nodes}, name="drift")


async def _rate(world: World, system: System, node: Node) -> float:
    """Any two readings give a lower and an upper bound for the rate; the further apart they are, the closer the
    bounds."""
    wanted, last_ns = node.layout.clock_rate, world.now() + int(DEADLINE_S * 1e9)
    readings: list[_Reading] = []
    least, most = 0.0, inf
    while most - least > PRECISION * abs(wanted - 1):
        if world.now() > last_ns:
            raise CannotRun(f"{node.name} did not report within {DEADLINE_S:g} s how fast its monotonic clock runs.")
        await world.sleep(POLL_INTERVAL_S)
        if (reading := await _read(world, system, node)) is not None:
            for earlier in readings:
                passed = reading.shown - earlier.shown
                least = max(least, passed / (reading.answered - earlier.asked))
                most = min(most, passed / (reading.asked - earlier.answered))
            readings.append(reading)
    read = round((least + most) / 2, 4)
    if not least <= wanted <= most:
        raise CannotRun(
            f"The monotonic clock of {node.name} runs at {read:g} times the true rate, not {wanted:g} times."
        )
    return read


async def _read(world: World, system: System, node: Node) -> _Reading | None:
    asked = world.now()
    status = await system.status(world, node, timeout_s=STATUS_TIMEOUT_S)
    return None if status is None or status.mono is None else _Reading(asked, status.mono, world.now())
