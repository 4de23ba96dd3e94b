"""Clock faults: the wall clock that a server process sees is wrong. Its monotonic clock and the host's clock never are.

A variant is a shape and a target: `jump-back-leader`, `strobe-all`. Shapes:

- jump-forward, jump-back: one jump, which is reversed at the end.
- strobe: there and back again, several times a second. This is the worst for a system that trusts the wall clock:
  whenever something else goes wrong, a jump back is near.
- drift: the clock runs fast or slow, in steps of at most 2 ms (a rate is not possible: see
  docs/internals/how-faults-work.md).

Magnitudes go from milliseconds to minutes, evenly on a logarithmic scale; most are larger than an election timeout.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from math import exp, log
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.details import check_names, node_set, positive_seconds, require_free, seconds
from raftstorm.harness.nemesis.fault import ClusterView, Variant, require
from raftstorm.harness.nemesis.targets import aimed, choose
from raftstorm.harness.node.capabilities import Capabilities, Evidence
from raftstorm.harness.world import Future, World

SMALL_S: Final = (0.005, 1.0)
LARGE_S: Final = (1.0, 120.0)
LARGE_SHARE: Final = 0.85
STROBE_PERIOD_S: Final = (0.15, 0.5)
DRIFT_STEP_S: Final = (0.001, 0.002)
DRIFT_PERIOD_S: Final = 0.2


@dataclass(frozen=True)
class Jump:
    targets: tuple[str, ...]
    seconds: float

    def describe(self) -> Mapping[str, Any]:
        return {"offset_s": self.seconds}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.clocks).shift(fault, dict.fromkeys(self.targets, self.seconds))

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.clocks).shift(fault, dict.fromkeys(self.targets, 0.0))


@dataclass(frozen=True)
class Strobe(Jump):
    """`period_s`: the time between two jumps."""

    period_s: float

    def describe(self) -> Mapping[str, Any]:
        return {"offset_s": self.seconds, "period_s": self.period_s}

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        away = True
        while not stop.done():
            await world.sleep(self.period_s)
            away = not away
            offset_s = self.seconds if away else 0.0
            await require(capabilities.clocks).shift(fault, dict.fromkeys(self.targets, offset_s), prove=False)


@dataclass(frozen=True)
class Drift(Jump):
    """The clock gains (or loses) `seconds` every `period_s`."""

    period_s: float

    def describe(self) -> Mapping[str, Any]:
        return {"step_s": self.seconds, "period_s": self.period_s}

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        offset_s = self.seconds
        while not stop.done():
            await world.sleep(self.period_s)
            offset_s += self.seconds
            await require(capabilities.clocks).shift(fault, dict.fromkeys(self.targets, offset_s), prove=False)


def magnitude(rng: Random) -> float:
    """Seconds, rounded to the millisecond; most are above 1 s, which is longer than an election."""
    low, high = LARGE_S if rng.random() < LARGE_SHARE else SMALL_S
    return round(exp(rng.uniform(log(low), log(high))), 3)


def _jump_forward(targets: tuple[str, ...], rng: Random) -> Jump:
    return Jump(targets, magnitude(rng))


def _jump_back(targets: tuple[str, ...], rng: Random) -> Jump:
    return Jump(targets, -magnitude(rng))


def _strobe(targets: tuple[str, ...], rng: Random) -> Jump:
    return Strobe(targets, rng.choice((-1, 1)) * magnitude(rng), round(rng.uniform(*STROBE_PERIOD_S), 3))


def _drift(targets: tuple[str, ...], rng: Random) -> Jump:
    return Drift(targets, rng.choice((-1, 1)) * round(rng.uniform(*DRIFT_STEP_S), 4), DRIFT_PERIOD_S)


_SHAPES: Final = {
    "jump-forward": (2, _jump_forward),
    "jump-back": (3, _jump_back),
    "strobe": (3, _strobe),
    "drift": (1, _drift),
}


@dataclass(frozen=True)
class ClockFault:
    name: str = "clock"
    needs: str = "clocks"
    exclusive: bool = False

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {
            name: variant
            for shape, (times, _) in _SHAPES.items()
            for name, variant in aimed(shape=shape, times=times).items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Jump:
        shape, _, target = variant.rpartition("-")
        return _SHAPES[shape][1](choose(target, view, rng), rng)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Jump:
        """`nodes`, and what decides the shape: `offset_s` (a jump), `offset_s` and `period_s` (a strobe), or `step_s`
        and optionally `period_s` (a drift)."""
        check_names(details, ["nodes", "offset_s", "period_s", "step_s"], "a clock fault")
        if ("offset_s" in details) == ("step_s" in details):
            raise BadInput("a clock fault takes 'offset_s' (a jump, or with 'period_s' a strobe) or 'step_s' (a drift)")
        nodes = require_free(node_set(details, "nodes", view), view)
        period_s = positive_seconds(details, "period_s") if "period_s" in details else None
        if "step_s" in details:
            return Drift(nodes, seconds(details, "step_s"), DRIFT_PERIOD_S if period_s is None else period_s)
        offset_s = seconds(details, "offset_s")
        return Jump(nodes, offset_s) if period_s is None else Strobe(nodes, offset_s, period_s)

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        shape = {name: value[name] for name in ("offset_s", "step_s", "period_s") if name in value}
        return {"nodes": list(value["targets"]), **shape}


FAULT: Final = ClockFault()
