"""Starts a server under node-parent (node_image/bin), and reads what that records about it in the state directory."""

from __future__ import annotations

import fcntl
import os
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from raftstorm.harness.on_nodes.server_processes import Process, environment, read
from raftstorm.harness.on_nodes.sockets import has_socket, is_listening

PID_FILE = "server.pid"
EXITS_FILE = "server.exits"
LISTEN_TIMEOUT_S = 10.0
"""A long log takes its time to recover, so a server that does not listen by then counts as started all the same."""
SERVICE_TIMEOUT_S = 45.0
"""A service has started once its own process has succeeded the start command, which may wait for its recovery."""
POLL_INTERVAL_S = 0.005
SLOW_POLL_INTERVAL_S = 0.05
"""Reading the kernel's table of sockets takes milliseconds, which a server that is starting needs itself."""
PARENT_TIMEOUT_S = 2.0


class Exit(NamedTuple):
    code: int | None
    started_s: float
    ended_s: float
    """Both are in seconds of the node's uptime."""
    log: list[str]


def main_pid(state: str) -> int | None:
    """Returns the pid of the running or stopped server, or None."""
    deadline = time.monotonic() + PARENT_TIMEOUT_S
    while (pid := living(f"{state}/{PID_FILE}")) is None:
        # A node-parent without a main process is about to name the next one, or to record the exit.
        if living(f"{state}/server.parent") is None or time.monotonic() > deadline:
            return None
        time.sleep(POLL_INTERVAL_S)
    return pid


def living(pid_file: str) -> int | None:
    """The file has a pid and its start time, which reveals a pid that has been reused."""
    fields = read(pid_file).split()
    if len(fields) < 2:
        return None
    process = Process(int(fields[0]))
    return process.pid if process.is_alive and process.start == int(fields[1]) else None


def start(
    parent: Sequence[str], state: str, log: str, port: int, directory: str, programs: str | None, command: Sequence[str]
) -> int | None:
    """Returns the server's pid once it listens on the port, or None if it has ended. One that runs is left alone.

    `parent` is the command of node-parent. The directory `programs` comes first on the server's PATH."""
    with _locked(state):
        if (pid := main_pid(state)) is not None:
            return pid
        _wait_for_old_threads(state)
        _prepare_state(state)
        variables = {name: value for name, value in environment(os.getpid()).items() if name}  # without Python's own
        variables["PWD"] = directory
        if programs is not None:
            variables["PATH"] = f"{programs}:{variables.get('PATH', os.defpath)}"
        launcher = _launch([*parent, state, log, f"{port:04X}", *command], log, directory, variables)
        if os.path.exists(f"{state}/service-pid"):
            return _wait_for_service(state, launcher)
        return _wait_until_listening(state, port)


@contextmanager
def _locked(state: str) -> Iterator[None]:
    """A service's stop command takes the same lock."""
    descriptor = os.open(state, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        fcntl.flock(descriptor, fcntl.LOCK_UN)  # a fork of the agent may have a copy of the descriptor
        os.close(descriptor)


def _wait_for_old_threads(state: str) -> None:
    """A process that was killed while a thread waited for the disk is a zombie, whose sockets are still open."""
    pid = int((read(f"{state}/{PID_FILE}").split() or ["0"])[0])
    deadline = time.monotonic() + LISTEN_TIMEOUT_S
    with suppress(OSError):  # it is gone
        while Process(pid).state == "Z" and len(os.listdir(f"/proc/{pid}/task")) > 1 and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)


def _prepare_state(state: str) -> None:
    offset_file = Path(state, "faketime")
    if not offset_file.exists():  # a clock fault that is in force stays in force
        offset_file.write_text("+0\n")
    for name in ("server.ready", "service.failed"):
        Path(state, name).unlink(missing_ok=True)


def _launch(command: Sequence[str], log: str, directory: str, variables: dict[str, str]) -> int:
    """Returns the pid of node-parent's child, or 0 if it has none."""
    with open(log, "ab") as errors:
        parent = subprocess.Popen(
            command, cwd=directory, env=variables, stdout=subprocess.PIPE, stderr=errors, start_new_session=True
        )
    threading.Thread(target=parent.wait, daemon=True).start()
    assert parent.stdout is not None
    with parent.stdout:
        return int(parent.stdout.readline() or 0)


def _wait_for_service(state: str, launcher: int) -> int | None:
    deadline = time.monotonic() + SERVICE_TIMEOUT_S
    while (pid := main_pid(state)) == launcher and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
    return pid


def _wait_until_listening(state: str, port: int) -> int | None:
    began = time.monotonic()
    while (pid := main_pid(state)) is not None:
        waited_s = time.monotonic() - began
        # The server may also be a child of what was started, whose sockets `has_socket` does not see.
        may_listen = has_socket(pid) or waited_s > 1
        if may_listen and is_listening([port]):
            Path(state, "server.ready").touch()
            break
        if waited_s > LISTEN_TIMEOUT_S:
            break
        time.sleep(SLOW_POLL_INTERVAL_S if waited_s > 0.5 else POLL_INTERVAL_S)
    return pid


def wait_for_exit(pid: int, within_s: float) -> bool:
    """Returns True as soon as a process has exited, and False if it has not within this time."""
    deadline = time.monotonic() + within_s
    while Process(pid).is_alive:
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_INTERVAL_S)
    return True


def read_exits(state: str, skip: int) -> tuple[list[Exit], float]:
    """Returns the exits after the first `skip`, and the node's uptime.

    In EXITS_FILE, each is a line "exit CODE STARTED ENDED", followed by the end of the log, indented by a space."""
    exits = []
    with suppress(FileNotFoundError), open(f"{state}/{EXITS_FILE}", errors="replace", newline="") as file:
        for record in f"\n{file.read()}".split("\nexit ")[1 + skip :]:
            header, *log = record.split("\n")
            code, started_s, ended_s = header.split()
            lines = [line[1:] for line in log if line]
            exits.append(Exit(int(code) if code.isdecimal() else None, float(started_s), float(ended_s), lines))
    return exits, float(read("/proc/uptime").split()[0])
