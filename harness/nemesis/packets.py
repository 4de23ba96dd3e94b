"""Packets: links that lose, duplicate, corrupt, delay and reorder what is sent over them, that are narrow, or that hold
it back for a while.

Each variant says what happens, and where: on every link, on those of one node, in one direction between two nodes, or
between two groups of nodes. Several clogged links need not be freed in the order in which they were clogged.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from math import exp, log
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.nemesis.details import bytes_per_s, check_names, fraction, links, positive_seconds
from raftstorm.harness.nemesis.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.nemesis.link_sets import both_ways, one_way
from raftstorm.harness.node.capabilities import Capabilities, Evidence, Link
from raftstorm.harness.on_nodes.impairment import NAMES, Impairment
from raftstorm.harness.world import Future, World

LOSSY: Final = "lossy"
DUPLICATING: Final = "duplicating"
REORDERING: Final = "reordering"
SLOW: Final = "slow"
UNSTEADY: Final = "unsteady"
CORRUPTING: Final = "corrupting"
NARROW: Final = "narrow"
CLOGGED: Final = "clogged"
NARROW_BYTES_S: Final = (20_000, 500_000)
"""Raft with five nodes and a few hundred operations a second needs about the middle of this range on each link."""
EVERYWHERE: Final = "everywhere"
NODE: Final = "node"
LINK: Final = "link"
GROUPS: Final = "groups"


@dataclass(frozen=True)
class Disturbance:
    links: frozenset[Link]
    hindrance: Impairment

    @property
    def targets(self) -> tuple[str, ...]:
        return tuple(sorted({name for link in self.links for name in link}))

    def describe(self) -> Mapping[str, Any]:
        links = [link.label for link in sorted(self.links)]
        return {"links": links, **self.hindrance.as_dict()}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.packets).impair(fault, self.links, self.hindrance)

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        """The agent that hinders packets may have ended by itself: then links were free for a while, and nobody knows
        since when."""
        await stop
        held = await require(capabilities.packets).verify_active(fault)
        if not held.effective:
            raise ControlError(held.reason or "the fault was not in force to its end")

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.packets).heal(fault)


def _hindrance(shape: str, rng: Random) -> Impairment:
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
        return Impairment(bytes_per_s=float(round(exp(rng.uniform(log(NARROW_BYTES_S[0]), log(NARROW_BYTES_S[1]))))))
    return Impairment(clogged=True)


_WEIGHTS: Final = {LOSSY: 2, DUPLICATING: 2, REORDERING: 2, SLOW: 3, CLOGGED: 2}
_REAL_WEIGHTS: Final = {UNSTEADY: 2, CORRUPTING: 1, NARROW: 2}
"""For real links. A simulated link that loses, delays and reorders messages already shows a protocol all the effects of
these; if they were in the deck, it would meet each of the others less often."""
_PLACES: Final = {EVERYWHERE: 2, NODE: 2, LINK: 2, GROUPS: 2}


@dataclass(frozen=True)
class PacketFault:
    name: str = "packets"
    needs: str = "packets"
    exclusive: bool = False

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {
            f"{shape}-{place}": Variant(weight * place_weight, brief=(shape, place) == (CLOGGED, EVERYWHERE))
            for shape, weight in _WEIGHTS.items()
            for place, place_weight in _PLACES.items()
        } | {
            f"{shape}-{place}": Variant(weight * place_weight, simulated=False)
            for shape, weight in _REAL_WEIGHTS.items()
            for place, place_weight in _PLACES.items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Disturbance:
        shape, _, place = variant.partition("-")
        if len(view.nodes) < 2:
            raise NoTarget("there are no links between fewer than two nodes")
        return Disturbance(links_at(place, view, rng), _hindrance(shape, rng))

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Disturbance:
        """`links`, each a sender and a receiver, and what happens to messages on them: `loss`, `duplicate`, `slow`,
        `corrupt` (probabilities), `slow_s` (how much longer slow ones take, at most), `delay_s` (for all of them),
        `jitter_s` (how much longer or shorter), `bytes_per_s` (the bandwidth), `clogged`."""
        check_names(details, ["links", *NAMES], "a packets fault")
        clogged = details.get("clogged", False)
        if not isinstance(clogged, bool):
            raise BadInput(f"'clogged' takes true or false, not {clogged!r}")
        chances = {name: fraction(details, name) for name in ("loss", "duplicate", "slow", "corrupt")}
        waits = {name: positive_seconds(details, name) for name in ("slow_s", "delay_s", "jitter_s") if name in details}
        width = {"bytes_per_s": bytes_per_s(details)} if "bytes_per_s" in details else {}
        hindrance = Impairment(**chances, **waits, **width, clogged=clogged)
        if hindrance == Impairment():
            raise BadInput(
                "a packets fault takes 'loss', 'duplicate', 'corrupt', 'slow', 'delay_s', 'bytes_per_s' or 'clogged'"
            )
        return Disturbance(links(details, view), hindrance)

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        shape = {name: value[name] for name in NAMES if name in value}
        return {"links": [link.split("->") for link in value["links"]], **shape}


def links_at(place: str, view: ClusterView, rng: Random) -> frozenset[Link]:
    """Those of all nodes, those of one node, a single link, or those between two groups, as drawn."""
    if place == EVERYWHERE:
        return one_way(view.nodes, view.nodes)
    if place == GROUPS:
        return _between_groups(view, rng)
    node = view.leader if view.leader is not None and rng.random() < 0.5 else rng.choice(view.nodes)
    others = [name for name in view.nodes if name != node]
    if place == NODE:
        return both_ways([node], others)
    other = rng.choice(others)
    return frozenset({Link(node, other) if rng.random() < 0.5 else Link(other, node)})


def _between_groups(view: ClusterView, rng: Random) -> frozenset[Link]:
    """What some nodes send to some others, and in half of the draws also what these send back. With more than two
    nodes, at least one group has several."""
    count = len(view.nodes)
    drawn = rng.sample(view.nodes, rng.randint(min(3, count), count))
    border = rng.randint(1, len(drawn) - 1)
    return (one_way if rng.random() < 0.5 else both_ways)(drawn[:border], drawn[border:])


FAULT: Final = PacketFault()
