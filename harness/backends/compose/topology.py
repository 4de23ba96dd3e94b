"""Decides which nodes of a compose project serve clients, and on which ports.

1. Collect what the file says about each role. A port is *listed* under `ports` or `expose`, *configured* in a setting,
   or the *default* of well-known software. Those that are not *internal* (for peers or metrics) are *candidates*.
2. Choose the nodes that serve clients.
3. Choose each node's client port.
4. Describe each node. What remains uncertain is recorded in its `guessed`, so that the run can check it.

In steps 2 and 3, the entries of `--services` (`project.selected`) count most, then the ports that the system under test
has `declared`, and then the file. Given ZooKeeper and Kafka, clients connect to Kafka, which ranks higher. If the
system declares port 2181, they connect to ZooKeeper.

A ready-made client declares only the usual ports of its `protocol`. It connects where an application would: through a
proxy if there is one, and on the port that the file gives the service.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raftstorm.harness.backends.compose.ports import Ports, find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import needs, stem
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.compose.software import KNOWN, Tier, configuration, identify, repository
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.topology import Selector, Topology, TopologyNode

_PORT_SETTING: Final = re.compile(r"(?im)(?:^|\s)(?:--|pg)?port[ =]+(\d{2,5})\b| -p (\d{2,5})\b")
_HOST_OPTION: Final = re.compile(r" (?:-h ?|--host[ =])([\w.-]+)")


def infer_topology(project: Project, declared: DeclaredPorts) -> Topology:
    """Describes the nodes. If neither the file nor the system names a node's client port, the node gets none."""
    role_names = dict.fromkeys(project.roles[name] for name in project.nodes)
    roles = {name: _Role(project, name, declared.peer) for name in role_names}
    serving = _serving_nodes(project, list(roles.values()), declared.client, declared.protocol)
    nodes = [_describe_node(project, name, roles[role], declared, serving) for name, role in project.roles.items()]
    return Topology(nodes)


# Step 1: what the file says about each role.


class _Role:
    def __init__(self, project: Project, name: str, peer_ports: Sequence[int]) -> None:
        self.name = name
        self.nodes = [node for node in project.nodes if project.roles[node] == name]
        self.services = [project.services[node] for node in self.nodes]
        self.software = identify(self.services[0])
        self.is_well_known = bool(self.software.name)
        self.is_published = any(service.is_published for service in self.services)
        self.tier = self._corrected_tier([project.services[node] for node in project.nodes])
        """How likely the role is to serve clients: TOOL < INTERNAL < PROXY < UNKNOWN < BACKING < STORE < FRONT."""
        self.ports: dict[str, Ports] = {}
        for node in self.nodes:
            in_file = find_ports(project, node)
            self.ports[node] = replace(in_file, internal=in_file.internal | set(peer_ports))
        self.best_port = next((ports.candidates[0] for ports in self.ports.values() if ports.candidates), None)

    def _corrected_tier(self, all_nodes: Sequence[Service]) -> Tier:
        """Returns the tier of the role's software, corrected by how many nodes run it."""
        tier = min(identify(service).tier for service in self.services)
        if tier == Tier.BACKING and len(self.nodes) == 1:  # a single etcd, for example, only supports another system
            return Tier.INTERNAL
        nodes_with_image = sum(repository(node) == repository(self.services[0]) for node in all_nodes)
        if len(self.nodes) > 1 or nodes_with_image > 1:  # unknown software with replicas is probably a store
            return Tier.STORE if tier == Tier.UNKNOWN else tier
        if tier == Tier.STORE and sum(identify(node) == self.software for node in all_nodes) > 2:
            return Tier.UNKNOWN  # a lone image, such as kafka-producer, that is named after the cluster's software
        return tier

    def lists(self, port: int) -> bool:
        return any(port in ports.listed for ports in self.ports.values())

    def may_listen_on(self, port: int) -> bool:
        return any(_may_listen_on(port, ports) for ports in self.ports.values())


def _may_listen_on(port: int, ports: Ports) -> bool:
    return port in (*ports.listed, *ports.configured, ports.default)


def _nodes_of(roles: Sequence[_Role]) -> list[str]:
    return [node for role in roles for node in role.nodes]


# Step 2: the nodes that serve clients.


class _Serving(NamedTuple):
    nodes: list[str]
    is_certain: bool


def _serving_nodes(
    project: Project, roles: Sequence[_Role], declared: Sequence[int], protocol: Sequence[int]
) -> _Serving:
    if marked_by_user := [name for name, entry in project.selected.items() if entry.clients]:
        return _Serving(marked_by_user, is_certain=True)
    if len(roles) == 1:
        return _Serving(roles[0].nodes, is_certain=True)
    if proxies := [role for role in roles if protocol and _is_proxy_for(protocol, role, project)]:
        return _Serving(max(proxies, key=lambda role: role.is_published).nodes, is_certain=len(proxies) == 1)

    # The first declared port that occurs in the file narrows the choice to the roles that have it.
    for port in (*declared, *protocol):
        possible_roles = [role for role in roles if role.may_listen_on(port)]
        likely_roles = [role for role in possible_roles if role.lists(port) and role.tier > Tier.INTERNAL]
        if len(possible_roles) == 1:
            return _Serving(possible_roles[0].nodes, is_certain=bool(likely_roles))
        if likely_roles and project.selected:
            return _Serving(_nodes_of(likely_roles), is_certain=False)
        if possible_roles:
            return _choose_by_rank(project, possible_roles, declared)

    # A declared port that does not occur in the file rules out well-known software, whose default port would.
    unknown_roles = [role for role in roles if not role.is_well_known]
    if declared and project.selected and unknown_roles:
        return _Serving(_nodes_of(unknown_roles), is_certain=False)
    return _choose_by_rank(project, roles, declared)


def _is_proxy_for(protocol: Sequence[int], role: _Role, project: Project) -> bool:
    if role.tier != Tier.PROXY or role.software.port:
        return role.tier == Tier.PROXY and role.software.port in protocol
    # A general proxy may serve an application or a dashboard instead.
    others = [service for name, service in project.services.items() if name not in role.nodes]
    is_only_entry = not any(each.is_published or identify(each).tier == Tier.TOOL for each in others)
    return role.is_published and not project.application and (is_only_entry or role.software.name == "haproxy")


def _choose_by_rank(project: Project, roles: Sequence[_Role], declared: Sequence[int]) -> _Serving:
    """Chooses an application's entry point, or else the best-ranked role and those that tie with it."""
    entry_point = project.application.client_service(_nodes_of(roles)) if project.application else None
    if entry_point is not None:
        service, is_only_plausible = entry_point
        [nodes] = [role.nodes for role in roles if service in role.nodes]
        return _Serving(nodes, is_certain=is_only_plausible and not declared)

    ranks = {role: _rank(project, role, declared) for role in roles}
    winner = max(roles, key=lambda role: (ranks[role], len(role.nodes)))
    tied = [role for role in roles if ranks[role] == ranks[winner] and role.best_port == winner.best_port]
    uses_default_port = winner.best_port is not None and winner.software.port in (declared or [winner.best_port])
    has_rival = any(role.tier >= winner.tier or _is_users_api(role) for role in roles if role is not winner)
    return _Serving(_nodes_of(tied), is_certain=uses_default_port and not has_rival)


def _rank(project: Project, role: _Role, declared: Sequence[int]) -> tuple[int, ...]:
    """Returns the reasons to think that a role serves clients, strongest first, as a sort key."""
    has_port = bool(declared or role.best_port)
    lists_client_port = any(set(ports.listed) - ports.internal for ports in role.ports.values())
    other_nodes = [project.services[name] for name in project.nodes if name not in role.nodes]
    has_no_callers = all(needs(node, project.services).isdisjoint(role.nodes) for node in other_nodes)
    return role.tier > Tier.INTERNAL, has_port, role.tier, lists_client_port, role.is_published, has_no_callers


def _is_users_api(role: _Role) -> bool:
    return any(service.build and service.is_published and not identify(service).name for service in role.services)


# Step 3: each node's client port.


class _ClientPort(NamedTuple):
    number: int | None
    is_certain: bool


def _client_port(project: Project, name: str, role: _Role, serves: bool, declared: DeclaredPorts) -> _ClientPort:
    selected_ports = {node: entry.port for node, entry in project.selected.items() if entry.port}
    if name in selected_ports:
        return _ClientPort(selected_ports[name], is_certain=True)

    if declared.protocol:
        own = _own_port(project, name, role, declared)
        is_stated = own.number in (*role.ports[name].listed, *role.ports[name].configured)
        if serves or is_stated or selected_ports.keys().isdisjoint(role.nodes):
            return own

    requested = list(declared.client)
    if not serves:  # the node is polled, preferably at the port that --services gives the others of its role
        requested = [selected_ports[node] for node in role.nodes if node in selected_ports] + requested
    node_ports = role.ports[name]
    if requested:
        if listed := [port for port in requested if port in node_ports.listed]:
            return _ClientPort(listed[0], is_certain=True)
        if requested[0] in node_ports.configured:
            return _ClientPort(requested[0], is_certain=True)
        port = _counterpart(requested[0], node_ports, role) or requested[0]
        return _ClientPort(port, is_certain=port in requested)

    for ports in (node_ports, *role.ports.values()):  # a node without candidates takes those of another replica
        if ports.candidates:
            port = ports.candidates[0]
            return _ClientPort(port, is_certain=port in (*ports.listed, ports.default) and not ports.ambiguous)
    return _ClientPort(None, is_certain=False)


def _own_port(project: Project, name: str, role: _Role, declared: DeclaredPorts) -> _ClientPort:
    """Returns the port on which a service speaks a ready-made client's protocol."""
    service, ports = project.services[name], role.ports[name]
    if listed := [port for port in declared.protocol if port in ports.listed]:
        is_general_proxy = role.tier == Tier.PROXY and not role.software.port  # any of its ports may be for reads
        return _ClientPort(listed[0], is_certain=not is_general_proxy or len(ports.listed) == 1)
    if role.tier == Tier.PROXY:  # its settings also have the ports of the servers behind it
        return _ClientPort(next(iter(ports.candidates), declared.client[0]), is_certain=False)
    foreign = {each.port for each in KNOWN.values()}.difference(declared.protocol)  # such as a Sentinel's beside Redis
    # A script may first call another service, as in `redis-cli -h primary -p 7000 ping`.
    commands, others = re.split(r"[;&|\n]", configuration(service)), project.host_names - service.host_names
    own = "\n".join(each for each in commands if others.isdisjoint(_HOST_OPTION.findall(each)))
    stated = [int(one or other) for one, other in _PORT_SETTING.findall(own)]
    if stated := [port for port in stated if port not in foreign]:
        return _ClientPort(stated[-1], is_certain=stated[-1] in (*ports.listed, *ports.configured, ports.default))
    usual = next((port for port in declared.protocol if _may_listen_on(port, ports)), declared.client[0])
    return _ClientPort(usual, is_certain=foreign.union([usual]).issuperset(ports.candidates) or bool(ports.default))


def _counterpart(port: int, node_ports: Ports, role: _Role) -> int | None:
    """Returns what a node has in place of a sibling's port, such as 7002 for 7001, if the ports differ by node."""
    for sibling in role.ports.values():
        for candidate in node_ports.candidates:
            is_comparable = port in sibling.configured or (port in sibling.listed and candidate in node_ports.listed)
            if is_comparable and not _may_listen_on(candidate, sibling):
                return candidate
    return None


# Step 4: each node's description.


def _describe_node(
    project: Project, name: str, role: _Role, declared: DeclaredPorts, serving: _Serving
) -> TopologyNode:
    serves = name in serving.nodes
    port, is_port_certain = _client_port(project, name, role, serves, declared)
    # Even without clients of its own, the node's status is polled through the client port of its role.
    role_serves = any(node in serving.nodes for node in role.nodes)
    client_ports = [port, *declared.client] if role_serves and port else []
    is_guessed = {
        "role": not _is_role_certain(project, name, role),
        "clients": serves and not serving.is_certain,
        "faults": not serves and _may_be_outside_application(project, name),
        "port": serves and not is_port_certain,
    }
    needed = needs(project.services[name], project.services)
    called_roles = {project.roles[other] for other in needed if other in project.roles}
    return TopologyNode(
        name,
        role.name,
        serves,
        tuple(dict.fromkeys(client_ports)),
        declared.peer,
        guessed=tuple(aspect for aspect in is_guessed if is_guessed[aspect]),
        sidecars=tuple(service.name for service in project.services.values() if service.network_of == name),
        calls=tuple(sorted(called_roles - {role.name})),
        stateless=project.is_stateless(name),
        proxy=role.tier == Tier.PROXY,
    )


def _is_role_certain(project: Project, name: str, role: _Role) -> bool:
    if name in project.selected and project.selected[name].role:
        return True
    differ_only_in_number = len({stem(node) for node in role.nodes}) == 1
    share_image = len({repository(service) for service in role.services}) == 1
    return differ_only_in_number or (share_image and bool(role.software.port))


def _may_be_outside_application(project: Project, name: str) -> bool:
    if project.application is None or project.selected:
        return False
    return not project.application.surely_belongs(name)


# Checking the guesses of a topology, and recording the result.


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
