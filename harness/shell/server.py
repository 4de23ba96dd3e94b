"""Starts, finds and kills a node's server process through its agent."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.errors import ControlError, ServerEnded
from raftstorm.harness.on_nodes import files, server_launch, server_processes
from raftstorm.harness.on_nodes.server_processes import ADOPTED
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.plugins.system import HasStartHooks, System
from raftstorm.harness.shell.assertion_files import output_environment, rotate_assertions
from raftstorm.harness.shell.execution import FaultError, call, call_within, required

START_TIMEOUT_S: Final = 60.0
KILL_TIMEOUT_S: Final = 25.0
LOG: Final = "node.log"
_UPTIME_STEP_NS: Final = 10_000_000
"""The resolution of /proc/uptime."""
PROGRAMS: Final = "programs"
"""The subdirectory of the code directory that holds the `--server` executable."""


async def start_server(node: Node, command: Sequence[str], *, environment: Mapping[str, str] | None = None) -> int:
    """Starts `command` as a daemon in the code directory, logging to node.log, and returns its pid.

    It waits up to ten seconds for the client port to open. If a server is already running, that pid is returned. A
    `--server` executable comes first on PATH. Raises ServerEnded if the server exits immediately, or ControlError.
    """
    environment = {**(environment or {}), **node.join_environment}
    node.command[:] = [*(f"{name}={value}" for name, value in environment.items()), *command]
    layout = node.layout
    if layout.clock_skew == "vdso":
        command = layout.clock_command("launch", *command)
    environment = {**_faketime(layout), **environment, **output_environment(layout)}
    variables = [f"{name}={value}" for name, value in environment.items()]
    with required("start the server"):
        await rotate_assertions(node)
        pid = await launch(node, [*variables, *command], layout.code, programs=f"{layout.code}/{PROGRAMS}")
    if pid is None:
        raise ServerEnded(node.name, await log_tail(node))
    return pid


async def launch(node: Node, command: Sequence[str], directory: str, *, programs: str | None = None) -> int | None:
    """Starts a command under node-parent. Returns the server's pid, or None if it has ended. Raises FaultError."""
    layout = node.layout
    parent = [layout.python, "-S", "-I", f"{layout.tools}/node-parent"]
    where = layout.state, log_path(node), layout.client_port, directory, programs
    return await call_within(START_TIMEOUT_S, node, server_launch.start, parent, *where, [*map(str, command)])


def _faketime(layout: Layout) -> dict[str, str]:
    """Returns libfaketime's settings.

    A drift rate is fixed at startup, because changing it would make the clock jump."""
    if layout.clock_skew != "libfaketime":
        return {}
    if layout.clock_rate != 1:
        return {"LD_PRELOAD": layout.faketime, "FAKETIME": f"+0 x{layout.clock_rate:.6f}"}
    return {
        "LD_PRELOAD": layout.faketime,
        "FAKETIME_TIMESTAMP_FILE": layout.clock_file,
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # otherwise monotonic waits return at once, and threads spin
    }


async def server_pid(node: Node) -> int | None:
    """Returns the pid of the running or paused server that `start_server` started, or None."""
    with required("find the server process"):
        return await call(node, server_launch.main_pid, node.layout.state)


async def start_node(system: System, node: Node) -> int:
    """Starts a node's server, through the backend if it manages the server and otherwise through the system.

    The system's `after_start` hook follows. A server that is already running is left alone."""
    async with node.starting:
        if (pid := await node_pid(system, node)) is None:
            node.stopped_ns.clear()
            pid = await (node.server.start(node) if node.server else start_and_adopt(system, node))
            await run_after_start(system, node, pid)
        return pid


async def start_and_adopt(system: System, node: Node) -> int:
    """Calls the system's `start`. A server that it starts without `start_server` is recorded for the cleanup."""
    pid = await system.start(node)
    if isinstance(pid, int):
        with required("use the server"):
            await call(node, server_processes.adopt, node.layout.state, pid)
    return pid


def service_command(node: Node, *arguments: str) -> str:
    """Returns a command that calls a method of on_nodes/service.py."""
    return shlex.join([node.layout.python, "-SI", f"{node.layout.state}/service.py", node.layout.state, *arguments])


async def is_adopted(node: Node) -> bool:
    return node.server is None and await call(node, files.exists, f"{node.layout.state}/{ADOPTED}")


async def is_child_of_manager(node: Node, pid: int) -> bool:
    """Returns True if a process is no descendant of node-parent, so that whatever started it survives a kill."""
    return pid not in await call(node, server_processes.list_launched, node.layout.state)


async def why_clock_is_fixed(node: Node) -> str | None:
    """Returns why the clock launcher has no effect on a running server, if it has none."""
    if node.server is not None or node.layout.clock_skew != "vdso":
        return None
    if await is_adopted(node):
        return "only a server that start_server() starts gets a clock of its own"
    if await call(node, server_processes.changes_user, node.layout.state):
        return f"the server changes its user, and {node.name} lacks CAP_SYS_PTRACE"
    return None


async def is_still_running(system: System, node: Node, pid: int) -> bool:
    """Returns whether the server that was started as `pid` runs, be it as a daemon that this process has launched."""
    current = await node_pid(system, node)
    if current in (None, pid) or node.server is not None:
        return current == pid
    return str(pid) in (await call(node, files.read_text, f"{node.layout.state}/server.mains")).split()


async def run_after_start(system: System, node: Node, pid: int) -> None:
    """Runs the system's `after_start` hook, if it applies to this node. Raises PluginError."""
    if isinstance(system, HasStartHooks) and node.layout.supporting_ports is None:
        await system.after_start(node, pid)


async def node_pid(system: System, node: Node) -> int | None:
    """Returns the pid of a node's server, whoever started it, or None if it is down."""
    return await (server_pid(node) if node.server else system.pid(node))


async def read_exits(node: Node, now: Callable[[], int], *, skip: int = 0) -> list[ServerExit]:
    """Returns the exits of a node's server after the first `skip`, timed by the clock `now`. Raises CannotRun.

    The node records them by its uptime. Their age now gives their time on the harness's clock."""
    if node.server is not None:
        return (await node.server.exits(now))[skip:]
    sent = now()
    with required("read the server's exits"):
        records, uptime_s = await call(node, server_launch.read_exits, node.layout.state, skip)
    received = now()  # the node read its uptime between `sent` and `received`
    exits = []
    for record in records:
        since_start = round((uptime_s - record.started_s) * 1e9)
        since_end = round((uptime_s - record.ended_s) * 1e9)
        exited = ServerExit(
            node=node.name,
            code=record.code,
            started=received - since_start + _UPTIME_STEP_NS,
            earliest=sent - since_end - _UPTIME_STEP_NS,
            time=received - since_end + _UPTIME_STEP_NS,
            log=record.log,
        )
        exits.append(exited)
    return exits


async def kill_server(node: Node) -> None:
    """Kills the server if it is running, and waits until it is gone. Raises ControlError."""
    with required("kill the server"):
        while (pid := await server_pid(node)) is not None:
            await call(node, server_processes.send_signal, "KILL", [pid])
            if not await call(node, server_launch.wait_for_exit, pid, KILL_TIMEOUT_S):
                raise FaultError(f"{node.name}: process {pid} survived SIGKILL")


async def remove_data(node: Node) -> dict[str, Any]:
    """Empties the node's data directory. Returns the number of files that it had, and any that remain."""
    with required("remove the data"):
        count, left = await call_within(START_TIMEOUT_S, node, files.empty_directory, node.layout.data)
    return {"files": count, "left": left}


def log_path(node: Node) -> str:
    """Returns the path of the server's log on the node."""
    return f"{node.layout.logs}/{LOG}"


async def log_tail(node: Node) -> str:
    """Returns the last lines of the server's log. Raises ControlError."""
    if node.server is not None:
        return await node.server.log_tail()
    with required("read the server's log"):
        return await call(node, files.tail, log_path(node), 5)


async def run_beside_server(node: Node, command: str | Sequence[str], *, timeout_s: float) -> CommandResult:
    """Runs a shell command or an argument list in the server's own container, or else in the node's code directory.

    PID is the server's pid. Raises CannotRun if it times out or the container is not running."""
    argv = ["sh", "-c", command] if isinstance(command, str) else [str(word) for word in command]
    if node.server is not None:
        return await node.server.execute(argv, timeout_s=timeout_s)
    line = f'cd {shlex.quote(node.layout.code)} && PATH="$PWD/{PROGRAMS}:$PATH" {shlex.join(argv)}'
    pid = await server_pid(node) or ""
    return await node.control.run(with_own_output(f"export PID={pid}; {line}"), timeout_s=timeout_s)


def with_own_output(command: str) -> str:
    """Wraps a user's command, so that a process which it leaves behind cannot write into the result of another."""
    redirected = f'({command}) > "$output/1" 2> "$output/2"; code=$?'
    return (
        f'output=$(mktemp -d) || exit; {redirected}; cat "$output/1"; cat "$output/2" >&2; rm -r "$output"; exit $code'
    )


async def run_checked(node: Node, action: str, command: str, data: bytes = b"") -> str:
    """Runs a command and returns its stdout. On failure, raises ControlError("Could not {action} ...")."""
    result = await node.control.run(command, input=data, timeout_s=START_TIMEOUT_S)
    if result.exit_code != 0:
        raise ControlError(f"Could not {action} on {node.name}: {error_summary(result)}")
    return result.stdout


def error_summary(result: CommandResult) -> str:
    return " / ".join(result.stderr.strip().split("\n")) or f"exit code {result.exit_code}, no output."
