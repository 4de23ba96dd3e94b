"""Signals processes on a node and reads their state from /proc."""

from __future__ import annotations

import shlex
from typing import Final

from raftstorm.harness.on_nodes import server_processes
from raftstorm.harness.on_nodes.archive import script
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import python_command, run

GONE: Final = "gone"
STOPPED: Final = "T"
UNTIL_GONE: Final = "''|Z|X"
UNTIL_RESUMED: Final = "[!T]"
"""Shell patterns for `signal`, which match a state letter."""
_DEAD: Final = ("Z", "X")
_SIGKILL: Final = 9
_CPU_TIMES: Final = slice(11, 15)
"""The fields utime, stime, cutime and cstime in /proc/PID/stat, after the name."""
_TICKS_PER_S: Final = 100
_POLLS: Final = 150
_POLL_S: Final = 0.02


def state_command(pid: int) -> str:
    """Returns a command that prints a process's state letter (R, S, T, ...), or nothing if it is gone."""
    # A paused entrypoint script is in state t rather than T, because the clock launcher traces it. So sed first turns
    # every t into T, which also turns "State" into "STaTe".
    return f"sed -n 'y/t/T/; s/^STaTe:[[:space:]]*\\(.\\).*/\\1/p' /proc/{pid}/status 2>/dev/null"


async def process_state(node: Node, pid: int) -> str:
    """Returns a process's state letter, or GONE if it has exited or is a zombie."""
    return state_letter(await run(node, f"{state_command(pid)}; true"))


async def cpu_wait_s(node: Node, pid: int) -> float:
    """Returns how long a process has waited for a CPU in total, or 0 if the kernel does not track that."""
    fields = (await run(node, f"cat /proc/{pid}/schedstat 2>/dev/null; true")).split()
    return int(fields[1]) / 1e9 if len(fields) == 3 else 0.0


async def is_ignored_by_pid_1(node: Node, pid: int, name: str) -> bool:
    """Returns True if the signal `name` would have no effect on this process, were it PID 1 of a container.

    The kernel drops a signal to PID 1, other than SIGKILL, unless the process catches, blocks or awaits that signal.
    A process in sigtimedwait(2), such as tini, does not show which signals it awaits, so it is assumed to await all."""
    number = name if name.isdecimal() else f"$(bash -c 'kill -l \"$0\"' {shlex.quote(name)})"
    masks = f"awk '/^Sig(Cgt|Blk)/ {{print $2}}' /proc/{pid}/status"
    fields = (await run(node, f"echo {number} $({masks}) $(cat /proc/{pid}/wchan)")).split()
    if len(fields) != 4:  # the process has just exited
        return False
    signal_number, blocked, caught, waits_in = int(fields[0]), int(fields[1], 16), int(fields[2], 16), fields[3]
    is_handled = (blocked | caught) & (1 << (signal_number - 1))
    return signal_number != _SIGKILL and not is_handled and "sigtimedwait" not in waits_in


def processes_command(node: Node, action: str, pid: int = 0) -> str:
    """Returns a command that acts on all processes of a server that is not in a container of its own."""
    return python_command(node, script(server_processes), action, node.layout.state, str(pid))


def list_command(node: Node, *, only_descendants: bool = False) -> str:
    """Returns a command that prints the pids of a server's processes, or only of those below node-parent."""
    action = "descendants" if only_descendants else "list"
    return processes_command(node, action, 0) if node.server is None else node.server.list_pids


async def server_pids(node: Node) -> list[int]:
    """Returns the pids of a server's processes. Raises ControlError."""
    return [int(pid) for pid in (await run(node, f"{list_command(node)}; true")).split()]


async def server_cpu_s(node: Node) -> float:
    """Returns the CPU time of a server's processes and their past children. Raises FaultError or ControlError."""
    stats = f'for pid in $({list_command(node)}); do read -r stat < /proc/$pid/stat && echo "${{stat##*) }}"; done'
    rows = (await run(node, f"{stats} 2>/dev/null; true")).splitlines()
    return sum(int(ticks) for row in rows for ticks in row.split()[_CPU_TIMES]) / _TICKS_PER_S


async def signal(node: Node, pid: int, name: str, until: str) -> str:
    """Sends KILL, STOP or CONT to all processes of a server, waits up to 3 s for the effect, and returns their state.

    In a container, the effect is that the main process's state matches the shell pattern `until`."""
    if node.server is None:
        return state_letter(await run(node, processes_command(node, name, pid)))
    # The second pass catches a child forked during the first.
    send = f"for _ in 1 2; do kill -{name} $({node.server.list_pids}) 2>/dev/null; done"
    read_state = f"s=$({state_command(pid)})"
    stop_if_reached = f'case "$s" in {until}) break;; esac'
    stop_if_late = f"[ $n -lt {_POLLS} ] || break"
    wait = f"n=0; while true; do {read_state}; {stop_if_reached}; {stop_if_late}; n=$((n+1)); sleep {_POLL_S}; done"
    return state_letter(await run(node, f'{send}; {wait}; echo "$s"'))


def state_letter(output: str) -> str:
    """Parses the output of `state_command` into a state letter or GONE."""
    letter = output.strip()
    return GONE if not letter or letter in _DEAD else letter
