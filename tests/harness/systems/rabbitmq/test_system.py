"""RabbitMQ's configuration and attributes."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.systems.rabbitmq.system import SYSTEM, RabbitSystem, configuration, environment
from raftstorm.harness.systems.raft import SYSTEM as RAFT
from raftstorm.workloads.queue import WORKLOAD

pytest.importorskip("pamqp")


CONTROL: Any = None
NODES = [
    Node(name=f"n{number}", host="127.0.0.1", port=1, peer_address=f"10.0.0.{number}:7000", control=CONTROL)
    for number in (1, 2)
]


def test_node_names_use_peer_addresses() -> None:
    lines = configuration(NODES[0], NODES).decode().splitlines()
    assert [line for line in lines if ".nodes." in line] == [
        "cluster_formation.classic_config.nodes.n1 = n1@10.0.0.1",
        "cluster_formation.classic_config.nodes.n2 = n2@10.0.0.2",
    ]
    result = environment(NODES[0])
    assert (result["RABBITMQ_NODENAME"], result["RABBITMQ_DIST_PORT"]) == ("n1@10.0.0.1", "7000")


@pytest.mark.parametrize(
    ("system", "checker_names"),
    [("raft", ["linearizable", "total-queue", "statistics"]), ("rabbitmq", ["total-queue", "statistics"])],
)
def test_queues_are_checked_as_at_least_once(system: str, checker_names: list[str]) -> None:
    checkers = WORKLOAD.checkers(Experiment().workload_options(traits(plugins.load("system", system))))
    assert [checker.name for checker in checkers] == checker_names
    assert [getattr(checker, "at_least_once", None) for checker in checkers][-2] == (system == "rabbitmq")


class Installed:
    def __init__(self, version: str) -> None:
        self.version, self.written = version, []

    async def run(self, command: str, **options: Any) -> CommandResult:
        return CommandResult(0, f"rabbitmq_server-{self.version}\n", "")

    async def write_file(self, path: str, content: bytes) -> None:
        self.written.append(path)


@pytest.mark.parametrize("version", ["3.9.13", "3.10.8", "3.12.14"])
def test_supported_versions_are_configured(version: str) -> None:
    control: Any = Installed(version)
    asyncio.run(RabbitSystem().install([replace(NODES[0], control=control)], {}))
    assert control.written == ["/etc/raftstorm/rabbitmq.conf"]


@pytest.mark.parametrize("version", ["3.13.0", "4.0.5", "4.3.6"])
def test_newer_versions_are_refused(version: str) -> None:
    control: Any = Installed(version)
    with pytest.raises(CannotRun, match=f"up to 3.12, but the node image has {version}:"):
        asyncio.run(RabbitSystem().install([replace(NODES[0], control=control)], {}))


def test_its_servers_have_more_time_to_start() -> None:
    assert (traits(RAFT).startup_timeout_s, traits(SYSTEM).startup_timeout_s) == (0.0, 90.0)
