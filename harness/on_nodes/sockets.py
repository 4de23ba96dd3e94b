"""Reads the sockets of a node's network namespace from /proc."""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

from raftstorm.harness.on_nodes.server_processes import run_processes

ESTABLISHED, SYN_SENT, TIME_WAIT, UNCONNECTED, LISTEN = 1, 2, 6, 7, 10
SLOW_RETRANSMISSIONS = 5
"""Each doubles the pause before the next, which is then over 6 s. It grows up to two minutes."""
SEGMENT_BYTES = 1400
_OPENED_FILE = "connections-before-start"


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


def tcp_sockets() -> list[Socket]:
    """Returns those of all processes, without their nodes."""
    return [_tcp_socket(row) for _, row in _rows(("tcp", "tcp6"))]


def _tcp_socket(row: list[str]) -> Socket:
    return Socket(None, "tcp", int(row[3], 16), *_address(row[1]), *_address(row[2]))


def backed_off_peers() -> list[str]:
    """Returns the peers of the sockets whose retransmissions have slowed down.

    A closed socket counts if it still has the rest of a long message, for which its peer may be waiting."""
    peers = set()
    for _, row in _rows(("tcp", "tcp6")):
        if int(row[6], 16) >= SLOW_RETRANSMISSIONS:
            slow = _tcp_socket(row)
            unacknowledged_bytes = int(row[4].partition(":")[0], 16)
            if slow.state in (ESTABLISHED, SYN_SENT) or unacknowledged_bytes > SEGMENT_BYTES:
                peers.add(slow.remote_host)
    return sorted(peers)


def is_listening(ports: Collection[int]) -> bool:
    """The listeners come first in each table, and the rest of it takes the kernel much longer."""
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), open(f"/proc/net/{table}") as file:
            file.readline()
            for row in map(str.split, file):
                if int(row[3], 16) != LISTEN:
                    break
                if int(row[1][-4:], 16) in ports:
                    return True
    return False


def has_socket(pid: int) -> bool:
    with suppress(OSError):  # the process has ended, or has just closed a descriptor
        descriptors = os.listdir(f"/proc/{pid}/fd")
        return any(os.readlink(f"/proc/{pid}/fd/{each}").startswith("socket:") for each in descriptors)
    return False


def neighbours() -> list[str]:
    """Returns the IPv4 addresses with which the node has exchanged any packet."""
    with open("/proc/net/arp") as file:
        return [line.split()[0] for line in file.readlines()[1:]]


def protocol_counters(protocol: str) -> dict[str, int]:
    """Returns the kernel's counters for "Tcp" or "Icmp"."""
    with open("/proc/net/snmp") as file:
        names, numbers = (line.split()[1:] for line in file if line.startswith(f"{protocol}:"))
    return dict(zip(names, map(int, numbers), strict=True))


def _opened_connections() -> int:
    """Unlike a list of sockets, this does not miss brief connections."""
    counters = protocol_counters("Tcp")
    return counters["ActiveOpens"] - counters["AttemptFails"]


def mark_start(state: str) -> None:
    """This must precede each start of a server, for `has_yet_to_connect`."""
    with open(f"{state}/{_OPENED_FILE}", "w") as file:
        print(_opened_connections(), file=file)


def has_yet_to_connect(state: str, limit_s: float) -> bool:
    """Returns True if the server has started within this time, and has opened no connection since."""
    with suppress(FileNotFoundError, ValueError), open(f"{state}/{_OPENED_FILE}") as file:
        is_recent = time.time() - os.fstat(file.fileno()).st_mtime < limit_s
        return is_recent and _opened_connections() <= int(file.read())
    return False


def _rows(tables: Collection[str] = ("tcp", "tcp6", "udp", "udp6")) -> Iterator[tuple[str, list[str]]]:
    for table in tables:
        with suppress(FileNotFoundError), open(f"/proc/net/{table}") as file:
            yield from ((table[:3], line.split()) for line in file.readlines()[1:])


def _address(text: str) -> tuple[str, int]:
    """Decodes an address, which the kernel prints as 32-bit words in host byte order."""
    host, port = text.split(":")
    address = ip_address(b"".join(struct.pack("=I", int(host[at : at + 8], 16)) for at in range(0, len(host), 8)))
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None  # the JVM uses these for IPv4
    return str(mapped or address), int(port, 16)
