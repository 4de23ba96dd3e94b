"""Starts and steers the packet daemon. That is a process of its own, so that packets never wait for the agent."""

from __future__ import annotations

import json
import os
import socket
import threading
from collections.abc import Sequence
from typing import Any, NamedTuple, NoReturn

from raftstorm.harness.on_nodes.child_process import detach
from raftstorm.harness.on_nodes.iptables import Chain, remove_chains, set_chains
from raftstorm.harness.on_nodes.packets.daemon import REQUEST_TIMEOUT_S, Daemon, ImpairmentsByPeer, read_line
from raftstorm.harness.on_nodes.server_processes import read
from raftstorm.harness.on_nodes.sockets import protocol_counters

NAME = "raftstorm-queue"


class Counters(NamedTuple):
    packets: dict[str, dict[str, int]]
    """What the daemon has done, by address."""
    kernel: dict[str, int]


class _Child(NamedTuple):
    connection: socket.socket
    reaper: threading.Thread


_daemons: dict[int, _Child] = {}
"""By the number of their queue."""
_lock = threading.Lock()


def begin(number: int, impairments: ImpairmentsByPeer, chains: Sequence[Chain]) -> Counters:
    """Applies the impairments of all faults, and then adds the chains that lead one fault's packets to the queue."""
    counters = _impair(number, impairments)
    set_chains(chains)
    return counters


def end(number: int, impairments: ImpairmentsByPeer, chains: Sequence[Chain]) -> tuple[Counters, list[str]]:
    """Removes a fault's chains, and applies the impairments that remain. It also returns the chains that are left."""
    left = remove_chains(chains)
    return _impair(number, impairments), left


def is_bound(number: int) -> bool:
    """Returns True if the kernel lists a listener on this queue. The file appears only once a queue exists."""
    return any(line.split()[0] == str(number) for line in read("/proc/net/netfilter/nfnetlink_queue").splitlines())


def kernel_counters() -> dict[str, int]:
    tcp = protocol_counters("Tcp")
    return {
        "tcp_retransmitted": tcp["RetransSegs"],
        "tcp_checksum_errors": tcp["InCsumErrors"],
        "icmp_checksum_errors": protocol_counters("Icmp")["InCsumErrors"],
    }


def _impair(number: int, impairments: ImpairmentsByPeer) -> Counters:
    with _lock:
        response = _request(number, impairments) if number in _daemons else None
        if response is None and impairments:  # there was no daemon, or it has died
            _daemons[number] = _start(number)
            response = _request(number, impairments)
            if not isinstance(response, dict):
                raise OSError(response or "the packet daemon exited")
    return Counters(response or {}, kernel_counters())


def _request(number: int, impairments: ImpairmentsByPeer) -> Any:
    """Returns the daemon's counters, the error that kept it from starting, or None if it has died."""
    child = _daemons[number]
    try:
        child.connection.sendall(json.dumps(impairments).encode() + b"\n")
        response = json.loads(read_line(child.connection))
    except OSError:
        response = None
    if not impairments or not isinstance(response, dict):
        del _daemons[number]
        child.connection.close()
        child.reaper.join(REQUEST_TIMEOUT_S)
    return response


def _start(number: int) -> _Child:
    ours, theirs = socket.socketpair()
    ours.settimeout(REQUEST_TIMEOUT_S)
    pid = os.fork()
    if pid == 0:
        _serve(theirs, number)
    theirs.close()
    reaper = threading.Thread(target=os.waitpid, args=(pid, 0), daemon=True)
    reaper.start()
    return _Child(ours, reaper)


def _serve(connection: socket.socket, number: int) -> NoReturn:
    try:
        detach(NAME, connection.fileno())
        Daemon(connection, number).serve()
    except Exception as error:
        read_line(connection)
        connection.sendall(json.dumps(str(error)).encode() + b"\n")
    finally:
        os._exit(0)
