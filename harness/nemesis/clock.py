"""Clock faults, which skew the wall clock of a server process. Monotonic clocks and the host's clock never change.

A variant is a shape and a target, such as `jump-back-leader` or `strobe-all`. The shapes are:

- jump-forward, jump-back: one jump, which is reversed when the fault ends.
- strobe: jumps back and forth several times a second, so that any other fault coincides with a backward jump.
- drift: the clock runs fast or slow, in steps of at most 2 ms (docs/internals/how-faults-work.md explains why).

Offsets are log-uniform from milliseconds to minutes, and most exceed an election timeout. A paused node's clock can be
set too, as when a virtual machine is frozen and resumes with another time.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import (
    check_names,
    node_details,
    node_set,
    positive_seconds,
    require_free,
    seconds,
)
from raftstorm.harness.nemesis.targets import LEADER, choose_nodes, log_uniform, target_variants
from raftstorm.harness.plugins.fault import ClusterView, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence
from raftstorm.harness.world import Future, World

SMALL_OFFSET_S: Final = (0.005, 1.0)
LARGE_OFFSET_S: Final = (1.0, 120.0)
LARGE_OFFSET_PROBABILITY: Final = 0.85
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
    """A clock fault that toggles the offset every `period_s` seconds."""

    period_s: float

    def describe(self) -> Mapping[str, Any]:
        return {"offset_s": self.seconds, "period_s": self.period_s}

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        skewed = True
        while not stop.done():
            await world.sleep(self.period_s)
            skewed = not skewed
            offset_s = self.seconds if skewed else 0.0
            await require(capabilities.clocks).shift(fault, dict.fromkeys(self.targets, offset_s), prove=False)


@dataclass(frozen=True)
class Drift(Jump):
    """A clock fault that adds `seconds` to the offset every `period_s` seconds."""

    period_s: float

    def describe(self) -> Mapping[str, Any]:
        return {"step_s": self.seconds, "period_s": self.period_s}

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        offset_s = self.seconds
        while not stop.done():
            await world.sleep(self.period_s)
            offset_s += self.seconds
            await require(capabilities.clocks).shift(fault, dict.fromkeys(self.targets, offset_s), prove=False)


def random_offset_s(rng: Random) -> float:
    """Returns a positive offset, rounded to milliseconds."""
    low, high = LARGE_OFFSET_S if rng.random() < LARGE_OFFSET_PROBABILITY else SMALL_OFFSET_S
    return round(log_uniform(rng, low, high), 3)


def _jump_forward(targets: tuple[str, ...], rng: Random) -> Jump:
    return Jump(targets, random_offset_s(rng))


def _jump_back(targets: tuple[str, ...], rng: Random) -> Jump:
    return Jump(targets, -random_offset_s(rng))


def _strobe(targets: tuple[str, ...], rng: Random) -> Jump:
    return Strobe(targets, rng.choice((-1, 1)) * random_offset_s(rng), round(rng.uniform(*STROBE_PERIOD_S), 3))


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
    effects: Effects = frozenset({Effect.SKEWS_CLOCK})
    positional: str = "offset_s"

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {
            name: variant
            for shape, (weight, _) in _SHAPES.items()
            for name, variant in target_variants(shape=shape, times=weight).items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Jump:
        shape, _, target = variant.rpartition("-")
        if target == LEADER and view.paused_leader in view.nodes:
            view = replace(view, leader=view.paused_leader)
        return _SHAPES[shape][1](choose_nodes(target, view, rng), rng)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Jump:
        """Builds a scripted clock fault from `nodes` and either `offset_s` (a jump, or a strobe if `period_s` is
        given) or `step_s` (a drift)."""
        check_names(details, ["nodes", "offset_s", "period_s", "step_s"], "a clock fault")
        if ("offset_s" in details) == ("step_s" in details):
            raise BadInput("a clock fault takes 'offset_s' (a jump, or with 'period_s' a strobe) or 'step_s' (a drift)")
        view = replace(view, leader=view.leader or view.paused_leader, busy=view.busy - view.paused)
        nodes = require_free(node_set(details, "nodes", view), view)
        period_s = positive_seconds(details, "period_s") if "period_s" in details else None
        if "step_s" in details:
            return Drift(nodes, seconds(details, "step_s"), DRIFT_PERIOD_S if period_s is None else period_s)
        offset_s = seconds(details, "offset_s")
        return Jump(nodes, offset_s) if period_s is None else Strobe(nodes, offset_s, period_s)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value, "offset_s", "step_s", "period_s")


FAULT: Final = ClockFault()
