"""Chooses the container ports that a compose run publishes, so that the harness and its clients can reach them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.harness.backends.compose.images import Image
from raftstorm.harness.backends.compose.ports import find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.docker.cluster import SSH_PORT
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.topology import Topology, TopologyNode

MAX_PUBLISHED_PORTS: Final = 32
"""The limit per service. The engine starts a proxy process for each published port."""
MAX_CANDIDATE_PORTS: Final = 8


class PortPlan:
    """The ports of all services, given those that the system under test has `declared`. Raises BadInput.

    With `can_probe`, the run tries the client on several ports during start-up, and corrects a wrong choice."""

    def __init__(
        self,
        project: Project,
        topology: Topology,
        images: Mapping[str, Image],
        declared: DeclaredPorts,
        *,
        can_probe: bool,
    ) -> None:
        self._project = project
        self._topology = topology
        self._images = images
        self._declared = declared
        self._can_probe = can_probe
        self.main = {node.name: self._main_port(node) for node in topology}
        """The port that clients connect to on each node. A node that has no such port gets SSH_PORT."""
        self.candidates: dict[str, list[int]] = {}
        """By node, the ports on which to try the client. It is empty if the user has said where clients connect."""
        if can_probe and not any(entry.clients for entry in project.selected.values()):
            self.candidates = {node.name: self._candidate_ports(node) for node in topology}

    def _main_port(self, node: TopologyNode) -> int:
        if SSH_PORT in self._project.services[node.name].ports:
            raise BadInput(f"Service {node.name} uses port {SSH_PORT}, which raftstorm needs to control the node.")
        self._refuse_udp(node)
        if node.client_ports:
            return node.client_ports[0]
        if node.name in self._topology.supporting_nodes:
            return SSH_PORT
        internal = find_ports(self._project, node.name).internal
        candidates = [port for port in self._candidate_ports(node) if port not in internal]
        can_choose = len(candidates) == 1 or (candidates and self._can_probe)
        if not can_choose:
            raise BadInput(
                f"The client port of service {node.name} is unknown: list it under 'ports' or 'expose' in "
                f"{self._project.path}, or in the system's `client_ports`."
            )
        return candidates[0]

    def _refuse_udp(self, node: TopologyNode) -> None:
        service = self._project.services[node.name]
        only_udp = sorted(service.udp_ports.difference(service.ports))
        for port in node.client_ports or self._candidate_ports(node)[:1] or only_udp:
            if node.clients and port in only_udp:
                raise BadInput(
                    f"The client port {port}/udp of service {node.name} is not supported, because clients reach "
                    "the nodes only over TCP: list a TCP port."
                )

    def _candidate_ports(self, node: TopologyNode) -> list[int]:
        """Returns the ports on which the client may turn out to work, best first."""
        if self._declared.client and not (self._declared.protocol and "port" in node.guessed):
            return [node.client_ports[0] if node.client_ports else self._declared.client[0]]
        in_file = find_ports(self._project, node.name)
        exposed = self._images[node.name]["Config"].get("ExposedPorts") or ()
        from_image = sorted(int(port.removesuffix("/tcp")) for port in exposed if port.endswith("/tcp"))
        from_file = [*in_file.candidates, *in_file.listed, *in_file.configured]
        ports = dict.fromkeys([*node.client_ports, *from_file, *self._declared.client, *from_image])
        return [port for port in ports if port not in (*node.peer_ports, SSH_PORT)][:MAX_CANDIDATE_PORTS]

    def published(self, name: str) -> list[int]:
        """Returns the container ports that the harness must be able to reach. Raises BadInput."""
        listed = {port for service in self._project.network_group(name) for port in service.ports}
        declared = self._topology.ports.get(name, self._declared)
        ports = listed.difference(declared.peer).union(declared.client)
        if self._declared.protocol:  # the start-up also asks the servers behind a proxy
            ports.update(self._declared.client)
        if name in self.main:
            ports.add(self.main[name])
        if len(ports) > MAX_PUBLISHED_PORTS:
            raise BadInput(f"Service {name} lists {len(ports)} ports; the limit is {MAX_PUBLISHED_PORTS}.")
        ports.update(self.candidates.get(name, ()))
        if name in self.main:  # a node publishes its SSH port anyway
            ports.discard(SSH_PORT)
        return sorted(ports)
