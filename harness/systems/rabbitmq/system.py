"""Installs, starts and inspects RabbitMQ. Nodes find each other through a static list and Erlang's port mapper,
epmd."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from string import Template
from typing import Any, Final, NamedTuple

from raftstorm.harness.errors import CannotRun, ControlError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.shell.server import run_checked, start_server
from raftstorm.harness.systems.base_system import BaseSystem
from raftstorm.harness.systems.rabbitmq.connection import dial
from raftstorm.harness.systems.rabbitmq.session import RabbitSession
from raftstorm.harness.world import Disconnected, Unreachable, World

SERVER: Final = "/usr/lib/rabbitmq/bin/rabbitmq-server"
RELEASES: Final = "/usr/lib/rabbitmq/lib"
FIRST_UNSUPPORTED: Final = (3, 13)
"""The status query reads internals. This version changed the `ra_state` table, and began to replace Mnesia."""

QUEUE: Final = "raftstorm"
COOKIE: Final = "raftstorm"
"""Erlang nodes with the same cookie trust each other."""
JOINING: Final = "joining"
"""The role reported until the status queue exists."""

_STATUS_TEMPLATE: Final = Template(Path(__file__).with_name("status.erl.template").read_text("utf-8"))
EXPRESSION: Final = _STATUS_TEMPLATE.substitute(queue=QUEUE, joining=JOINING)
"""This expression fails while the server is starting or has paused itself."""


class RabbitSystem(BaseSystem):
    name: str = "rabbitmq"
    packages: Sequence[str] = ("rabbitmq-server",)
    needs_install: Final = True
    strict_logs: Final = True
    workloads: Sequence[str] = ("queue",)
    at_least_once: Final = True
    startup_timeout_s: Final = 90.0
    """A server needs about six CPU-seconds to start."""
    failover_timeout_s = 90.0
    needs_majority = True

    def __init__(self) -> None:
        self._members = 1
        """The cluster size, which is also each queue's replica count."""

    def prerequisites(self) -> Mapping[str, str]:
        """Returns a prerequisite that rules out the local and SSH backends, where all Erlang nodes on a machine
        would share one port mapper (epmd)."""
        return {"a container for each node (--cluster docker)": "false"}

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        self.check(options)
        await _check_version(nodes[0])
        self._members = len(nodes)
        for node in nodes:
            await node.control.write_file(config_path(node), configuration(node, nodes))

    async def start(self, node: Node) -> int:
        return await start_server(node, [SERVER], environment=environment(node))

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> RabbitSession:
        return RabbitSession(world, node, timeout_s=timeout_s, session=session, members=self._members)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        status = await query_status(node, timeout_s)
        if status is None:
            return None
        if status.role == JOINING:
            if status.applied == self._members:
                await self._create_status_queue(world, node, timeout_s)
            return Status(id=node.name, term=0, role=JOINING, leader=None, commit=0, applied=0)
        applied = status.applied
        return Status(
            id=node.name, term=status.term, role=status.role, leader=status.leader, commit=applied, applied=applied
        )

    async def _create_status_queue(self, world: World, node: Node, timeout_s: float) -> None:
        """Creates the status queue. All nodes must be running, since a queue only gets the current members."""
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, timeout_s=timeout_s)
                try:
                    await connection.declare(QUEUE, self._members)
                finally:
                    connection.close()
        except (TimeoutError, Unreachable, Disconnected):
            return  # the next poll tries again

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, timeout_s=timeout_s)
        except (TimeoutError, Unreachable):
            return None
        connection.close()
        return connection.version


async def _check_version(node: Node) -> None:
    """Raises CannotRun for a version whose nodes would never report that they are ready."""
    listing = await run_checked(node, "find RabbitMQ's version", f"ls {RELEASES}")
    for version, major, minor in re.findall(r"rabbitmq_server-((\d+)\.(\d+)\S*)", listing):
        if (int(major), int(minor)) >= FIRST_UNSUPPORTED:
            raise CannotRun(
                f"--system rabbitmq supports RabbitMQ up to 3.12, but the node image has {version}: "
                "use an image based on Debian 12, as the default one is."
            )


def config_path(node: Node) -> str:
    return f"{node.layout.config}/rabbitmq.conf"


def configuration(node: Node, nodes: Sequence[Node]) -> bytes:
    """Returns rabbitmq.conf. It allows remote clients and pauses minorities, as RabbitMQ recommends for partitions."""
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
        "RABBITMQ_LOG_BASE": layout.logs,  # only for upgrade logs; the rest goes to stdout
        "RABBITMQ_NODENAME": erlang_name(node),
        "RABBITMQ_USE_LONGNAME": "true",
        "RABBITMQ_ERLANG_COOKIE": COOKIE,
        "RABBITMQ_DIST_PORT": str(layout.peer_port),
        "RUNNING_UNDER_SYSTEMD": "true",  # makes the start script exec the server instead of waiting for it
    }


# Queries a RabbitMQ node's Raft status by evaluating an Erlang expression on it with erl_call.
#
# Every queue has its own Raft group. That of the otherwise unused queue `raftstorm` represents them all.


class QueueStatus(NamedTuple):
    """A node's view of the queue used for status polling.

    Until that queue exists, `applied` is the number of running nodes."""

    role: str
    term: int
    applied: int
    leader: str | None


def erlang_name(node: Node) -> str:
    """Returns the Erlang node name. It uses the peer address, so that partitions affect all cluster traffic."""
    return f"{node.name}@{node.peer_address.rpartition(':')[0]}"


async def query_status(node: Node, timeout_s: float) -> QueueStatus | None:
    """Returns the node's status, or None if it is not serving or does not respond in time."""
    call = ["erl_call", "-name", erlang_name(node), "-c", COOKIE, "-e"]
    command = f"timeout -s KILL {timeout_s:g} {shlex.join(call)}"
    try:
        result = await node.control.run(command, input=EXPRESSION.encode(), timeout_s=timeout_s + 5)
    except ControlError:
        return None
    match = re.search(r'"(\S+) (\d+) (\d+) (\S+)"', result.stdout)
    if match is None:
        return None
    role, term, applied, leader = match.groups()
    return QueueStatus(role, int(term), int(applied), None if leader == "none" else leader.partition("@")[0])


SYSTEM: Final = RabbitSystem()
