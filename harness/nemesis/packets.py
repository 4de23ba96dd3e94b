"""Packet faults: loss, duplication, corruption, delay, reordering, bandwidth limits, clogs and held connections.

A variant names an effect and a scope: all links, one node's links, a single link, or the links between two groups.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.nemesis.fault_arguments import (
    bytes_per_s,
    check_names,
    fraction,
    link_details,
    links,
    positive_seconds,
)
from raftstorm.harness.nemesis.partition_shapes import both_ways, endpoints, labels, one_way
from raftstorm.harness.nemesis.targets import log_uniform
from raftstorm.harness.on_nodes.link_impairment import FIELD_NAMES, Impairment
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Link
from raftstorm.harness.world import Future, World

LOSSY: Final = "lossy"
DUPLICATING: Final = "duplicating"
REORDERING: Final = "reordering"
SLOW: Final = "slow"
UNSTEADY: Final = "unsteady"
CORRUPTING: Final = "corrupting"
NARROW: Final = "narrow"
CLOGGED: Final = "clogged"
NARROW_BYTES_PER_S: Final = (20_000, 500_000)
"""Five Raft nodes at a few hundred operations per second need about the middle of this range on each link."""
EVERYWHERE: Final = "everywhere"
NODE: Final = "node"
LINK: Final = "link"
GROUPS: Final = "groups"


@dataclass(frozen=True)
class ImpairedLinks:
    links: frozenset[Link]
    impairment: Impairment

    @property
    def targets(self) -> tuple[str, ...]:
        return endpoints(self.links)

    def describe(self) -> Mapping[str, Any]:
        return {"links": labels(self.links), **self.impairment.as_dict()}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.packets).impair(fault, self.links, self.impairment)

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        """Verifies that the packet agent survived until the end. Otherwise the fault's duration is unknown."""
        await stop
        evidence = await require(capabilities.packets).verify_active(fault)
        if not evidence.effective:
            raise ControlError(evidence.reason or "the fault was not in force to its end")

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.packets).heal(fault)


def _random_impairment(shape: str, rng: Random) -> Impairment:
    if shape == LOSSY:
        return Impairment(loss=round(rng.uniform(0.02, 0.5), 3))
    if shape == DUPLICATING:
        return Impairment(duplicate=round(rng.uniform(0.05, 0.5), 3), slow=0.2, slow_s=round(rng.uniform(0.01, 1.0), 3))
    if shape == REORDERING:
        return Impairment(slow=round(rng.uniform(0.05, 0.4), 3), slow_s=round(rng.uniform(0.005, 1.5), 3))
    if shape == SLOW:
        return Impairment(delay_s=round(rng.uniform(0.01, 0.4), 3))
    if shape == UNSTEADY:
        delay_s = round(rng.uniform(0.01, 0.2), 3)
        return Impairment(delay_s=delay_s, jitter_s=round(delay_s * rng.uniform(0.3, 1.0), 3))
    if shape == CORRUPTING:
        return Impairment(corrupt=round(rng.uniform(0.02, 0.3), 3))
    if shape == NARROW:
        return Impairment(bytes_per_s=float(round(log_uniform(rng, *NARROW_BYTES_PER_S))))
    return Impairment(clogged=True)


_WEIGHTS: Final = {LOSSY: 2, DUPLICATING: 2, REORDERING: 2, SLOW: 3, CLOGGED: 2}
_REAL_WEIGHTS: Final = {UNSTEADY: 2, CORRUPTING: 1, NARROW: 2}
"""Not scheduled in simulations, where loss, delay and reordering already have the same effects on the protocol."""
_HOLD_LIMITS: Final = {"connection": 100, "port": 65535, "min_bytes": 1000, "after_bytes": 10**9}
"""The largest values. The packet agent sees one packet at a time, so `min_bytes` must fit into one."""
_SCOPE_WEIGHTS: Final = {EVERYWHERE: 2, NODE: 2, LINK: 2, GROUPS: 2}


@dataclass(frozen=True)
class PacketFault:
    name: str = "packets"
    needs: str = "packets"
    exclusive: bool = False
    effects: Effects = frozenset({Effect.IMPAIRS_LINKS})
    positional: str = "links"

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {
            f"{shape}-{scope}": Variant(weight * scope_weight, brief=(shape, scope) == (CLOGGED, EVERYWHERE))
            for shape, weight in _WEIGHTS.items()
            for scope, scope_weight in _SCOPE_WEIGHTS.items()
        } | {
            f"{shape}-{scope}": Variant(weight * scope_weight, simulated=False)
            for shape, weight in _REAL_WEIGHTS.items()
            for scope, scope_weight in _SCOPE_WEIGHTS.items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> ImpairedLinks:
        shape, _, scope = variant.partition("-")
        if len(view.nodes) + len(view.outside) < 2:
            raise NoTarget("there are no links between fewer than two nodes")
        return ImpairedLinks(choose_links(scope, view, rng), _random_impairment(shape, rng))

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> ImpairedLinks:
        """Builds a scripted packet fault from `links` and the fields of `Impairment`."""
        check_names(details, ["links", *FIELD_NAMES], "a packets fault")
        clogged = details.get("clogged", False)
        if not isinstance(clogged, bool):
            raise BadInput(f"'clogged' takes true or false, not {clogged!r}")
        probabilities = {name: fraction(details, name) for name in ("loss", "duplicate", "slow", "corrupt")}
        delays = {
            name: positive_seconds(details, name) for name in ("slow_s", "delay_s", "jitter_s") if name in details
        }
        bandwidth = {"bytes_per_s": bytes_per_s(details)} if "bytes_per_s" in details else {}
        effects: dict[str, Any] = probabilities | delays | bandwidth
        impairment = Impairment(**effects, clogged=clogged)
        if hold := _parse_hold(details):
            if impairment != Impairment():
                raise BadInput("a packets fault that holds a 'connection' has no other effect: add a second fault")
            impairment = Impairment(**hold)
        if impairment == Impairment():
            raise BadInput(
                "a packets fault takes 'loss', 'duplicate', 'corrupt', 'slow', 'delay_s', 'bytes_per_s' or 'clogged', "
                "or a 'connection' to hold"
            )
        return ImpairedLinks(links(details, view), impairment)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return link_details(value, *FIELD_NAMES)


def _parse_hold(details: Mapping[str, Any]) -> dict[str, Any]:
    hold = {name: details[name] for name in _HOLD_LIMITS if name in details}
    for name, value in hold.items():
        if isinstance(value, bool) or not isinstance(value, int) or not 0 < value <= _HOLD_LIMITS[name]:
            raise BadInput(f"{name!r} takes a whole number from 1 to {_HOLD_LIMITS[name]}, not {value!r}")
    if hold and "connection" not in hold:
        raise BadInput("'port', 'min_bytes' and 'after_bytes' select the connection to hold: add connection = 1")
    return hold


def choose_links(scope: str, view: ClusterView, rng: Random) -> frozenset[Link]:
    """Chooses random links within a scope, favouring those of the leader. Links to other roles are included."""
    everyone = (*view.nodes, *view.outside)
    if scope == EVERYWHERE:
        return both_ways(view.nodes, everyone)
    if scope == GROUPS:
        return _between_groups(view, rng) if len(view.nodes) > 1 else both_ways(view.nodes, everyone)
    node = view.leader if view.leader is not None and rng.random() < 0.5 else rng.choice(view.nodes)
    others = [name for name in everyone if name != node]
    if scope == NODE:
        return both_ways([node], others)
    other = rng.choice(others)
    return frozenset({Link(node, other) if rng.random() < 0.5 else Link(other, node)})


def _between_groups(view: ClusterView, rng: Random) -> frozenset[Link]:
    """Chooses the links from one random group of nodes to another. Half of the time, the reverse links are included."""
    count = len(view.nodes)
    chosen = rng.sample(view.nodes, rng.randint(min(3, count), count))
    split = rng.randint(1, len(chosen) - 1)
    return (one_way if rng.random() < 0.5 else both_ways)(chosen[:split], chosen[split:])


FAULT: Final = PacketFault()
