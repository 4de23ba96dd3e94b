"""Detects connections between SSH hosts that the firewall rules of a partition do not match."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.on_nodes import sockets
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.shell.execution import python_command, run
from raftstorm.harness.shell.partitions import direct_connections
from raftstorm.harness.shell.reachability_probe import peer_host_and_port

_SOURCE: Final = Path(sockets.__file__).read_text("utf-8")


class FirewallBypassDetector:
    """Detects TCP connections that bypass a partition, over a second network or through one of the `exempt_ports`."""

    def __init__(self, nodes: Sequence[Node], exempt_ports: Collection[int]) -> None:
        self._nodes = nodes
        self._exempt_ports = exempt_ports

    async def find(self, fault: str, links: Collection[Link]) -> list[str]:
        involved = {name for link in links for name in link}
        listings = await gather_all([_list_sockets(node) for node in self._nodes if node.name in involved])
        filtered = {peer_host_and_port(node)[0] for node in self._nodes}
        found = []
        for connection in direct_connections([socket for listing in listings for socket in listing], links):
            if connection.server.port in self._exempt_ports:
                found.append(f"{connection}, a client port (list it in `peer_ports` too)")
            elif not filtered & {connection.client.host, connection.server.host}:
                found.append(f"{connection}, which is not its 'peer-address'")
        return found


async def _list_sockets(node: Node) -> list[sockets.Socket]:
    run_directory = node.layout.state.rpartition("/")[0]
    output = await run(node, python_command(node, _SOURCE, run_directory, node.name))
    return msgspec.json.decode(output, type=list[sockets.Socket])
