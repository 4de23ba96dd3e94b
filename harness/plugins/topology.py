"""The topology of a cluster: which nodes it has, and what each of them is for.

The backend names the nodes, and it or the system assigns the roles. Faults can hit every node, while clients connect
only to the nodes that are marked for them. A topology is plain data, and run.json stores it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple, Protocol, runtime_checkable

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import DeclaredPorts

_NAME: Final = r"[\w.][\w.-]*"
_ENTRY: Final = re.compile(rf"(?:({_NAME})=)?({_NAME}(?:\+{_NAME})*)(?::(clients|[1-9]\d{{0,4}}))?", re.ASCII)


class TopologyNode(msgspec.Struct, frozen=True):
    """One node of a topology. Its ports have the form of a system's `client_ports` and `peer_ports`."""

    name: str
    role: str = "server"
    """The node's tier, such as "database" or "coordinator". Unlike the role in a `Status`, it never changes."""
    clients: bool = True
    """Whether clients connect to the node."""
    client_ports: Sequence[int] = ()
    peer_ports: Sequence[int] = ()
    guessed: Sequence[str] = ()
    """Which of "role", "clients", "port" and "faults" the backend had to guess."""
    sidecars: Sequence[str] = ()
    """The services that share its network. A fault that names one can kill, stop or pause it."""
    calls: Sequence[str] = ()
    """The other roles that its configuration refers to."""
    stateless: bool = False
    """True if it keeps no data, like the servers of an application."""
    reports_leader: bool = False
    """True if its role has no clients, and the system can tell which of the role's nodes leads."""
    diskless: bool = False
    """True if it has no data directory, although other nodes do. Disk faults do not apply to it."""
    proxy: bool = False
    """True if it runs a well-known proxy or pooler, which does nothing unless requests pass it."""

    @property
    def connection_guessed(self) -> bool:
        return "clients" in self.guessed or "port" in self.guessed


class Topology(tuple[TopologyNode, ...]):
    """The nodes of a cluster, in order. Raises BadInput if clients could connect to none of them."""

    def __new__(cls, nodes: Iterable[TopologyNode]) -> Topology:
        topology = super().__new__(cls, nodes)
        if not topology.client_nodes:
            raise BadInput(f"Clients may connect to none of {', '.join(topology.names)}: correct the topology.")
        return topology

    @property
    def names(self) -> list[str]:
        return [node.name for node in self]

    @property
    def client_nodes(self) -> list[str]:
        return [node.name for node in self if node.clients]

    @property
    def supporting_nodes(self) -> list[str]:
        """The nodes whose role serves no clients, such as a lock service beside the database.

        The remaining nodes are the replicas. Only they count as the leader, and only their states are compared."""
        serving = {node.role for node in self if node.clients}
        return [node.name for node in self if node.role not in serving]

    @property
    def sidecars(self) -> list[str]:
        return [name for node in self for name in node.sidecars]

    @property
    def ports(self) -> dict[str, DeclaredPorts]:
        supporting = self.supporting_nodes
        return {node.name: DeclaredPorts(node.client_ports, node.peer_ports, node.name in supporting) for node in self}


@runtime_checkable
class AssignsRoles(Protocol):
    """A system whose nodes are not all alike."""

    def assign_roles(self, nodes: Sequence[TopologyNode]) -> Iterable[TopologyNode]:
        """Returns the backend's nodes in the same order, with other roles, ports or `clients`. Raises BadInput."""


def with_role_leaders(topology: Topology, roles: Collection[str]) -> Topology:
    """Marks the roles that a system's `leader_commands` name. Raises BadInput for one that serves clients."""
    for node in topology:
        if node.role in roles and node.clients:
            raise BadInput(f"The role {node.role} has clients, so status() reports its leader, not leader_commands.")
    return Topology(msgspec.structs.replace(node, reports_leader=node.role in roles) for node in topology)


def numbered_nodes(count: int) -> list[str]:
    return [f"n{number}" for number in range(1, count + 1)]


# The entries of `--services`, which choose a cluster's nodes, name their roles and say where clients connect.


class Selector(NamedTuple):
    """One name of an entry `[ROLE=]NAME[+NAME...][:PORT]`, where PORT may be the word "clients"."""

    name: str
    role: str | None = None
    clients: bool = False
    port: int | None = None

    def __str__(self) -> str:
        suffix = f":{self.port or 'clients'}" if self.clients else ""
        return f"{self.role}={self.name}{suffix}" if self.role else f"{self.name}{suffix}"


def parse_selection(entries: Iterable[str]) -> tuple[list[Selector], list[str]]:
    """Returns the selected names, and the names that `-NAME` entries leave out. Raises BadInput."""
    selected, left_out = [], []
    for entry in entries:
        if entry.startswith("-"):
            left_out.append(entry[1:])
            continue
        match = _ENTRY.fullmatch(entry)
        role, names, suffix = match.groups() if match else (None, None, None)
        port = int(suffix) if suffix and suffix.isdecimal() else None
        if names is None or (port is not None and port > 65535):
            raise BadInput(f"{entry!r} in --services is not of the form NAME, ROLE=NAME+NAME, NAME:PORT or -NAME.")
        selected += [Selector(name, role, clients=bool(suffix), port=port) for name in names.split("+")]
    return selected, left_out
