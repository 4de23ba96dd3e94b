"""A pattern that never finishes costs only its own trigger."""

import asyncio
import os
import sys
from dataclasses import replace
from signal import SIGKILL

import pytest

from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.errors import AgentExited
from raftstorm.harness.on_nodes import files, log_watcher
from raftstorm.harness.on_nodes.server_launch import wait_for_exit
from raftstorm.harness.on_nodes.server_processes import RUN_VARIABLE, run_processes
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.harness.shell.execution import FaultError, call, call_within

pytestmark = pytest.mark.processes


async def stuck_watcher(folder):
    """Finds the process as `clean` does."""
    while True:
        for process in run_processes(str(folder)):
            if process.name == log_watcher.NAME and process.cpu_s > 0.05:
                return process
        await asyncio.sleep(0.01)


async def disarm(node, folder, watcher, watch):
    await call(node, files.write_text, f"{folder}/stop", "")
    assert await watch is None


async def kill_agent(node, folder, watcher, watch):
    os.kill(watcher.parent, SIGKILL)
    with pytest.raises(AgentExited):
        await watch


async def kill_watcher(node, folder, watcher, watch):
    watcher.send(SIGKILL)
    with pytest.raises(FaultError, match="the log watcher exited"):
        await watch


@pytest.mark.parametrize("end", [disarm, kill_agent, kill_watcher])
def test_the_agent_responds_beside_a_slow_pattern_whose_process_ends(tmp_path, end):
    control = LocalControl("n1", {RUN_VARIABLE: str(tmp_path)})
    node = Node("n1", "", 0, "", control, replace(IMAGE, python=sys.executable))
    log = tmp_path / "log"
    log.write_text("a" * 100 + "!\n")

    async def scenario():
        arguments = str(log), 0, "(a+)+$", 0, 0, f"{tmp_path}/stop", 60, None
        watch = asyncio.ensure_future(call_within(60, node, log_watcher.watch, *arguments))
        watcher = await asyncio.wait_for(stuck_watcher(tmp_path), 30)
        assert await call(node, files.exists, str(log))
        await end(node, tmp_path, watcher, watch)
        assert wait_for_exit(watcher.pid, 30)

    asyncio.run(scenario())
