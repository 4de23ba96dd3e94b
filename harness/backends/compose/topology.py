"""Decides which nodes of a compose project serve clients, and on which ports."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from raftstorm.harness.backends.compose.ports import Ports, find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import needs, stem
from raftstorm.harness.backends.compose.software import Software, Tier, identify, repository
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.topology import Selector, Topology, TopologyNode


def infer_topology(project: Project, declared: DeclaredPorts) -> Topology:
    """Describes the nodes. A node that serves clients has no client port if only its image could name one."""
    ports = {name: find_ports(project, name) for name in project.nodes}
    ports = {name: replace(found, internal=found.internal | set(declared.peer)) for name, found in ports.items()}
    members = {role: [name for name in ports if project.roles[name] == role] for role in project.roles.values()}
    layout = _Layout(project, members, ports)
    serving, is_certain = _serving_nodes(layout, declared.client)
    return Topology([_describe_node(layout, name, declared, serving, is_certain) for name in project.roles])


@dataclass(frozen=True)
class _Layout:
    """The nodes of a project, with the members of each role and the ports of each node."""

    project: Project
    members: Mapping[str, list[str]]
    ports: Mapping[str, Ports]

    def tier(self, role: str) -> Tier:
        return _tier(self.project, self.members[role])

    def software(self, role: str) -> Software:
        return identify(self.project.services[self.members[role][0]])

    def best_port(self, role: str) -> int | None:
        return next((port for name in self.members[role] for port in self.ports[name].candidates), None)

    def evidence(self, role: str, port: int) -> int:
        """Returns the strongest evidence that a member of the role listens on a port."""
        return max(_evidence(self.ports[name], port) for name in self.members[role])

    def rank(self, role: str, has_declared_port: bool) -> tuple[int, ...]:
        """Returns a key by which the role that most probably serves clients is the greatest."""
        members, services, tier = self.members[role], self.project.services, self.tier(role)
        others = (services[name] for name in self.project.nodes if name not in members)
        is_needed = any(not needs(other, services).isdisjoint(members) for other in others)
        lists_port = any(set(self.ports[name].listed) - self.ports[name].internal for name in members)
        is_published = any(services[name].published for name in members)
        has_port = has_declared_port or bool(self.best_port(role))
        return tier > Tier.INTERNAL, has_port, tier, lists_port, is_published, not is_needed


def _describe_node(
    layout: _Layout, name: str, declared: DeclaredPorts, serving: Sequence[str], is_certain: bool
) -> TopologyNode:
    """`serving` are the nodes that clients connect to, and `is_certain` is False if that was a guess."""
    project = layout.project
    role, serves = project.roles[name], name in serving
    guessed, client_ports = [], []
    if not project.selected.get(name, Selector(name)).role and not _is_one_kind(project, layout.members[role]):
        guessed.append("role")
    if serves and not is_certain:
        guessed.append("clients")
    if project.application and not (project.selected or serves) and project.application.may_be_outsider(name):
        guessed.append("faults")
    # Even without clients of its own, the node's status is polled through the client port of its role.
    if any(project.roles[other] == role for other in serving):
        port, is_known = _node_port(layout, name, serves, declared.client)
        if port:
            client_ports = list(dict.fromkeys([port, *declared.client]))
        if serves and not is_known:
            guessed.append("port")
    sidecars = tuple(service.name for service in project.network_group(name)[1:])
    called = {project.roles.get(other, role) for other in needs(project.services[name], project.services)}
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
    if not serves:
        declared = [*(pinned[other] for other in siblings if other in pinned), *declared]
    return _client_port(layout.ports[name], [layout.ports[other] for other in siblings], declared)


def _is_one_kind(project: Project, names: Sequence[str]) -> bool:
    """Returns True for nodes with one numbered name, or with one image of a well-known server."""
    images = {repository(project.services[name]) for name in names}
    return len(set(map(stem, names))) == 1 or (len(images) == 1 and bool(identify(project.services[names[0]]).port))


def doubtful_nodes(project: Project, topology: Topology) -> set[str]:
    """Returns the inferred nodes that may turn out to be jobs or outsiders. The clients' largest group is not."""
    stems = [stem(name) for name in topology.client_nodes]
    main = max(stems, key=stems.count)
    exempt = [name for name in project.nodes if stem(name) == main]
    return (
        set() if project.selected else set(project.nodes) - set(exempt if len(exempt) > 1 or len(topology) == 1 else ())
    )


def pin_selection(project: Project, declared: DeclaredPorts, topology: Topology) -> list[str]:
    """Returns `--services` entries, one for each node, that select this topology and leave no guess.

    They say no more than necessary, since a port would override a later change of `client_ports`."""
    selected = {name: project.selected.get(name, Selector(name)) for name in project.nodes}
    selected |= {node.name: selected[node.name]._replace(role=node.role) for node in topology if "role" in node.guessed}
    with_clients = {node.name: selected[node.name]._replace(clients=node.clients) for node in topology}
    ports = {node.name: node.client_ports[0] for node in topology if node.clients and node.client_ports}
    with_ports = {name: entry._replace(port=ports.get(name)) for name, entry in with_clients.items()}
    wanted = [(node.clients, node.client_ports[:1], False) for node in topology]
    for entries in (selected, with_clients, with_ports):
        repeated = infer_topology(replace(project, selected=entries), declared)
        if [(node.clients, node.client_ports[:1], node.connection_guessed) for node in repeated] == wanted:
            break
    return [*map(str, entries.values()), *(f"-{name}" for name in project.excluded)]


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
    port = next((port for port in declared if any(layout.evidence(role, port) for role in roles)), None)
    if port is not None:
        roles = [role for role in roles if layout.evidence(role, port)]
        listing = [role for role in roles if layout.evidence(role, port) == 2 and layout.tier(role) > Tier.INTERNAL]
        if len(roles) == 1:
            return roles, bool(listing)
        if has_selection and listing:
            return listing, False
    elif declared and has_selection:  # the file is silent, so only well-known software can be ruled out
        unknown = [role for role in roles if not layout.software(role).name]
        if unknown:
            return unknown, False
    return _best_ranked_roles(layout, roles, declared)


def _best_ranked_roles(layout: _Layout, roles: Sequence[str], declared: Sequence[int]) -> tuple[list[str], bool]:
    """Returns the best role and its equals. Only a well-known server that outranks every other role is certain."""
    application, nodes = layout.project.application, [name for role in roles for name in layout.members[role]]
    if application is not None and (choice := application.client_service(nodes)):
        return [layout.project.roles[choice[0]]], choice[1] and not declared
    ranks = {role: layout.rank(role, bool(declared)) for role in roles}
    best = max(roles, key=lambda role: (ranks[role], len(layout.members[role])))
    port = layout.best_port(best)
    serving = [role for role in roles if ranks[role] == ranks[best] and layout.best_port(role) == port]
    usual_port = layout.software(best).port
    is_well_known = usual_port in declared if declared else usual_port == port
    outranks_others = all(layout.tier(role) < layout.tier(best) for role in roles if role != best)
    others = [layout.project.services[name] for name in nodes if layout.project.roles[name] not in serving]
    may_be_application = any(each.build and each.published and not identify(each).name for each in others)
    return serving, is_well_known and bool(port) and outranks_others and not may_be_application


def _tier(project: Project, names: Sequence[str]) -> Tier:
    """Ranks a role. An unknown image is a cluster if several nodes run it, and otherwise an application of one."""
    tier = min(identify(project.services[name]).tier for name in names)
    image = repository(project.services[names[0]])
    sharing = {name for name in project.nodes if repository(project.services[name]) == image}
    if tier == Tier.UNKNOWN and len(sharing.union(names)) > 1:
        return Tier.STORE
    same_name = [
        name for name in project.nodes if identify(project.services[name]) == identify(project.services[names[0]])
    ]
    if tier == Tier.STORE and len(sharing.union(names)) == 1 and len(same_name) > 2:
        return Tier.UNKNOWN  # its image is only named after the cluster's software
    return Tier.INTERNAL if tier == Tier.BACKING and len(names) == 1 else tier


def _evidence(ports: Ports, port: int) -> int:
    """Returns 2 if the file lists a port for a node, 1 if it implies it, and otherwise 0."""
    return 2 if port in ports.listed else int(port in ports.configured or port == ports.default)


def _client_port(own: Ports, siblings: Sequence[Ports], declared: Sequence[int]) -> tuple[int | None, bool]:
    """Returns a node's client port, and whether it is certain. `siblings` are all nodes of its role."""
    if not declared:
        source = next((other for other in (own, *siblings) if other.candidates), own)
        port = next(iter(source.candidates), None)
        return port, port is not None and port in (*source.listed, source.default) and not source.ambiguous
    if listed := [port for port in declared if port in own.listed]:
        return listed[0], True
    # If the first node has the declared 7001 and this one has 7002 in its place, the ports differ by node.
    if declared[0] not in own.configured:
        for other in siblings:
            if declared[0] in (*other.listed, *other.configured):
                comparable = [port for port in own.candidates if port in own.listed or declared[0] in other.configured]
                if instead := [port for port in comparable if not _evidence(other, port)]:
                    return instead[0], instead[0] in declared
    return declared[0], True
