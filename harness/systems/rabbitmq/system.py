"""Install, start and inspect RabbitMQ.

Its nodes are Erlang nodes. They find each other by a file that names all of them, and talk on the port for peers; one
more program on each machine, epmd, says which port that is.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.base_system import BaseSystem
from raftstorm.harness.node import Node
from raftstorm.harness.shell.server import start_server
from raftstorm.harness.system import Status
from raftstorm.harness.systems.rabbitmq.connection import dial
from raftstorm.harness.systems.rabbitmq.session import RabbitSession
from raftstorm.harness.systems.rabbitmq.status import COOKIE, JOINING, QUEUE, ask_status, erlang_name
from raftstorm.harness.world import Disconnected, Unreachable, World

SERVER: Final = "/usr/lib/rabbitmq/bin/rabbitmq-server"


class RabbitSystem(BaseSystem):
    name: str = "rabbitmq"
    packages: Sequence[str] = ("rabbitmq-server",)
    workloads: Sequence[str] = ("queue",)
    at_least_once: Final = True
    starts_within_s: Final = 90.0
    """They use six seconds of processor time until they serve."""
    lacks: Mapping[str, str] = {"clocks": "RabbitMQ does not say what time its servers have"}

    def __init__(self) -> None:
        self._members = 1
        """Of the cluster, and of each queue."""

    def demands(self) -> Mapping[str, str]:
        """Asked of hosts and of this machine. There, all of a machine's Erlang nodes have one epmd."""
        return {"a container for each node (--cluster docker)": "false"}

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        self.check(options)
        self._members = len(nodes)
        for node in nodes:
            await node.control.write_file(config_path(node), configuration(node, nodes))

    async def start(self, node: Node) -> int:
        return await start_server(node, [SERVER], environment=environment(node))

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> RabbitSession:
        return RabbitSession(world, node, timeout_s=timeout_s, session=session, members=self._members)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        told = await ask_status(node, timeout_s)
        if told is None:
            return None
        if told.role == JOINING:
            if told.applied == self._members:
                await self._make_queue(world, node, timeout_s)
            return Status(id=node.name, term=0, role=JOINING, leader=None, commit=0, applied=0)
        applied = told.applied
        return Status(id=node.name, term=told.term, role=told.role, leader=told.leader, commit=applied, applied=applied)

    async def _make_queue(self, world: World, node: Node, timeout_s: float) -> None:
        """The one whose leader is watched, and without which no run begins: as soon as all nodes serve, since a queue
        gets the members that there are."""
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, timeout_s=timeout_s)
                try:
                    await connection.declare(QUEUE, self._members)
                finally:
                    connection.close()
        except (TimeoutError, Unreachable, Disconnected):
            return  # the next look makes it

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, timeout_s=timeout_s)
        except (TimeoutError, Unreachable):
            return None
        connection.close()
        return connection.version


def config_path(node: Node) -> str:
    return f"{node.layout.config}/rabbitmq.conf"


def configuration(node: Node, nodes: Sequence[Node]) -> bytes:
    """Two choices are ours: clients may come from elsewhere, and a minority pauses, as RabbitMQ advises for clusters
    that can be cut."""
    options = {
        "listeners.tcp.clients": f"{node.layout.listen}:{node.layout.client_port}",
        "loopback_users": "none",
        "log.console": "true",
        "log.console.use_colors": "off",
        "log.file": "false",
        "cluster_partition_handling": "pause_minority",
        "cluster_formation.peer_discovery_backend": "classic_config",
        **{f"cluster_formation.classic_config.nodes.{each.name}": erlang_name(each) for each in nodes},
    }
    return "".join(f"{name} = {value}\n" for name, value in options.items()).encode()


def environment(node: Node) -> dict[str, str]:
    layout = node.layout
    return {
        "RABBITMQ_CONFIG_FILE": config_path(node),
        "RABBITMQ_MNESIA_BASE": f"{layout.data}/rabbitmq",
        "RABBITMQ_LOG_BASE": layout.logs,  # for upgrades alone; all else is printed
        "RABBITMQ_NODENAME": erlang_name(node),
        "RABBITMQ_USE_LONGNAME": "true",
        "RABBITMQ_ERLANG_COOKIE": COOKIE,
        "RABBITMQ_DIST_PORT": str(layout.peer_port),
        "RUNNING_UNDER_SYSTEMD": "true",  # else the script that starts the server stays, and waits for it
        "LD_PRELOAD": "",  # a clock that cannot be seen need not be set either, and reading it takes its time
    }


SYSTEM: Final = RabbitSystem()
