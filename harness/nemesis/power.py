"""Power: machines that lose it, and with it everything that their disks had not made durable.

When a process is killed, the kernel keeps what it had received; a power failure takes that too, and tears whatever was
being written. It comes at once, or between any two effects of what the process does next, or just when something is
being made durable, of which a part remains (`torn`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.details import AFTER_EFFECTS, TORN, check_names, node_set, require_free
from raftstorm.harness.nemesis.fault import ClusterView, Variant, require
from raftstorm.harness.nemesis.targets import ALL, FEWER_THAN_HALF, MAJORITY, WEIGHTS, aimed, choose
from raftstorm.harness.node.capabilities import Capabilities, Evidence

AT_WORK: Final = "at-work"
MOST_EFFECTS: Final = 20


@dataclass(frozen=True)
class Outage:
    targets: tuple[str, ...]
    after_effects: int | None = None
    torn: bool = False

    def describe(self) -> Mapping[str, Any]:
        if self.torn:
            return {TORN: True}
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

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """Torn writes hit only a minority: without a quorum there is soon nothing to make durable."""
        return {
            **aimed(WEIGHTS | {MAJORITY: 2, ALL: 2}, stops=True),
            **aimed(shape=AT_WORK, stops=True),
            **aimed(FEWER_THAN_HALF, shape=TORN),
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Outage:
        at_work, torn = variant.startswith(AT_WORK), variant.startswith(TORN)
        targets = choose(variant.removeprefix(f"{AT_WORK}-").removeprefix(f"{TORN}-"), view, rng)
        return Outage(targets, rng.randint(0, MOST_EFFECTS) if at_work else None, torn)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Outage:
        """`nodes`: those that lose power. `after_effects`: not at once, but after the server has done this many more
        things. `torn`: true means just when it makes something durable, of which a part remains."""
        check_names(details, ["nodes", AFTER_EFFECTS, TORN], "a power fault")
        after, torn = details.get(AFTER_EFFECTS), details.get(TORN, False)
        if not isinstance(torn, bool):
            raise BadInput(f"'torn' takes true or false, not {torn!r}")
        if torn and after is not None:
            raise BadInput("a power fault takes 'after_effects' or 'torn', not both")
        if after is not None and (isinstance(after, bool) or not isinstance(after, int) or after < 0):
            raise BadInput(f"'after_effects' takes a whole number from 0, not {after!r}")
        return Outage(require_free(node_set(details, "nodes", view), view), after, torn)

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        when = {name: value[name] for name in (AFTER_EFFECTS, TORN) if name in value}
        return {"nodes": list(value["targets"]), **when}


FAULT: Final = PowerFault()
