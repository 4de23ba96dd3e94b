"""The server process of a node, whatever its system: started detached, under a clock that can be set wrong, found
again, and removed with its data.

Every place has the scripts node-start and node-pid (node_image/bin). They follow one rule: the pid that they print is
the server's own. Each step is one command.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.errors import ControlError, ServerEnded
from raftstorm.harness.node import Finished, Node
from raftstorm.harness.node.layout import Layout
from raftstorm.harness.system import System

START_TIMEOUT_S: Final = 60.0
LOG: Final = "node.log"
PID_FILE: Final = "server.pid"
"""Written by node-start into the folder of state: the pid, and the process's start time (in ticks since the machine
started)."""
PROGRAMS: Final = "programs"
"""The folder, in that of code, with programs that a run brings (harness/run/config/server_binary.py)."""


async def start_server(node: Node, command: Sequence[str], *, environment: Mapping[str, str] | None = None) -> int:
    """Starts `command` in the folder of code, and returns its pid once it listens on the client port, or after ten
    seconds if it does not listen yet. Its executable comes first, and is looked for among those that the run has
    brought. Its output goes to node.log. If a server is running already, returns its pid. Raises ServerEnded if it ends
    at once, and ControlError."""
    layout = node.layout
    variables = [f"{name}={value}" for name, value in {**_clock(layout), **(environment or {})}.items()]
    start = [f"{layout.tools}/node-start", layout.state, log_path(node), str(layout.client_port), *variables, *command]
    line = f'cd {shlex.quote(layout.code)} && PATH="$PWD/{PROGRAMS}:$PATH" sh {shlex.join(start)}'
    started = await node.control.run(line, timeout_s=START_TIMEOUT_S)
    if started.exit_code != 0 or not started.stdout.strip().isdecimal():
        raise ServerEnded(node.name, started.stderr)
    return int(started.stdout)


def _clock(layout: Layout) -> dict[str, str]:
    """Variables that make libfaketime give the process a wall clock that can be set wrong. If its clocks have to drift,
    both get a rate that never changes, since a change would be a jump (docs/internals/how-faults-work.md)."""
    if layout.clock_rate != 1:
        return {"LD_PRELOAD": layout.faketime, "FAKETIME": f"+0 x{layout.clock_rate:.6f}"}
    return {
        "LD_PRELOAD": layout.faketime,
        "FAKETIME_TIMESTAMP_FILE": layout.clock_file,
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }


async def server_pid(node: Node) -> int | None:
    """The pid of the server that `start_server` started, running or stopped; None if there is none. Raises
    ControlError."""
    printed = await do(node, "find the server process", _find(node))
    return int(printed) if printed.strip() else None


async def start_node(system: System, node: Node) -> int:
    """Start a node's server, through the backend if it manages the server and otherwise through the system."""
    return await (node.server or system).start(node)


async def node_pid(system: System, node: Node) -> int | None:
    """Return the pid of a node's server, whoever started it, or None if it is down."""
    return await (server_pid(node) if node.server else system.pid(node))


async def end_server(node: Node) -> None:
    """Kills the server, if one is running, and returns once it is gone. Raises ControlError."""
    kill = 'kill -KILL "$pid" 2>/dev/null; sleep 0.05'
    await do(node, "end the server", f'while pid=$({_find(node)}) && [ -n "$pid" ]; do {kill}; done')


async def remove_data(node: Node) -> dict[str, Any]:
    """Removes everything on the node's disk. Returns how many files there were, and which are left. Raises
    ControlError."""
    data = shlex.quote(node.layout.data)
    printed = await do(
        node,
        "remove the data",
        f"find {data} -type f | wc -l && find {data} -mindepth 1 -delete && sync {data} && find {data} -mindepth 1",
    )
    files, *left = printed.split()
    return {"files": int(files), "left": left}


def _find(node: Node) -> str:
    return f"sh {shlex.join([f'{node.layout.tools}/node-pid', node.layout.state])}"


def log_path(node: Node) -> str:
    """What the server prints."""
    return f"{node.layout.logs}/{LOG}"


async def printed(node: Node) -> str:
    """The last lines of the log. Raises ControlError."""
    if node.server is not None:
        return await node.server.log_tail()
    return await do(node, "read the server's log", f"tail -n 5 {shlex.quote(log_path(node))}")


async def do(node: Node, doing: str, command: str, data: bytes = b"") -> str:
    """The command's stdout. Raises ControlError if it fails; `doing` says what could not be done."""
    finished = await node.control.run(command, input=data, timeout_s=START_TIMEOUT_S)
    if finished.exit_code != 0:
        raise ControlError(f"Could not {doing} on {node.name}: {last_words(finished)}")
    return finished.stdout


def last_words(finished: Finished) -> str:
    return " / ".join(finished.stderr.split("\n")).strip(" /") or f"exit code {finished.exit_code}, and no word."
