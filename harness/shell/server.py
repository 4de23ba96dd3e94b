"""Starts, finds and kills a node's server process through the node-start and node-pid scripts."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.errors import ControlError, ServerEnded
from raftstorm.harness.on_nodes.server_processes import ADOPTED
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.plugins.system import HasStartHooks, System
from raftstorm.harness.shell.assertion_files import output_environment, rotate_command
from raftstorm.harness.shell.process_state import list_command, processes_command

START_TIMEOUT_S: Final = 60.0
LOG: Final = "node.log"
PID_FILE: Final = "server.pid"
"""The file in the state directory that holds the server's pid and start time."""
EXITS_FILE: Final = "server.exits"
"""The file in the state directory to which node-start appends each exit of the server."""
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
    start = [f"{layout.tools}/node-start", layout.state, log_path(node), str(layout.client_port), *variables, *command]
    line = f'cd {shlex.quote(layout.code)} && PATH="$PWD/{PROGRAMS}:$PATH" sh {shlex.join(start)}'
    python = f"export RAFTSTORM_PYTHON={shlex.quote(layout.python)}"
    started = await node.control.run(f"{python}; {rotate_command(layout)}; {line}", timeout_s=START_TIMEOUT_S)
    if started.exit_code != 0 or not started.stdout.strip().isdecimal():
        raise ServerEnded(node.name, started.stderr)
    return int(started.stdout)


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
    output = await run_checked(node, "find the server process", _pid_command(node))
    return int(output) if output.strip() else None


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
        adopt = f"[ -e {state_file(node, PID_FILE)} ] || {processes_command(node, 'adopt', pid)}"
        await run_checked(node, "use the server", adopt)
    return pid


def state_file(node: Node, name: str) -> str:
    """Returns the quoted path of a file in the node's state directory."""
    return shlex.quote(f"{node.layout.state}/{name}")


def service_command(node: Node, *arguments: str) -> str:
    """Returns a command that calls a method of on_nodes/service.py."""
    return shlex.join([node.layout.python, "-SI", f"{node.layout.state}/service.py", node.layout.state, *arguments])


async def _succeeds(node: Node, command: str) -> bool:
    return bool(await run_checked(node, "inspect the server", f"if {command}; then echo yes; fi"))


async def is_adopted(node: Node) -> bool:
    return node.server is None and await _succeeds(node, f"[ -e {state_file(node, ADOPTED)} ]")


async def is_child_of_manager(node: Node, pid: int) -> bool:
    """Returns True if a process is no descendant of node-parent, so that whatever started it survives a kill."""
    return not await _succeeds(node, f"{list_command(node, only_descendants=True)} | grep -qx {pid}")


async def why_clock_is_fixed(node: Node) -> str | None:
    """Returns why the clock launcher has no effect on a running server, if it has none."""
    if node.server is not None or node.layout.clock_skew != "vdso":
        return None
    if await is_adopted(node):
        return "only a server that start_server() starts gets a clock of its own"
    links = f"{list_command(node, only_descendants=True)} | LC_ALL=C xargs -I@ readlink -v /proc/@/exe 2>&1"
    if await _succeeds(node, f"{links} | grep -q 'Permission denied'"):
        return f"the server changes its user, and {node.name} lacks CAP_SYS_PTRACE"
    return None


async def is_still_running(system: System, node: Node, pid: int) -> bool:
    """Returns whether the server that was started as `pid` runs, be it as a daemon that this process has launched."""
    current = await node_pid(system, node)
    if current in (None, pid) or node.server is not None:
        return current == pid
    return await _succeeds(node, f"grep -qsx {pid} {state_file(node, 'server.mains')}")


async def run_after_start(system: System, node: Node, pid: int) -> None:
    """Runs the system's `after_start` hook, if it applies to this node. Raises PluginError."""
    if isinstance(system, HasStartHooks) and node.layout.supporting_ports is None:
        await system.after_start(node, pid)


async def node_pid(system: System, node: Node) -> int | None:
    """Returns the pid of a node's server, whoever started it, or None if it is down."""
    return await (server_pid(node) if node.server else system.pid(node))


async def read_exits(node: Node, now: Callable[[], int], *, skip: int = 0) -> list[ServerExit]:
    """Returns the exits of a node's server after the first `skip`, timed by the clock `now`. Raises CannotRun.

    In EXITS_FILE, each exit is a line "exit CODE START END", followed by the end of the log, indented by a space.
    START and END are in seconds of the node's uptime. Their age now gives their time on the harness's clock."""
    if node.server is not None:
        return (await node.server.exits(now))[skip:]
    file = shlex.quote(f"{node.layout.state}/{EXITS_FILE}")
    first = f"first=$(grep -asn '^exit ' {file} | tail -n +{skip + 1})"
    new = f'{first}; [ -z "$first" ] || tail -n "+${{first%%:*}}" {file}'
    sent = now()
    output = await run_checked(node, "read the server's exits", f"{new} 2>/dev/null; cat /proc/uptime")
    received = now()  # the node read its uptime between `sent` and `received`
    records, _, uptime = output.rstrip().rpartition("\n")
    uptime_s = float(uptime.split()[0])
    exits = []
    for record in f"\n{records}".split("\nexit ")[1:]:
        header, *log = record.split("\n")
        code, *times = header.split()
        since_start, since_end = (round((uptime_s - float(time)) * 1e9) for time in times)
        exited = ServerExit(
            node=node.name,
            code=int(code) if code.isdecimal() else None,
            started=received - since_start + _UPTIME_STEP_NS,
            earliest=sent - since_end - _UPTIME_STEP_NS,
            time=received - since_end + _UPTIME_STEP_NS,
            log=[line[1:] for line in log if line],
        )
        exits.append(exited)
    return exits


async def kill_server(node: Node) -> None:
    """Kills the server if it is running, and waits until it is gone. Raises ControlError."""
    kill = 'kill -KILL "$pid" 2>/dev/null; sleep 0.05'
    is_running = f'pid=$( {_pid_command(node)} ) && [ -n "$pid" ]'
    await run_checked(node, "kill the server", f"while {is_running}; do {kill}; done")


async def remove_data(node: Node) -> dict[str, Any]:
    """Empties the node's data directory. Returns the number of files that it had, and any that remain."""
    data = shlex.quote(node.layout.data)
    output = await run_checked(
        node,
        "remove the data",
        f"find {data} -type f | wc -l && find {data} -mindepth 1 -delete && sync {data} && find {data} -mindepth 1",
    )
    files, *left = output.split()
    return {"files": int(files), "left": left}


def _pid_command(node: Node) -> str:
    """This is the most frequent command, so it reads the script in a subshell instead of starting a program."""
    script = shlex.quote(f"{node.layout.tools}/node-pid")
    return f"(set -- {shlex.quote(node.layout.state)}; . {script})"


def log_path(node: Node) -> str:
    """Returns the path of the server's log on the node."""
    return f"{node.layout.logs}/{LOG}"


async def log_tail(node: Node) -> str:
    """Returns the last lines of the server's log. Raises ControlError."""
    if node.server is not None:
        return await node.server.log_tail()
    return await run_checked(node, "read the server's log", f"tail -n 5 {shlex.quote(log_path(node))}")


async def run_beside_server(node: Node, command: str | Sequence[str], *, timeout_s: float) -> CommandResult:
    """Runs a shell command or an argument list in the server's own container, or else in the node's code directory.

    PID is the server's pid. Raises CannotRun if it times out or the container is not running."""
    argv = ["sh", "-c", command] if isinstance(command, str) else [str(word) for word in command]
    if node.server is not None:
        return await node.server.execute(argv, timeout_s=timeout_s)
    line = f'cd {shlex.quote(node.layout.code)} && PATH="$PWD/{PROGRAMS}:$PATH" {shlex.join(argv)}'
    return await node.control.run(
        with_own_output(f'export PID="$( {_pid_command(node)} )"; {line}'), timeout_s=timeout_s
    )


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
