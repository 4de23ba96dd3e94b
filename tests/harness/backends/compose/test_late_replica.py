"""The observer of a stack that starts slowly, with fake containers."""

import asyncio
import time
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from raftstorm.harness.backends.compose import observation
from raftstorm.harness.backends.compose.topology import infer_topology
from raftstorm.harness.errors import WrongGuess
from raftstorm.harness.plugins.backend import ProbeResult
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import DeclaredPorts, Layout
from raftstorm.harness.shell.sockets import Sockets
from tests.harness.backends.compose.test_topology import load


@pytest.mark.virtual_time
@pytest.mark.parametrize(("name", "command"), [("replica", "--read-only"), ("copy", "/start.sh")])
def test_a_server_that_starts_late_and_calls_nobody_stays_a_node(monkeypatch, name, command):
    server = {"image": "x", "restart": "always", "expose": [3306]}
    others = {"haproxy": {"image": "x", "ports": ["3306:3306"]}, "redis": {"image": "redis"}}
    project = load({"primary": server, name: server | {"command": command}, **others})
    ready_s = time.monotonic() + 40

    async def read_sockets(node):
        ports = {"redis": [6379], name: [3306] if time.monotonic() > ready_s else []}.get(node.name, [3306])
        return Sockets(frozenset(ports), dialed=frozenset(["primary"] if node.name == "haproxy" else []))

    monkeypatch.setattr(observation, "read_sockets", read_sockets)
    container = SimpleNamespace(exit_code=AsyncMock(return_value=None), is_idle=AsyncMock(return_value=False))
    nodes = {each: Node(each, each, 3306, f"{each}:1", None, Layout(client_port=3306)) for each in project.nodes}
    topology, probe = (
        infer_topology(project, DeclaredPorts((3306,), protocol=(3306,))),
        AsyncMock(return_value=ProbeResult.WORKS),
    )
    observer = observation.Observer(project, topology, dict.fromkeys(nodes, container), nodes, {}, probe, 120, print)
    with pytest.raises(WrongGuess) as correction:
        asyncio.run(observer.check(AsyncMock(done=True)))
    assert [*correction.value.outsiders] == ["redis"]
