"""Finds the processes that serve clients, by the TCP sockets that they hold."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from raftstorm.harness.on_nodes.clock.offset_files import PAGE, Control
from raftstorm.harness.on_nodes.clock.ptrace import read_mappings
from raftstorm.harness.on_nodes.server_processes import Process, process_table, with_descendants

_LISTENING = "0A"


class TcpSocket(NamedTuple):
    port: int
    """The local port."""
    listens: bool


def held_sockets(pid: int) -> set[str]:
    """Returns the inodes of a process's TCP sockets."""
    inodes = set()
    with suppress(OSError):  # the process has exited, or belongs to another user
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            path = f"/proc/{pid}/fd/{descriptor}"
            with suppress(OSError):  # it has been closed meanwhile
                file = os.readlink(path)
                if file.startswith("socket:") and b"TCP" in os.getxattr(path, "system.sockprotoname"):
                    inodes.add(file.removeprefix("socket:[").removesuffix("]"))
    return inodes


def socket_table() -> dict[str, TcpSocket]:
    """Returns the node's TCP sockets by inode. That takes the kernel milliseconds."""
    sockets = {}
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), open(f"/proc/net/{table}") as file:
            for row in map(str.split, file.readlines()[1:]):
                sockets[row[9]] = TcpSocket(int(row[1].rpartition(":")[2], 16), row[3] == _LISTENING)
    return sockets


def unskewed_servers(directory: str) -> Iterator[Process]:
    """Yields the processes with the true clock that hold the client port, or listen behind one that does."""
    port, sockets, processes = Control(directory).client_port, socket_table(), process_table()
    on_client_port = {inode for inode, each in sockets.items() if each.port == port}
    listening = {inode for inode, each in sockets.items() if each.listens}
    held = {pid: held_sockets(pid) for pid in processes}
    holders = [pid for pid in processes if held[pid] & on_client_port]
    for pid in with_descendants(holders, processes):
        if held[pid] & (on_client_port | listening) and _has_true_clock(pid, directory):
            yield processes[pid]


def _has_true_clock(pid: int, directory: str) -> bool:
    try:
        paths = [path for _, path in read_mappings(pid)]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return bool(paths) and f"{directory}/{PAGE}" not in paths  # a process that is exiting has no mappings
