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
    """Describes the nodes. If neither the file nor the system names a node's client port, the node gets none."""
    ports = {}
    members: dict[str, list[str]] = {}
    for name in project.nodes:
        in_file = find_ports(project, name)
        ports[name] = replace(in_file, internal=in_file.internal | set(declared.peer))
        members.setdefault(project.roles[name], []).append(name)
    layout = _Layout(project, members, ports)
    serving = _serving_nodes(layout, declared.client)
    return Topology([_describe_node(layout, name, declared, serving) for name in project.roles])


class _Serving(NamedTuple):
    """The nodes that clients connect to."""

    nodes: list[str]
    is_certain: bool


class _ClientPort(NamedTuple):
    number: int | None
    is_certain: bool


class _Evidence(IntEnum):
    """How clearly the file says that a node listens on a port."""

    NONE = 0
    IMPLIED = 1  # by a setting, or as the software's default
    LISTED = 2  # under `ports` or `expose`


def _evidence(ports: Ports, port: int) -> _Evidence:
    if port in ports.listed:
        return _Evidence.LISTED
    return _Evidence.IMPLIED if port in ports.configured or port == ports.default else _Evidence.NONE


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
    """What the file says about each role. `members` is by role, and `ports` by node."""

    project: Project
    members: Mapping[str, list[str]]
    ports: Mapping[str, Ports]

    def tier(self, role: str) -> Tier:
        """Returns how likely a role's software is to serve clients, corrected by how many nodes run it."""
        members = [self.project.services[name] for name in self.members[role]]
        nodes = [self.project.services[name] for name in self.project.nodes]
        tier = min(identify(member).tier for member in members)
        if tier == Tier.BACKING and len(members) == 1:  # a single etcd, for example, only supports another system
            return Tier.INTERNAL
        is_replicated = len(members) > 1 or sum(repository(node) == repository(members[0]) for node in nodes) > 1
        if is_replicated:
            return Tier.STORE if tier == Tier.UNKNOWN else tier
        if tier == Tier.STORE and sum(identify(node) == self.software(role) for node in nodes) > 2:
            return Tier.UNKNOWN  # a lone image, such as kafka-producer, that is named after the cluster's software
        return tier

    def nodes_of(self, roles: Sequence[str]) -> list[str]:
        return [name for role in roles for name in self.members[role]]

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


def _serving_nodes(layout: _Layout, declared: Sequence[int]) -> _Serving:
    if selected := [name for name, entry in layout.project.selected.items() if entry.clients]:
        return _Serving(selected, is_certain=True)
    roles = list(layout.members)
    if len(roles) == 1:
        return _Serving(layout.nodes_of(roles), is_certain=True)
    for port in declared:
        if roles_with_port := [role for role in roles if layout.evidence(role, port) != _Evidence.NONE]:
            return _choose_by_port(layout, roles_with_port, port, declared)
    if declared and layout.project.selected:  # the file has none of these ports, which rules out well-known software
        unknown_roles = [role for role in roles if not layout.software(role).name]
        if unknown_roles:
            return _Serving(layout.nodes_of(unknown_roles), is_certain=False)
    return _choose_by_rank(layout, roles, declared)


def _choose_by_port(layout: _Layout, roles: Sequence[str], port: int, declared: Sequence[int]) -> _Serving:
    """Chooses among roles that all seem to listen on `port`, one of the declared ports."""
    listing_roles = [role for role in roles if layout.evidence(role, port) == _Evidence.LISTED]
    likely_roles = [role for role in listing_roles if layout.tier(role) > Tier.INTERNAL]
    if len(roles) == 1:
        return _Serving(layout.nodes_of(roles), is_certain=bool(likely_roles))
    if layout.project.selected and likely_roles:
        return _Serving(layout.nodes_of(likely_roles), is_certain=False)
    return _choose_by_rank(layout, roles, declared)


def _choose_by_rank(layout: _Layout, roles: Sequence[str], declared: Sequence[int]) -> _Serving:
    """Chooses an application's entry point, or else the best-ranked role and those that tie with it."""
    project = layout.project
    entry_point = project.application.client_service(layout.nodes_of(roles)) if project.application else None
    if entry_point is not None:
        service, is_only_plausible = entry_point
        return _Serving(layout.members[project.roles[service]], is_certain=is_only_plausible and not declared)
    ranks = {role: layout.rank(role, bool(declared)) for role in roles}
    best = max(roles, key=lambda role: (ranks[role], len(layout.members[role])))
    tied = [role for role in roles if ranks[role] == ranks[best] and layout.best_port(role) == layout.best_port(best)]
    has_rival = any(_is_rival(layout, role, best) for role in roles if role != best)
    return _Serving(layout.nodes_of(tied), is_certain=_uses_default_port(layout, best, declared) and not has_rival)


def _is_rival(layout: _Layout, role: str, best: str) -> bool:
    """Returns True if clients might call `role` instead: it has no lower tier, or seems to be the user's own API."""
    if layout.tier(role) >= layout.tier(best):
        return True
    services = [layout.project.services[name] for name in layout.members[role]]
    return any(service.build and service.published and not identify(service).name for service in services)


def _uses_default_port(layout: _Layout, role: str, declared: Sequence[int]) -> bool:
    """Returns True if a role runs a well-known server, and clients would connect to that server's default port."""
    port = layout.best_port(role)
    return port is not None and layout.software(role).port in (declared or [port])


def _describe_node(layout: _Layout, name: str, declared: DeclaredPorts, serving: _Serving) -> TopologyNode:
    project = layout.project
    role = project.roles[name]
    serves = name in serving.nodes
    port, is_port_certain = _node_port(layout, name, serves, declared.client)
    # Even without clients of its own, the node's status is polled through the client port of its role.
    role_serves = any(member in serving.nodes for member in layout.members[role])
    client_ports = [port, *declared.client] if role_serves and port else []
    is_guessed = {
        "role": not _is_role_certain(layout, name),
        "clients": serves and not serving.is_certain,
        "faults": not serves and _may_be_outside_application(project, name),
        "port": serves and not is_port_certain,
    }
    needed = needs(project.services[name], project.services)
    called_roles = {project.roles[other] for other in needed if other in project.roles}
    return TopologyNode(
        name,
        role,
        serves,
        tuple(dict.fromkeys(client_ports)),
        declared.peer,
        guessed=tuple(aspect for aspect in is_guessed if is_guessed[aspect]),
        sidecars=tuple(service.name for service in project.services.values() if service.network_of == name),
        calls=tuple(sorted(called_roles - {role})),
        stateless=project.is_stateless(name),
    )


def _is_role_certain(layout: _Layout, name: str) -> bool:
    """Returns True if `--services` gives the role, or its members share a numbered name or a well-known image."""
    project = layout.project
    if name in project.selected and project.selected[name].role:
        return True
    role = project.roles[name]
    if len({stem(member) for member in layout.members[role]}) == 1:
        return True
    images = {repository(project.services[member]) for member in layout.members[role]}
    return len(images) == 1 and bool(layout.software(role).port)


def _may_be_outside_application(project: Project, name: str) -> bool:
    if project.application is None or project.selected:
        return False
    return not project.application.surely_belongs(name)


def _node_port(layout: _Layout, name: str, serves: bool, declared: Sequence[int]) -> _ClientPort:
    selected_ports = {node: entry.port for node, entry in layout.project.selected.items() if entry.port}
    if name in selected_ports:
        return _ClientPort(selected_ports[name], is_certain=True)
    members = layout.members[layout.project.roles[name]]
    requested = list(declared)
    if not serves:  # the node is polled, preferably at the port that --services gives the others of its role
        requested = [selected_ports[member] for member in members if member in selected_ports] + requested
    siblings = [layout.ports[member] for member in members]
    if requested:
        return _match_requested_port(requested, layout.ports[name], siblings)
    return _first_candidate([layout.ports[name], *siblings])


def _first_candidate(ports_of_nodes: Sequence[Ports]) -> _ClientPort:
    for ports in ports_of_nodes:
        if ports.candidates:
            best = ports.candidates[0]
            is_confirmed = best in ports.listed or best == ports.default
            return _ClientPort(best, is_certain=is_confirmed and not ports.ambiguous)
    return _ClientPort(None, is_certain=False)


def _match_requested_port(requested: Sequence[int], own: Ports, siblings: Sequence[Ports]) -> _ClientPort:
    if listed := [port for port in requested if port in own.listed]:
        return _ClientPort(listed[0], is_certain=True)
    if requested[0] in own.configured:
        return _ClientPort(requested[0], is_certain=True)
    port = _counterpart(requested[0], own, siblings) or requested[0]
    return _ClientPort(port, is_certain=port in requested)


def _counterpart(port: int, own: Ports, siblings: Sequence[Ports]) -> int | None:
    """Returns what a node has in place of a sibling's port, such as 7002 for 7001, if the ports differ by node."""
    for sibling in siblings:
        for candidate in own.candidates:
            is_comparable = port in sibling.configured or (port in sibling.listed and candidate in own.listed)
            if is_comparable and _evidence(sibling, candidate) == _Evidence.NONE:
                return candidate
    return None


def doubtful_nodes(project: Project, topology: Topology) -> set[str]:
    """Returns the inferred nodes that may turn out to be jobs or outsiders: all but the main set of replicas."""
    if project.selected or len(topology) == 1:
        return set()
    stems = [stem(name) for name in topology.client_nodes]
    # The main replicas are those whose name, without its number, is the most common among the nodes with clients.
    main = [name for name in project.nodes if stem(name) == max(stems, key=stems.count)]
    return set(project.nodes).difference(main) if len(main) > 1 else set(project.nodes)


def possible_jobs(project: Project, topology: Topology) -> set[str]:
    """Returns the doubtful nodes that would stay down after exiting with code 0."""
    return {name for name in doubtful_nodes(project, topology) if not project.services[name].restart_policy.on_success}


def pin_selection(project: Project, declared: DeclaredPorts, topology: Topology) -> list[str]:
    """Returns `--services` entries, one for each node, that select this topology and leave no guess.

    They say no more than necessary, since a port would override a later change of `client_ports`."""

    def suffice(entries: Mapping[str, Selector]) -> bool:
        inferred = infer_topology(replace(project, selected=entries), declared)
        has_guess = any(node.connection_guessed for node in inferred)
        return _connections(inferred) == _connections(topology) and not has_guess

    entries = {node.name: project.selected.get(node.name, Selector(node.name)) for node in topology}
    for node in topology:
        if "role" in node.guessed:
            entries[node.name] = entries[node.name]._replace(role=node.role)
    if not suffice(entries):  # also say which nodes serve clients
        entries = {node.name: entries[node.name]._replace(clients=node.clients) for node in topology}
        if not suffice(entries):  # also say on which ports
            for node in topology:
                port = node.client_ports[0] if node.clients and node.client_ports else None
                entries[node.name] = entries[node.name]._replace(port=port)
    return [*map(str, entries.values()), *(f"-{name}" for name in project.excluded)]


def _connections(topology: Topology) -> list[tuple[bool, Sequence[int]]]:
    """Returns for each node whether clients connect to it, and its first client port if it has one."""
    return [(node.clients, node.client_ports[:1]) for node in topology]
