"""Finds and kills the processes of a local run, as on_nodes/server_processes.py defines them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftstorm.harness.backends.ssh.remote_helper import kill_run
from raftstorm.harness.on_nodes import server_processes
from raftstorm.harness.on_nodes.server_processes import Process, environment

RUN: Final = server_processes.RUN_VARIABLE
"""The variable that holds the run directory."""
NODE: Final = server_processes.NODE_VARIABLE
"""The variable that holds the node's name. The relay has none."""


class RunProcess(NamedTuple):
    pid: int
    node: str | None


def run_processes(folder: str) -> Iterator[RunProcess]:
    """Yields the run's processes, except the current one."""
    for process, node in server_processes.run_processes(folder).items():
        yield RunProcess(process.pid, node)


def run_process(pid: int, folder: str) -> RunProcess | None:
    """Returns the process if it or an ancestor has the run's tag. This is much faster than `run_processes`."""
    ancestor = pid
    while (process := Process(ancestor)).is_alive:
        if (variables := environment(ancestor)).get(RUN) == folder:
            return RunProcess(pid, variables.get(NODE))
        ancestor = process.parent
    return None


def kill_all(folder: str) -> list[int]:
    """Kills all of the run's processes and returns their pids. Raises TimeoutError."""
    return [int(pid) for pid in kill_run(folder)]
