"""Decides which nodes of a compose project serve clients, and on which ports.

`--services` counts most, then the ports that the system under test has `declared`, and then what the file suggests:
well-known software (software.py), its ports (ports.py), and who needs whom. Whatever remains uncertain is recorded in a
node's `guessed`, so that the run can check it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import NamedTuple

from raftstorm.harness.backends.compose.ports import Ports, find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import needs, stem
from raftstorm.harness.backends.compose.software import Software, Tier, identify, repository
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.topology import Selector, Topology, TopologyNode


def infer_topology(project: Project, declared: DeclaredPorts) -> Topology:
    """Describes the nodes. A node that serves clients has no client port if only its image could name one."""
    in_file = {name: find_ports(project, name) for name in project.nodes}
    ports = {name: replace(found, internal=found.internal | set(declared.peer)) for name, found in in_file.items()}
    members = {role: [name for name in ports if project.roles[name] == role] for role in project.roles.values()}
    layout = _Layout(project, members, ports)
    serving, is_certain = _serving_nodes(layout, declared.client)
    return Topology([_describe_node(layout, name, declared, serving, is_certain) for name in project.roles])


class _Evidence(IntEnum):
    """How clearly the file says that a node listens on a port."""

    NONE = 0
    IMPLIED = 1
    LISTED = 2


class _Rank(NamedTuple):
    """A sort key for roles. The greatest is the likeliest to serve clients."""

    is_not_internal: bool
    has_port: bool
    tier: Tier
    lists_client_port: bool
    is_published: bool
    is_not_needed_by_others: bool


@dataclass(frozen=True)
class _Layout:
    """The nodes of a project, with the members of each role and the ports of each node."""

    project: Project
    members: Mapping[str, list[str]]
    ports: Mapping[str, Ports]

    def tier(self, role: str) -> Tier:
        """Returns the tier of a role's software, corrected by how many nodes run it."""
        members, nodes = self.members[role], [self.project.services[name] for name in self.project.nodes]
        tier = min(identify(self.project.services[name]).tier for name in members)
        image = repository(self.project.services[members[0]])
        is_replicated = len(members) > 1 or len([node for node in nodes if repository(node) == image]) > 1
        if tier == Tier.UNKNOWN and is_replicated:
            return Tier.STORE
        with_same_software = [node for node in nodes if identify(node) == self.software(role)]
        if tier == Tier.STORE and not is_replicated and len(with_same_software) > 2:
            return Tier.UNKNOWN  # its image is only named after the cluster's software
        if tier == Tier.BACKING and len(members) == 1:  # a single etcd, for example, only supports another system
            return Tier.INTERNAL
        return tier

    def software(self, role: str) -> Software:
        return identify(self.project.services[self.members[role][0]])

    def best_port(self, role: str) -> int | None:
        return next((port for name in self.members[role] for port in self.ports[name].candidates), None)

    def evidence(self, role: str, port: int) -> _Evidence:
        """Returns the strongest evidence that a member of the role listens on a port."""
        return max(_evidence(self.ports[name], port) for name in self.members[role])

    def rank(self, role: str, has_declared_port: bool) -> _Rank:
        members, services = self.members[role], self.project.services
        others = [services[name] for name in self.project.nodes if name not in members]
        return _Rank(
            is_not_internal=self.tier(role) > Tier.INTERNAL,
            has_port=has_declared_port or bool(self.best_port(role)),
            tier=self.tier(role),
            lists_client_port=any(set(self.ports[name].listed) - self.ports[name].internal for name in members),
            is_published=any(services[name].published for name in members),
            is_not_needed_by_others=all(needs(other, services).isdisjoint(members) for other in others),
        )


def _describe_node(
    layout: _Layout, name: str, declared: DeclaredPorts, serving: Sequence[str], is_certain: bool
) -> TopologyNode:
    """Describes one node. `serving` are the nodes that clients connect to. `is_certain` is False if that is a guess."""
    project = layout.project
    role, serves = project.roles[name], name in serving
    guessed, client_ports = [], []
    if not project.selected.get(name, Selector(name)).role and not _is_one_kind(project, layout.members[role]):
        guessed.append("role")
    if serves and not is_certain:
        guessed.append("clients")
    if project.application and not (project.selected or serves) and project.application.may_be_outsider(name):
        guessed.append("faults")  # it is uncertain whether the node should get any
    # Even without clients of its own, the node's status is polled through the client port of its role.
    if any(project.roles[other] == role for other in serving):
        port, is_known = _node_port(layout, name, serves, declared.client)
        if port:
            client_ports = list(dict.fromkeys([port, *declared.client]))
        if serves and not is_known:
            guessed.append("port")
    sidecars = tuple(service.name for service in project.network_group(name)[1:])
    needed = needs(project.services[name], project.services)
    called = {project.roles[other] for other in needed if other in project.roles}
    return TopologyNode(
        name,
        role,
        serves,
        tuple(client_ports),
        declared.peer,
        tuple(guessed),
        sidecars=sidecars,
        calls=tuple(sorted(called - {role})),
        stateless=project.is_stateless(name),
    )


def _node_port(layout: _Layout, name: str, serves: bool, declared: Sequence[int]) -> tuple[int | None, bool]:
    """Returns a node's client port, and whether it is certain. A port in `--services` comes first."""
    pinned = {node: entry.port for node, entry in layout.project.selected.items() if entry.port}
    if name in pinned:
        return pinned[name], True
    siblings = layout.members[layout.project.roles[name]]
    # A node without clients is still polled, preferably at the port that --services gives the others of its role.
    inherited = [] if serves else [pinned[other] for other in siblings if other in pinned]
    return _client_port(layout.ports[name], [layout.ports[other] for other in siblings], [*inherited, *declared])


def _is_one_kind(project: Project, names: Sequence[str]) -> bool:
    """Returns True for nodes with one numbered name, or with one image of a well-known server."""
    images = {repository(project.services[name]) for name in names}
    return len(set(map(stem, names))) == 1 or (len(images) == 1 and bool(identify(project.services[names[0]]).port))


def doubtful_nodes(project: Project, topology: Topology) -> set[str]:
    """Returns the inferred nodes that may turn out to be jobs or outsiders: all but the main set of replicas."""
    if project.selected or len(topology) == 1:
        return set()
    stems = [stem(name) for name in topology.client_nodes]
    # The main replicas are those whose name, without its number, is the most common among the nodes with clients.
    main = [name for name in project.nodes if stem(name) == max(stems, key=stems.count)]
    return set(project.nodes).difference(main) if len(main) > 1 else set(project.nodes)


def pin_selection(project: Project, declared: DeclaredPorts, topology: Topology) -> list[str]:
    """Returns `--services` entries, one for each node, that select this topology and leave no guess.

    They say no more than necessary, since a port would override a later change of `client_ports`."""
    with_roles, with_clients, with_ports = {}, {}, {}
    for node in topology:
        entry = project.selected.get(node.name, Selector(node.name))
        port = node.client_ports[0] if node.clients and node.client_ports else None
        with_roles[node.name] = entry._replace(role=node.role) if "role" in node.guessed else entry
        with_clients[node.name] = with_roles[node.name]._replace(clients=node.clients)
        with_ports[node.name] = with_clients[node.name]._replace(port=port)
    for entries in (with_roles, with_clients, with_ports):  # each says more; take the first that is enough, or the last
        inferred = infer_topology(replace(project, selected=entries), declared)
        if _connections(inferred) == _connections(topology) and not any(node.connection_guessed for node in inferred):
            break
    return [*map(str, entries.values()), *(f"-{name}" for name in project.excluded)]


def _connections(topology: Topology) -> list[tuple[bool, Sequence[int]]]:
    """Returns for each node whether clients connect to it, and its first client port if it has one."""
    return [(node.clients, node.client_ports[:1]) for node in topology]


def _serving_nodes(layout: _Layout, declared: Sequence[int]) -> tuple[list[str], bool]:
    """Returns the nodes that clients connect to, and whether that is certain."""
    if selected := [name for name, choice in layout.project.selected.items() if choice.clients]:
        return selected, True
    roles, is_certain = _serving_roles(layout, declared)
    return [name for role in roles for name in layout.members[role]], is_certain


def _serving_roles(layout: _Layout, declared: Sequence[int]) -> tuple[list[str], bool]:
    """Returns the roles that clients connect to, and whether the file and the system leave no doubt about it."""
    roles, has_selection = list(layout.members), bool(layout.project.selected)
    if len(roles) == 1:
        return roles, True
    for port in declared:
        with_port = [role for role in roles if layout.evidence(role, port) != _Evidence.NONE]
        if not with_port:
            continue
        not_internal = [role for role in with_port if layout.tier(role) > Tier.INTERNAL]
        clearly_serving = [role for role in not_internal if layout.evidence(role, port) == _Evidence.LISTED]
        if len(with_port) == 1:
            return with_port, bool(clearly_serving)
        if has_selection and clearly_serving:
            return clearly_serving, False
        return _best_ranked_roles(layout, with_port, declared)
    if declared and has_selection:  # the file has none of these ports, so only well-known software can be ruled out
        unknown = [role for role in roles if not layout.software(role).name]
        if unknown:
            return unknown, False
    return _best_ranked_roles(layout, roles, declared)


def _best_ranked_roles(layout: _Layout, roles: Sequence[str], declared: Sequence[int]) -> tuple[list[str], bool]:
    """Returns the best role and its equals. Only a well-known server that outranks every other role is certain."""
    project, nodes = layout.project, [name for role in roles for name in layout.members[role]]
    choice = project.application.client_service(nodes) if project.application else None
    if choice is not None:
        service, is_only_plausible = choice
        return [project.roles[service]], is_only_plausible and not declared
    ranks = {role: layout.rank(role, bool(declared)) for role in roles}
    best = max(roles, key=lambda role: (ranks[role], len(layout.members[role])))
    port, usual_port = layout.best_port(best), layout.software(best).port
    serving = [role for role in roles if ranks[role] == ranks[best] and layout.best_port(role) == port]
    is_well_known = (usual_port in declared) if declared else (usual_port == port)
    outranks_others = all(layout.tier(role) < layout.tier(best) for role in roles if role != best)
    others = [project.services[name] for name in nodes if project.roles[name] not in serving]
    # An unknown service that the file builds and publishes may be what clients really call.
    may_be_application = any(each.build and each.published and not identify(each).name for each in others)
    return serving, is_well_known and bool(port) and outranks_others and not may_be_application


def _evidence(ports: Ports, port: int) -> _Evidence:
    if port in ports.listed:
        return _Evidence.LISTED
    return _Evidence.IMPLIED if port in ports.configured or port == ports.default else _Evidence.NONE


def _client_port(own: Ports, siblings: Sequence[Ports], declared: Sequence[int]) -> tuple[int | None, bool]:
    """Returns a node's client port, and whether it is certain. `siblings` are all nodes of its role."""
    if not declared:  # take the node's best candidate, or else a sibling's
        source = next((other for other in (own, *siblings) if other.candidates), own)
        port = next(iter(source.candidates), None)
        return port, port is not None and port in (*source.listed, source.default) and not source.ambiguous
    if listed := [port for port in declared if port in own.listed]:
        return listed[0], True
    if declared[0] in own.configured:
        return declared[0], True
    counterpart = _counterpart(declared[0], own, siblings)
    if counterpart is None:
        return declared[0], True
    return counterpart, counterpart in declared


def _counterpart(port: int, own: Ports, siblings: Sequence[Ports]) -> int | None:
    """Returns what a node has in place of a sibling's port, such as 7002 for 7001, if the ports differ by node."""
    for sibling in siblings:
        for candidate in own.candidates:
            is_comparable = port in sibling.configured or (port in sibling.listed and candidate in own.listed)
            if is_comparable and _evidence(sibling, candidate) == _Evidence.NONE:
                return candidate
    return None
