"""Decides which nodes of a compose project serve clients, and on which ports."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from raftstorm.harness.backends.compose.ports import Ports, find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import needs, stem
from raftstorm.harness.backends.compose.software import Tier, identify, repository
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.topology import Selector, Topology, TopologyNode


def infer_topology(project: Project, declared: DeclaredPorts) -> Topology:
    """Describes the nodes. A node that serves clients has no client port if only its image could name one."""
    ports = {name: find_ports(project, name) for name in project.nodes}
    ports = {name: replace(found, internal=found.internal | set(declared.peer)) for name, found in ports.items()}
    members = {role: [name for name in ports if project.roles[name] == role] for role in project.roles.values()}
    serving, certain = [name for name, choice in project.selected.items() if choice.clients], True
    if not serving:
        roles, certain = _serving_roles(project, members, ports, declared.client)
        serving = [name for role in roles for name in members[role]]
    serving_roles, nodes = {project.roles[name] for name in serving}, []
    for name, role in project.roles.items():
        choice, client_ports = project.selected.get(name, Selector(name)), []
        guessed = [] if choice.role or _is_one_kind(project, members[role]) else ["role"]
        guessed += ["clients"] if name in serving and not certain else []
        if role in serving_roles:  # even without clients, the node's status is polled through this port
            siblings = [ports[other] for other in members[role]]
            pinned = [entry.port for other in members[role] if (entry := project.selected.get(other)) and entry.port]
            wanted = declared.client if name in serving else (*pinned, *declared.client)
            port, known = (choice.port, True) if choice.port else _client_port(ports[name], siblings, wanted)
            client_ports = list(dict.fromkeys([port, *declared.client])) if port else []
            guessed += [] if known or name not in serving else ["port"]
        nodes.append(TopologyNode(name, role, name in serving, tuple(client_ports), declared.peer, tuple(guessed)))
    return Topology(nodes)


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


def _serving_roles(
    project: Project, members: Mapping[str, list[str]], ports: Mapping[str, Ports], declared: Sequence[int]
) -> tuple[list[str], bool]:
    """Returns the roles that clients connect to, and whether the file and the system leave no doubt about it."""
    if len(members) == 1:
        return list(members), True
    tiers = {role: _tier(project, names) for role, names in members.items()}
    roles = list(members)
    for port in declared:
        evidence = {role: max(_evidence(ports[name], port) for name in members[role]) for role in members}
        if any(evidence.values()):
            roles = [role for role in members if evidence[role]]
            listing = [role for role in roles if evidence[role] == 2 and tiers[role] > Tier.INTERNAL]
            if len(roles) == 1 or (project.selected and listing):
                return listing or roles, len(roles) == len(listing) == 1
            break
    else:
        if declared and project.selected:  # the file is silent, so only well-known software can be ruled out
            unknown = [role for role in roles if not identify(project.services[members[role][0]]).name]
            if unknown:
                return unknown, False

    def best_port(role: str) -> int | None:
        return next((port for name in members[role] for port in ports[name].candidates), None)

    def rank(role: str) -> tuple[int, ...]:
        others = (project.services[name] for name in project.nodes if name not in members[role])
        used = any(not needs(other, project.services).isdisjoint(members[role]) for other in others)
        listed = any(set(ports[name].listed) - ports[name].internal for name in members[role])
        published = any(project.services[name].published for name in members[role])
        return tiers[role] > Tier.INTERNAL, bool(declared or best_port(role)), tiers[role], listed, published, not used

    best = max(roles, key=lambda role: (rank(role), len(members[role])))
    serving = [role for role in roles if (rank(role), best_port(role)) == (rank(best), best_port(best))]
    # Only a well-known server that outranks every other role leaves no doubt.
    known = identify(project.services[members[best][0]]).port in (*declared, *([] if declared else [best_port(best)]))
    return serving, known and bool(best_port(best)) and all(tiers[role] < tiers[best] for role in roles if role != best)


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
