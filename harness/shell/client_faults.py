"""Injects and verifies faults between clients and nodes, and applies them to a service with the nodes' firewalls.

As with a partition, the evidence counts the traffic that a fault has met, and one that meets none does not count.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from raftstorm.checkers.coverage.fault_coverage import AFFECTED
from raftstorm.harness.on_nodes import reset_forwarder
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.plugins.node.client_access import ClientService
from raftstorm.harness.shell.execution import Details, FaultError, evidence, python_command, run
from raftstorm.harness.shell.firewall import INPUT_CHAIN, PREFIX, BuiltInChain, parse_chain_names
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

FIRST_TRAFFIC_S: Final = 0.2
"""How long a new fault waits for traffic, so that it is not taken for idle."""
OUTPUT_CHAIN: Final = BuiltInChain("filter", "OUTPUT")
_FORWARDER: Final = Path(reset_forwarder.__file__).read_text("utf-8")
_FORWARDER_RUNS: Final = 'pid=$(cat "$f") && grep -qs . "/proc/$pid/cmdline"'
_STOP_FORWARDER: Final = f'if {_FORWARDER_RUNS}; then rm "$f"; kill "$pid"; fi'
"""The pid file of one that has died stays, for `has_lost_forwarder`."""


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


async def has_lost_forwarder(node: Node) -> bool:
    """Returns whether a reset forwarder has died before its fault ended. Raises FaultError or ControlError."""
    is_lost = f'[ -s "$f" ] && ! {{ {_FORWARDER_RUNS}; }} && [ -s "$f" ]'  # it may have been stopped in between
    return bool(
        await run(node, f"for f in {node.layout.state}/reset-forwarder-*.pid; do {is_lost} && echo $f; done; true")
    )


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
        commands = {}
        for node, groups in _groups_by_node(rule).items():
            incoming = [f"-s {addresses[group]} -j DROP" for group in groups]
            outgoing = [f"-d {addresses[group]} {_outgoing_action(rule)}" for group in groups]
            chains = {OUTPUT_CHAIN: outgoing} | ({INPUT_CHAIN: incoming} if rule.response_loss is None else {})
            commands[node] = " && ".join(
                f"{hook.restore_command(_chain(fault, hook), rules)} && {hook.jump(_chain(fault, hook))}"
                for hook, rules in chains.items()
            )
            if rule.response_loss is not None:
                forwarder = python_command(self._nodes[node], _FORWARDER, *(str(addresses[group]) for group in groups))
                commands[node] = f"{forwarder} > {self._pid_file(node, fault)} && {commands[node]}"
        await self._run(commands)

    async def count(self, fault: str, rule: ClientRule) -> Mapping[Link, int]:
        groups, hooks = _groups_by_node(rule), _hooks(rule)
        listing = " && ".join(f"{hook.iptables} -nvxL {_chain(fault, hook)}" for hook in hooks)
        counts = {}
        for node, output in (await self._run(dict.fromkeys(groups, listing))).items():
            packets = [int(row[0]) for row in map(str.split, output.splitlines()) if row and row[0].isdecimal()]
            if len(packets) != len(hooks) * len(groups[node]):
                raise FaultError(f"{node} has lost rules of {fault}")
            for index, group in enumerate(groups[node]):
                counts[Link(group, node)] = sum(packets[index :: len(groups[node])])
        return counts

    async def remove(self, fault: str, rule: ClientRule) -> None:
        chains = {hook: _chain(fault, hook) for hook in _hooks(rule)}
        command = "; ".join([*(hook.removal(chain) for hook, chain in chains.items()), INPUT_CHAIN.listing])
        pid_files = {node: self._pid_file(node, fault) for node in _groups_by_node(rule)}
        commands = {node: f"{command} && f={file} && {{ {_STOP_FORWARDER}; }}" for node, file in pid_files.items()}
        for node, listing in (await self._run(commands)).items():
            if set(parse_chain_names(listing)).intersection(chains.values()):
                raise FaultError(f"{node} still has the rules of {fault}")

    def _pid_file(self, node: str, fault: str) -> str:
        return f"{self._nodes[node].layout.state}/reset-forwarder-{fault}.pid"

    async def _run(self, commands: Mapping[str, str]) -> dict[str, str]:
        runs = {node: run(self._nodes[node], command) for node, command in commands.items()}
        return await gather(self._world, runs, name="client-rules")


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


def _groups_by_node(rule: ClientRule) -> dict[str, list[str]]:
    groups: dict[str, list[str]] = {}
    for group, node in sorted(rule.links):
        groups.setdefault(node, []).append(group)
    return groups
