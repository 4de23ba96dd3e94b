"""Talks to the faulty disk under a node's data directory (node_image/disk/control.py has its commands).

As a script, it takes the state and data directories, waits for the disk, and prints the result of a probe.
"""

from __future__ import annotations

import errno
import json
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import FileIO
from typing import Any

SOCKET = "disk.sock"
PROBE = "probe"
PROBE_FILE = ".raftstorm-probe"
MOUNT_TIMEOUT_S = 15.0
"""On a machine that is very busy, it takes seconds until five disks have started."""


def request(
    state: str, data: str, commands: Sequence[Mapping[str, Any] | str], timeout_s: float
) -> list[dict[str, Any]] | None:
    """Returns a response for each command or PROBE, or None if the disk does not respond.

    Raises OSError if it rejects a command."""
    responses = []
    for command in commands:
        response = probe(data) if command == PROBE else _ask(state, command, timeout_s)
        if response is None:
            return None
        if "error" in response:
            raise OSError(response["error"])
        responses.append(response)
    return responses


@contextmanager
def _connected(state: str, timeout_s: float) -> Iterator[socket.socket]:
    directory = os.open(state, os.O_PATH)
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(timeout_s)
            connection.connect(f"/proc/self/fd/{directory}/{SOCKET}")  # a socket's path has at most 107 bytes
            yield connection
    finally:
        os.close(directory)


def _ask(state: str, command: object, timeout_s: float) -> dict[str, Any] | None:
    try:
        with _connected(state, timeout_s) as connection, connection.makefile("rb") as responses:
            connection.sendall(json.dumps(command).encode() + b"\n")
            return dict(json.loads(responses.readline()))
    except (OSError, ValueError):
        return None


def wait_until_mounted(state: str) -> bool:
    deadline = time.monotonic() + MOUNT_TIMEOUT_S
    while not os.path.exists(f"{state}/{SOCKET}"):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.01)
    return _ask(state, {"do": "status"}, MOUNT_TIMEOUT_S) is not None


def heal_disk(state: str) -> bool:
    """Restores the power and ends all faults. Returns False if the disk does not respond."""
    return all(_ask(state, {"do": command}, MOUNT_TIMEOUT_S) is not None for command in ("power", "set"))


def kill(state: str) -> None:
    """Ends a disk that hangs. The kernel accepts a connection for it, and knows its pid."""
    with _connected(state, MOUNT_TIMEOUT_S) as connection:
        if pid := connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED):
            os.kill(pid, signal.SIGKILL)


def probe(data: str) -> dict[str, Any]:
    """Returns what a process meets that writes, syncs and reads there: "ok" or the error's name. It times the sync."""
    path = f"{data}/{PROBE_FILE}"
    write = _attempt(path, lambda file: file.write(b"probe"))
    began = time.monotonic()
    sync = _attempt(path, os.fsync)
    sync_s = round(time.monotonic() - began, 4)
    return {"write": write, "sync": sync, "read": _attempt(path, lambda file: file.read(16)), "sync_s": sync_s}


def _attempt(path: str, call: Callable[[FileIO], object]) -> str:
    try:
        with FileIO(path, "r+") as file:
            call(file)
    except OSError as error:
        return errno.errorcode[error.errno or errno.EIO]
    return "ok"


if __name__ == "__main__":
    print(probe(sys.argv[2]) if wait_until_mounted(sys.argv[1]) else sys.exit("there is no disk"))
