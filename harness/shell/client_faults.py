"""Injects and verifies faults between clients and nodes, and applies them to a service with the nodes' firewalls.

As with a partition, the evidence counts the traffic that a fault has met, and one that meets none does not count.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from raftstorm.checkers.coverage.fault_coverage import AFFECTED
from raftstorm.harness.on_nodes import iptables, reset_forwarder
from raftstorm.harness.on_nodes.iptables import Chain
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.plugins.node.client_access import ClientService
from raftstorm.harness.shell.execution import Details, FaultError, call, evidence
from raftstorm.harness.shell.firewall import INPUT_CHAIN, PREFIX, BuiltInChain
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

FIRST_TRAFFIC_S: Final = 0.2
"""How long a new fault waits for traffic, so that it is not taken for idle."""
OUTPUT_CHAIN: Final = BuiltInChain("filter", "OUTPUT")


class ClientRule(NamedTuple):
    """What one fault does. Each link leads from a group of clients to a node."""

    links: frozenset[Link]
    response_loss: float | None
    """The probability that a response is lost with its connection, or None if the links are cut."""


class ClientBarrier(Protocol):
    """The mechanism between clients and nodes. All methods may raise FaultError or ControlError."""

    async def add(self, fault: str, rule: ClientRule) -> None: ...

    async def count(self, fault: str, rule: ClientRule) -> Mapping[Link, int]:
        """Returns how often the rule has stopped traffic. Raises FaultError if it is not in place."""

    async def remove(self, fault: str, rule: ClientRule) -> None:
        """Idempotent. Raises FaultError if the rule is still in place."""


class ClientFaults:
    """The `Clients` capability."""

    def __init__(self, world: World, barrier: ClientBarrier) -> None:
        self._world = world
        self._barrier = barrier
        self._rules: dict[str, ClientRule] = {}
        self._counts: dict[str, Details] = {}

    async def cut(self, fault: str, links: Collection[Link]) -> Evidence:
        return await self._begin(fault, ClientRule(frozenset(links), None))

    async def drop_responses(self, fault: str, links: Collection[Link], probability: float) -> Evidence:
        return await self._begin(fault, ClientRule(frozenset(links), probability))

    async def _begin(self, fault: str, rule: ClientRule) -> Evidence:
        self._rules[fault] = rule  # recorded first, so that a partly applied rule is removed too
        try:
            await self._barrier.add(fault, rule)
            await self._world.sleep(FIRST_TRAFFIC_S)
            return evidence(await self._count(fault), [])
        except FaultError as error:
            return evidence({}, [str(error)])

    async def _count(self, fault: str) -> Details:
        counts = await self._barrier.count(fault, self._rules[fault])
        by_link = {f"{group} clients->{node}": count for (group, node), count in sorted(counts.items())}
        self._counts[fault] = {AFFECTED: by_link}
        return self._counts[fault]

    async def heal(self, fault: str) -> Evidence:
        if fault in self._rules:
            with suppress(FaultError):  # the rule is gone if adding it failed, or if this is not the first attempt
                await self._count(fault)
            try:
                await self._barrier.remove(fault, self._rules[fault])
            except FaultError as error:
                return evidence({}, [str(error)])
            del self._rules[fault]
        return evidence(self._counts.get(fault, {}), [])

    async def verify_healed(self) -> Evidence:
        return evidence({}, [f"the client fault {fault} is still in force" for fault in self._rules])


class ClientFirewall:
    """A `ClientBarrier` for a client program inside the cluster's network.

    A cut drops packets in both directions. A lost response resets both ends of the connection, because TCP would
    otherwise deliver it later."""

    def __init__(self, world: World, nodes: Mapping[str, Node], service: ClientService) -> None:
        self._world = world
        self._nodes = nodes
        self._service = service

    async def add(self, fault: str, rule: ClientRule) -> None:
        addresses = {group: await self._service.address(group) for group in {link.source for link in rule.links}}
        if None in addresses.values():
            raise FaultError("the client program is not running")
        steps = {
            name: self._add(self._nodes[name], fault, rule, [str(addresses[group]) for group in groups])
            for name, groups in _groups_by_node(rule).items()
        }
        await gather(self._world, steps, name="client-rules")

    async def _add(self, node: Node, fault: str, rule: ClientRule, clients: list[str]) -> None:
        if rule.response_loss is not None:
            await call(node, reset_forwarder.begin, fault, clients)
        rules = {
            OUTPUT_CHAIN: [f"-d {client} {_outgoing_action(rule)}" for client in clients],
            INPUT_CHAIN: [f"-s {client} -j DROP" for client in clients],
        }
        await call(node, iptables.set_chains, [hook.chain(_chain(fault, hook), rules[hook]) for hook in _hooks(rule)])

    async def count(self, fault: str, rule: ClientRule) -> Mapping[Link, int]:
        groups = _groups_by_node(rule)
        steps = {name: call(self._nodes[name], iptables.count_packets, _chains(fault, rule)) for name in groups}
        counts = {}
        for name, by_chain in (await gather(self._world, steps, name="client-rules")).items():
            if any(len(counters) != len(groups[name]) for counters in by_chain):
                raise FaultError(f"{name} has lost rules of {fault}")
            for index, group in enumerate(groups[name]):
                counts[Link(group, name)] = sum(counters[index] for counters in by_chain)
        return counts

    async def remove(self, fault: str, rule: ClientRule) -> None:
        steps = {name: self._remove(self._nodes[name], fault, rule) for name in _groups_by_node(rule)}
        await gather(self._world, steps, name="client-rules")

    async def _remove(self, node: Node, fault: str, rule: ClientRule) -> None:
        chains = _chains(fault, rule)
        left = await call(node, iptables.remove_chains, chains)
        await call(node, reset_forwarder.end, fault)
        if any(chain.name in left for chain in chains):
            raise FaultError(f"{node.name} still has the rules of {fault}")


def _outgoing_action(rule: ClientRule) -> str:
    if rule.response_loss is None:
        return "-j DROP"
    # Only segments with data have PSH, so connections open and requests arrive.
    chance = f"-m statistic --mode random --probability {rule.response_loss}"
    return f"-p tcp --tcp-flags PSH PSH {chance} -j REJECT --reject-with tcp-reset"


def _hooks(rule: ClientRule) -> list[BuiltInChain]:
    return [OUTPUT_CHAIN, INPUT_CHAIN] if rule.response_loss is None else [OUTPUT_CHAIN]


def _chain(fault: str, hook: BuiltInChain) -> str:
    return f"{PREFIX}{hook.hook[:2].lower()}-{fault}"


def _chains(fault: str, rule: ClientRule) -> list[Chain]:
    return [hook.chain(_chain(fault, hook)) for hook in _hooks(rule)]


def _groups_by_node(rule: ClientRule) -> dict[str, list[str]]:
    groups: dict[str, list[str]] = {}
    for group, node in sorted(rule.links):
        groups.setdefault(node, []).append(group)
    return groups
