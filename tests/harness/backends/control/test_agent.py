"""The agent of a local node. test_ssh.py has the same over SSH."""

import asyncio
import re
import sys
from dataclasses import replace

import pytest

from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.errors import AgentExited, ControlError
from raftstorm.harness.on_nodes import files, server_launch
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.harness.shell.execution import FaultError, call, call_within

pytestmark = pytest.mark.processes


def local_node(python=sys.executable):
    return Node("n1", "", 0, "", LocalControl("n1", {}), replace(IMAGE, python=python))


async def agent_pid(node):
    return int((await call(node, files.read_text, "/proc/self/stat")).split()[0])


async def serves_calls(node):
    """A call that waits, fails or times out keeps no other from its result."""
    pid = await agent_pid(node)
    waiting = asyncio.ensure_future(call_within(0.3, node, server_launch.wait_for_exit, pid, 60))
    assert await call(node, files.read_text, "/proc/self/comm") == "raftstorm-agent\n"
    assert not waiting.done()
    with pytest.raises(FaultError, match=r"^n1: .*No such file or directory: '/nowhere'"):
        await call(node, files.tail, "/nowhere", 1)
    with pytest.raises(ControlError, match=r"`wait_for_exit` timed out after 0\.3 s"):
        await waiting
    assert await agent_pid(node) == pid


async def stays_dead(node):
    pid = await agent_pid(node)
    waiting = asyncio.ensure_future(call(node, server_launch.wait_for_exit, pid, 60))
    await node.control.run(f"kill -KILL {pid}")
    for attempt in (waiting, agent_pid(node)):
        with pytest.raises(AgentExited, match="raftstorm's agent on n1 exited"):
            await attempt


@pytest.mark.parametrize("use", [serves_calls, stays_dead])
def test_agent(use):
    asyncio.run(use(local_node()))


def test_any_text_arrives_unchanged(tmp_path):
    async def round_trip(node, path, text):
        await call(node, files.write_text, path, text)
        return await call(node, files.read_text, path)

    text = "é '$(x)\"\n" * 100_000
    assert asyncio.run(round_trip(local_node(), str(tmp_path / "a b"), text)) == text


def test_its_arguments_match_no_usual_pattern_for_a_server():
    arguments = asyncio.run(call(local_node(), files.read_text, "/proc/self/cmdline")).split("\0", 1)[1]
    assert len(arguments) < 80
    assert not re.search("server|node|raft|main|app|db", arguments)


def test_it_exits_with_its_control():
    pid = asyncio.run(agent_pid(local_node()))
    assert server_launch.wait_for_exit(pid, 30)


def test_a_failed_start_gives_the_reason(tmp_path):
    python = tmp_path / "python"
    python.write_text("#!/bin/sh\necho no standard library >&2\n")
    python.chmod(0o755)
    with pytest.raises(ControlError, match=r"its agent did not start \(no standard library\)"):
        asyncio.run(agent_pid(local_node(str(python))))
