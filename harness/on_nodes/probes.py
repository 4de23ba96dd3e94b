"""Connects from this node to its peers, all at once, to find out which of them it reaches and how quickly."""

from __future__ import annotations

import errno
import os
import select
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress

SILENT = "silent"
"""The outcome of a probe without a response, and the only one that a cut allows."""
_OUTCOMES = {0: "open", errno.ECONNREFUSED: "refused", errno.ETIMEDOUT: SILENT}
_BIND_ATTEMPTS = 50


def probe(targets: Mapping[str, tuple[str, int]], timeout_s: float, first_port: int, ports: int) -> dict[str, str]:
    """Returns "open", "refused", SILENT or an errno name for each target. The probes come from these local ports."""
    outcomes = dict.fromkeys(targets, SILENT)
    with ExitStack() as sockets:
        pending = {}
        for name, (address, port) in targets.items():
            host, _, interface = address.partition("%")
            scope = (0, socket.if_nametoindex(interface)) if interface else ()
            connection = sockets.enter_context(socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET))
            connection.setblocking(False)
            _bind_within(connection, first_port, ports)
            error = connection.connect_ex((host, port, *scope))
            if error in (0, errno.EINPROGRESS):
                pending[name] = connection
            else:
                outcomes[name] = _outcome(error)
        for name in _ready(pending, select.POLLOUT, timeout_s):
            outcomes[name] = _outcome(pending[name].getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
    return outcomes


def _outcome(error: int) -> str:
    return _OUTCOMES.get(error) or errno.errorcode[error]


def _bind_within(connection: socket.socket, first_port: int, ports: int) -> None:
    for _ in range(_BIND_ATTEMPTS):
        with suppress(OSError):
            connection.bind(("", first_port + int.from_bytes(os.urandom(2)) % ports))
            return


def _ready(connections: Mapping[str, socket.socket], event: int, timeout_s: float) -> Iterator[str]:
    """Yields each name as its socket becomes ready, until the time is up."""
    deadline = time.monotonic() + timeout_s
    names = {connection.fileno(): name for name, connection in connections.items()}
    poll = select.poll()
    for descriptor in names:
        poll.register(descriptor, event)
    while names:
        left_s = deadline - time.monotonic()
        ready = poll.poll(max(0, left_s) * 1000)  # even past the deadline, in case this thread was descheduled
        if left_s <= 0 and not ready:
            return
        for descriptor, _ in ready:
            poll.unregister(descriptor)
            yield names.pop(descriptor)


def probe_relay(source: str, targets: Mapping[str, tuple[str, int]], timeout_s: float) -> dict[str, str]:
    """Like `probe`, between local nodes.

    The relay recognises a probe by its `source` address, and replies with the outcome of its own connection."""
    outcomes = dict.fromkeys(targets, SILENT)
    with ExitStack() as sockets:
        pending = {name: sockets.enter_context(socket.socket()) for name in targets}
        for name, connection in pending.items():
            connection.setblocking(False)
            connection.bind((source, 0))
            connection.connect_ex(tuple(targets[name]))
        for name in _ready(pending, select.POLLIN, timeout_s):
            try:
                outcomes[name] = pending[name].recv(16).decode() or "ended"
            except OSError as error:
                outcomes[name] = errno.errorcode[error.errno or errno.EIO]
    return outcomes


def measure_relay(source: str, targets: Mapping[str, tuple[str, int, int]], timeout_s: float) -> dict[str, float]:
    """Sends each host and port a number of bytes. Returns the round-trip time of those that respond in time."""
    began = time.monotonic()
    round_trips_s = {}
    with ExitStack() as sockets:
        pending = {}
        sent = {}
        for name, (host, port, size_bytes) in targets.items():
            pending[name] = sockets.enter_context(socket.create_connection((host, port), source_address=(source, 0)))
            pending[name].send(bytes(size_bytes))
            pending[name].shutdown(socket.SHUT_WR)
            sent[name] = time.monotonic()
        for name in _ready(pending, select.POLLIN, began + timeout_s - time.monotonic()):
            with suppress(OSError):
                if pending[name].recv(16):
                    round_trips_s[name] = time.monotonic() - sent[name]
    return round_trips_s


def touch_ports(host: str, ports: list[int], timeout_s: float) -> None:
    """Connects to each port, so that an idle server has something to do."""
    for port in ports:
        with suppress(OSError):
            socket.create_connection((host, port), timeout_s).close()
