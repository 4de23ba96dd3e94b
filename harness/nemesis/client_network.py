"""Faults between clients and servers.

They test the client library as much as the servers: how it fails over, and whether it repeats a write whose response
was lost. They are opt-in, because a run with them routes its clients differently.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import check_names, fraction, node_set
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.partition import Cut
from raftstorm.harness.nemesis.targets import ALL, MINORITY_WEIGHTS, WEIGHTS, choose_nodes, target_variants
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Link
from raftstorm.harness.plugins.node.client_access import CLIENT_GROUPS, EVEN, ODD

CUT: Final = "cut"
SPLIT: Final = "split"
DROP_RESPONSES: Final = "drop-responses"
_PARAMETERS: Final = {CUT: ("clients",), SPLIT: ("clients",), DROP_RESPONSES: ("clients", "probability")}
EVERY_CLIENT: Final = "all"
PROBABILITIES: Final = (0.1, 0.3, 1.0)
"""Below 1, a library can reconnect and retry while the fault lasts. At 1, it has to turn to another node."""


@dataclass(frozen=True)
class ClientOutage:
    """Acts on the `links` from groups of clients to nodes. A split also has a `partition` of the nodes."""

    shape: str
    targets: tuple[str, ...]
    clients: str
    links: frozenset[Link]
    probability: float = 1.0
    partition: Cut | None = None

    @property
    def effects(self) -> Effects:
        return frozenset({Effect.CUTS_CLIENTS, Effect.CUTS_LINKS} if self.partition else {Effect.CUTS_CLIENTS})

    def describe(self) -> Mapping[str, Any]:
        described: dict[str, Any] = {"shape": self.shape, "clients": self.clients}
        if self.shape == DROP_RESPONSES:
            described["probability"] = self.probability
        return described if self.partition is None else {**described, **self.partition.describe()}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        clients = require(capabilities.clients)
        if self.shape == DROP_RESPONSES:
            return await clients.drop_responses(fault, self.links, self.probability)
        if self.partition is None:
            return await clients.cut(fault, self.links)
        if capabilities.network is None:
            return Evidence.refused("this run cannot partition its nodes")
        return _combine(await self.partition.begin(fault, capabilities), await clients.cut(fault, self.links))

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        healed = await require(capabilities.clients).heal(fault)
        if self.partition is None or capabilities.network is None:
            return healed
        return _combine(await self.partition.end(fault, capabilities), healed)


def _combine(nodes: Evidence, clients: Evidence) -> Evidence:
    """Merges the evidence of both halves of a split, including the counts by link that both have."""
    details = {**nodes.details, **clients.details}
    for key in nodes.details.keys() & clients.details.keys():
        if isinstance(details[key], dict):
            details[key] = {**nodes.details[key], **clients.details[key]}
    reason = "; ".join(each.reason for each in (nodes, clients) if each.reason)
    return Evidence(effective=nodes.effective and clients.effective, details=details, reason=reason or None)


def _outage(shape: str, nodes: tuple[str, ...], clients: str, probability: float, view: ClusterView) -> ClientOutage:
    if shape != SPLIT:
        groups = CLIENT_GROUPS if clients == EVERY_CLIENT else (clients,)
        links = frozenset(Link(group, node) for group in groups for node in nodes)
        return ClientOutage(shape, nodes, clients, links, probability)
    everyone = ClusterView((*view.nodes, *view.outside))
    partition = PARTITION.from_schedule({"groups": [nodes]}, everyone)
    other_clients = ODD if clients == EVEN else EVEN
    across = [Link(clients, node) for node in partition.groups[1]] + [Link(other_clients, node) for node in nodes]
    return ClientOutage(shape, nodes, clients, frozenset(across), partition=partition)


@dataclass(frozen=True)
class ClientFault:
    name: str = "client-network"
    needs: str = "clients"
    exclusive: bool = False
    opt_in: bool = True
    effects: Effects = frozenset({Effect.CUTS_CLIENTS, Effect.CUTS_LINKS})

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        splits = target_variants(MINORITY_WEIGHTS, shape=SPLIT)
        return {
            **target_variants({**WEIGHTS, ALL: 8}, shape=DROP_RESPONSES),
            **target_variants(shape=CUT, stops=True),
            **{name: variant._replace(min_nodes=2) for name, variant in splits.items()},
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> ClientOutage:
        shape, _, target = variant.rpartition("-")
        nodes = choose_nodes(target, view, rng)
        if shape == DROP_RESPONSES:
            # If every response is lost everywhere, no retry can succeed before the harness gives up.
            probability = rng.choice(PROBABILITIES[:-1] if target == ALL else PROBABILITIES)
            return _outage(shape, nodes, EVERY_CLIENT, probability, view)
        if shape == SPLIT and len(nodes) == len(view.nodes) + len(view.outside):
            raise NoTarget("a single node cannot be partitioned")
        choices = CLIENT_GROUPS if shape == SPLIT else (*CLIENT_GROUPS, EVERY_CLIENT)
        return _outage(shape, nodes, rng.choice(choices), 1.0, view)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> ClientOutage:
        """Builds a scripted fault from `shape`, `nodes`, and optionally `clients` and `probability`."""
        check_names(details, ["shape", "nodes", *_PARAMETERS[DROP_RESPONSES]], "a client fault")
        shape = details.get("shape")
        if not isinstance(shape, str) or shape not in _PARAMETERS:
            raise BadInput(f"'shape' takes {', '.join(_PARAMETERS)}, not {shape!r}")
        check_names(details, ["shape", "nodes", *_PARAMETERS[shape]], f"a client fault of the shape {shape}")
        choices = CLIENT_GROUPS if shape == SPLIT else (EVERY_CLIENT, *CLIENT_GROUPS)
        if (clients := details.get("clients", choices[0])) not in choices:
            raise BadInput(f"'clients' takes {' or '.join(choices)}, not {clients!r}")
        if not (probability := fraction({"probability": 1.0, **details}, "probability")):
            raise BadInput("'probability' must be above 0")
        nodes = node_set(details, "nodes", view)
        if shape == SPLIT and len(nodes) == len(view.nodes):
            raise BadInput("'nodes' contains every node, so nothing would be split")
        return _outage(shape, nodes, clients, probability, view)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        parameters = {name: value[name] for name in _PARAMETERS[value["shape"]]}
        return {"shape": value["shape"], "nodes": list(value["targets"]), **parameters}


FAULT: Final = ClientFault()
