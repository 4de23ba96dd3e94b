"""The properties of each role of a system, such as "worker" or "db", from its topology and from observation.

The search, the analysis and `doctor` ask a role for its properties. They never sort a whole system into a kind, because
most systems are a cluster in one tier and an application in another.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Flag, auto
from typing import Any, NamedTuple


class Has(Flag):
    NOTHING = 0
    CLIENTS = auto()
    DATA = auto()
    SEVERAL_NODES = auto()
    LEADER = auto()
    DEPENDENCIES = auto()
    """It calls other roles."""
    CALLERS = auto()
    CHILDREN = auto()
    """Its servers are taken to have child processes, until a fault has found none."""
    REPLICAS = DATA | SEVERAL_NODES


class Role(NamedTuple):
    name: str
    nodes: tuple[str, ...]
    properties: Has
    calls: tuple[str, ...]

    def has(self, properties: Has) -> bool:
        return properties in self.properties

    @property
    def forwards_requests(self) -> bool:
        """True if other roles complete the requests that this one accepts."""
        return not self.has(Has.DATA) or (self.has(Has.DEPENDENCIES) and not self.has(Has.REPLICAS))


def describe_roles(
    topology: Sequence[Mapping[str, Any]],
    connections: Iterable[Sequence[str]] = (),
    *,
    has_polled_leader: bool,
    childless: Collection[str] = (),
) -> dict[str, Role]:
    """Returns the roles by name. `topology` and `connections` have the form of those fields in run.json.

    Status polls cover only the roles with clients, which share one leader if `has_polled_leader`."""
    members: dict[str, list[Mapping[str, Any]]] = {}
    calls = {(caller, called) for caller, called in connections}
    for node in topology:
        name = str(node.get("role"))
        members.setdefault(name, []).append(node)
        calls.update((name, called) for called in node.get("calls") or ())
    calls = {pair for pair in calls if members.keys() >= set(pair)}
    called_roles = {called for _, called in calls}

    roles = {}
    for name, nodes in members.items():
        dependencies = tuple(sorted(called for caller, called in calls if caller == name))
        facts = {
            Has.DATA: len(members) == 1,  # there is no other place for it
            Has.DEPENDENCIES: bool(dependencies),
            Has.CALLERS: name in called_roles,
            Has.CHILDREN: name not in childless,
        }
        properties = _combine(facts) | _properties_of_nodes(nodes, has_polled_leader)
        roles[name] = Role(name, tuple(str(node.get("name")) for node in nodes), properties, dependencies)
    return roles


def _properties_of_nodes(nodes: Sequence[Mapping[str, Any]], has_polled_leader: bool) -> Has:
    has_clients = any(node.get("clients") for node in nodes)
    has_leader_command = len(nodes) > 1 and any(node.get("reports_leader") for node in nodes)
    facts = {
        Has.CLIENTS: has_clients,
        Has.DATA: not all(node.get("stateless") for node in nodes),
        Has.SEVERAL_NODES: len(nodes) > 1,
        Has.LEADER | Has.REPLICAS: has_polled_leader if has_clients else has_leader_command,
    }
    return _combine(facts)


def _combine(facts: Mapping[Has, bool]) -> Has:
    combined = Has.NOTHING
    for properties, holds in facts.items():
        if holds:
            combined |= properties
    return combined
