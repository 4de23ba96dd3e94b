"""Power failures, which lose unsynced data.

Killing a process leaves its writes in the kernel's page cache. A power failure loses those too. It happens immediately,
after a number of disk operations (`after_effects`), or in the middle of a sync (`torn`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import (
    AFTER_EFFECTS,
    STEPS,
    TORN,
    check_names,
    node_details,
    node_set,
    require_free,
)
from raftstorm.harness.nemesis.targets import (
    ALL,
    MAJORITY,
    MINORITY_WEIGHTS,
    ONE,
    WEIGHTS,
    choose_nodes,
    target_variants,
)
from raftstorm.harness.plugins.fault import ClusterView, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Torn
from raftstorm.results.storage.untrusted_values import mappings

AT_WORK: Final = "at-work"
MAX_EFFECTS: Final = 20
TORN_ON_ONE: Final = f"{TORN}-{ONE}"
SECTOR: Final = "sector"


@dataclass(frozen=True)
class Outage:
    targets: tuple[str, ...]
    after_effects: int | None = None
    torn: Torn = False

    def describe(self) -> Mapping[str, Any]:
        if self.torn:
            return {TORN: self.torn}
        return {} if self.after_effects is None else {AFTER_EFFECTS: self.after_effects}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.power).cut(self.targets, after_effects=self.after_effects, torn=self.torn)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.power).restore(self.targets)


@dataclass(frozen=True)
class PowerFault:
    name: str = "power"
    needs: str = "power"
    exclusive: bool = True
    effects: Effects = frozenset({Effect.STOPS_PROCESS, Effect.LOSES_UNSYNCED_DATA})

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """The variants.

        Torn writes target only a minority, because a cluster without a quorum soon has nothing to sync."""
        return {
            **target_variants(WEIGHTS | {MAJORITY: 2, ALL: 2}, stops=True),
            **target_variants(shape=AT_WORK, stops=True),
            **target_variants(MINORITY_WEIGHTS, shape=TORN),
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Outage:
        at_work, torn = variant.startswith(AT_WORK), variant.startswith(TORN)
        targets = choose_nodes(variant.removeprefix(f"{AT_WORK}-").removeprefix(f"{TORN}-"), view, rng)
        return Outage(targets, rng.randint(0, MAX_EFFECTS) if at_work else None, torn)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Outage:
        """Builds a scripted power fault from `nodes`, and optionally `after_effects` or `torn`."""
        check_names(details, ["nodes", AFTER_EFFECTS, TORN], "a power fault")
        after, torn = details.get(AFTER_EFFECTS), details.get(TORN, False)
        if not isinstance(torn, bool) and torn != SECTOR:
            raise BadInput(f"'torn' takes true, false or {SECTOR!r}, not {torn!r}")
        if torn and after is not None:
            raise BadInput("a power fault takes 'after_effects' or 'torn', not both")
        if after is not None and (isinstance(after, bool) or not isinstance(after, int) or after < 0):
            raise BadInput(f"'after_effects' must be a non-negative integer, not {after!r}")
        return Outage(require_free(node_set(details, "nodes", view), view), after, torn)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value, AFTER_EFFECTS, TORN)


FAULT: Final = PowerFault()


def cuts_power(kind: str, details: Mapping[str, Any] | None) -> bool:
    """Returns whether a fault is a power failure, or a trigger with one among its steps."""
    steps = mappings((details or {}).get(STEPS))
    return FAULT.name in (kind, *(step.get("do") for step in steps))
