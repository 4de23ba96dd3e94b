"""Lists the TCP and UDP sockets of a run's processes. On SSH hosts it runs as a script and prints them as JSON."""

from __future__ import annotations

import json
import os
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

from raftstorm.harness.on_nodes.server_processes import run_processes

ESTABLISHED, TIME_WAIT, UNCONNECTED, LISTEN = 1, 6, 7, 10


class Socket(NamedTuple):
    """One row of /proc/net. `node` is None for a closed connection, whose owner the kernel no longer knows."""

    node: str | None
    protocol: str
    state: int
    host: str
    port: int
    remote_host: str
    remote_port: int


def list_sockets(run_directory: str, default_node: str = "") -> list[Socket]:
    """Returns the sockets of the run's nodes, and all recently closed connections to ports on which they listen."""
    owners = dict(_socket_owners(run_directory, default_node))
    rows = list(_rows())
    listening = {row[1][-4:] for _, row in rows if row[9] in owners and int(row[3], 16) == LISTEN}
    return [
        Socket(owners.get(row[9]), protocol, int(row[3], 16), *_address(row[1]), *_address(row[2]))
        for protocol, row in rows
        if row[9] in owners or (int(row[3], 16) == TIME_WAIT and listening & {row[1][-4:], row[2][-4:]})
    ]


def _socket_owners(run_directory: str, default_node: str) -> Iterator[tuple[str, str]]:
    """Yields the inode and the node of each open socket."""
    for process, name in run_processes(run_directory).items():
        if node := name or default_node:
            with suppress(OSError):
                for descriptor in os.listdir(f"/proc/{process.pid}/fd"):
                    with suppress(OSError):
                        target = os.readlink(f"/proc/{process.pid}/fd/{descriptor}")
                        if target.startswith("socket:["):
                            yield target[8:-1], node


def _rows() -> Iterator[tuple[str, list[str]]]:
    for table in ("tcp", "tcp6", "udp", "udp6"):
        with suppress(FileNotFoundError), open(f"/proc/net/{table}") as file:
            yield from ((table[:3], line.split()) for line in file.readlines()[1:])


def _address(text: str) -> tuple[str, int]:
    """Decodes an address, which the kernel prints as 32-bit words in host byte order."""
    host, port = text.split(":")
    address = ip_address(b"".join(struct.pack("=I", int(host[at : at + 8], 16)) for at in range(0, len(host), 8)))
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None  # the JVM uses these for IPv4
    return str(mapped or address), int(port, 16)


if __name__ == "__main__":
    print(json.dumps(list_sockets(*sys.argv[1:])))
