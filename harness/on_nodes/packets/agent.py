"""The daemon that holds packets from impaired peers and releases them when they are due.

Each request on its Unix socket is a JSON line with the complete set of impairments, and the response has the packet
counters. An empty set makes it release all packets and exit.
"""

from __future__ import annotations

import json
import os
import select
import socket
from collections.abc import Mapping
from contextlib import suppress
from heapq import heapify, heappop, heappush
from random import Random
from time import monotonic_ns
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.harness.on_nodes.impairment import Impairment
from raftstorm.harness.on_nodes.packets.link_model import Channel, Copy, flipped
from raftstorm.harness.on_nodes.packets.nfqueue import NUMBER, Packet, Queue

ASK_TIMEOUT_S: Final = 3.0
_MAX_REQUEST_BYTES: Final = 1 << 16

Ways = Mapping[str, Mapping[str, Any]]
"""The impairment fields for each peer address."""


class Verdicts(Protocol):
    """Accepts or drops packets in the kernel's queue."""

    def accept(self, number: int, data: bytes | None = None) -> None: ...
    def drop(self, number: int) -> None: ...


class Inject(Protocol):
    """Sends a packet to this node as it is."""

    def __call__(self, data: bytes) -> None: ...


class Arrival(NamedTuple):
    """A pending delivery. `number` is None for a duplicate, which the kernel does not hold."""

    due_ns: int
    order: int
    source: bytes
    number: int | None
    data: bytes | None
    """The replacement content, or None to deliver the packet unchanged."""


class Holder:
    """Schedules held packets. Callers pass in the current time."""

    def __init__(self, queue: Verdicts, inject: Inject) -> None:
        self._queue = queue
        self._inject = inject
        self._rng = Random()
        self._channels: dict[bytes, Channel] = {}
        """The link models, by packed source address."""
        self._due: list[Arrival] = []
        self._clogged: list[Arrival] = []
        self._order = 0

    @property
    def next_ns(self) -> int | None:
        return self._due[0].due_ns if self._due else None

    @property
    def hinders(self) -> bool:
        """True if any peer is impaired."""
        return bool(self._channels)

    def hinder(self, impairments: Ways, now_ns: int) -> dict[str, dict[str, int]]:
        """Replace the impairments, release packets that are no longer affected, and return each peer's counters."""
        by_source = {socket.inet_aton(source): Impairment(**fields) for source, fields in impairments.items()}
        for source, impairment in by_source.items():
            self._channels.setdefault(source, Channel(self._rng)).impairment = impairment
        counts = {socket.inet_ntoa(source): channel.counts.as_dict() for source, channel in self._channels.items()}
        self._channels = {source: self._channels[source] for source in by_source}
        self._release_unimpaired(now_ns)
        return counts

    def take(self, packet: Packet, now_ns: int) -> None:
        if self._due:
            self.release(now_ns)
        source = packet.data[12:16]
        channel = self._channels.get(source)
        copies = [Copy(now_ns, False)] if channel is None else channel.fate(len(packet.data), now_ns)
        if copies == [(now_ns, False)]:  # as most are: nothing has to be remembered
            self._queue.accept(packet.number)
            return
        if not copies:
            self._queue.drop(packet.number)
        for index, copy in enumerate(copies):
            self._hold(source, copy, packet, first=index == 0)
        self.release(now_ns)

    def release(self, now_ns: int) -> None:
        """Deliver all packets that are due."""
        while self._due and self._due[0].due_ns <= now_ns:
            arrival = heappop(self._due)
            if arrival.number is None:
                self._inject(arrival.data or b"")
            else:
                self._queue.accept(arrival.number, arrival.data)

    def _hold(self, source: bytes, copy: Copy, packet: Packet, *, first: bool) -> None:
        self._order += 1
        data = flipped(packet.data, self._rng) if copy.corrupt else None if first else packet.data
        arrival = Arrival(copy.due_ns or 0, self._order, source, packet.number if first else None, data)
        if copy.due_ns is None:
            self._clogged.append(arrival)
        else:
            heappush(self._due, arrival)

    def _release_unimpaired(self, now_ns: int) -> None:
        freed = [one for one in self._clogged if not self._is_clogged(one.source)]
        self._clogged = [one for one in self._clogged if self._is_clogged(one.source)]
        self._due = [one if one.source in self._channels else one._replace(due_ns=now_ns) for one in self._due]
        self._due += [one._replace(due_ns=now_ns) for one in freed]
        heapify(self._due)
        self.release(now_ns)

    def _is_clogged(self, source: bytes) -> bool:
        return source in self._channels and self._channels[source].impairment.clogged


class Loopback:
    """Copies come in through the loopback device, where the fault's rules leave packets alone."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        self._socket.setblocking(False)

    def __call__(self, data: bytes) -> None:
        with suppress(OSError):  # full buffers: one copy fewer
            self._socket.sendto(data, (socket.inet_ntoa(data[16:20]), 0))


class Agent:
    """Connects the scheduler to the kernel's queue and the control socket. Raises QueueTaken, OSError."""

    def __init__(self, path: str, number: int = NUMBER) -> None:
        self._path = path
        self._queue = Queue(number)
        self._scheduler = Holder(self._queue, Loopback())
        with suppress(FileNotFoundError):
            os.unlink(path)
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._listener.bind(path)
        self._listener.listen()

    def hinder(self, impairments: Ways) -> dict[str, dict[str, int]]:
        counts = self._scheduler.hinder(impairments, monotonic_ns())
        self._queue.tell()
        return counts

    def serve(self) -> None:
        """Process packets until no impairment is left."""
        queue, listener = self._queue.fileno(), self._listener.fileno()
        poll = select.poll()
        poll.register(queue, select.POLLIN)
        poll.register(listener, select.POLLIN)
        while self._scheduler.hinders:
            ready = dict(poll.poll(self._poll_timeout_ms()))
            now_ns = monotonic_ns()
            if queue in ready:
                for packet in self._queue.received():
                    self._scheduler.take(packet, now_ns)
            self._scheduler.release(now_ns)
            self._queue.tell()
            if listener in ready:
                self._handle_request()

    def _poll_timeout_ms(self) -> float | None:
        due_ns = self._scheduler.next_ns
        return None if due_ns is None else max(0.0, (due_ns - monotonic_ns()) / 1e6)

    def _handle_request(self) -> None:
        with suppress(OSError, ValueError), self._listener.accept()[0] as connection:
            connection.settimeout(ASK_TIMEOUT_S)
            counts = self.hinder(json.loads(_line(connection)))
            if not self._scheduler.hinders:
                os.unlink(self._path)  # the next request finds no agent, and starts one
            connection.sendall(json.dumps(counts).encode() + b"\n")


def ask(path: str, impairments: Ways) -> dict[str, dict[str, int]] | None:
    """Send impairments to the agent. Return its counters, or None if it is not running."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(ASK_TIMEOUT_S)
        try:
            connection.connect(path)
            connection.sendall(json.dumps(impairments).encode() + b"\n")
            counts: dict[str, dict[str, int]] = json.loads(_line(connection))
        except (OSError, ValueError):
            return None
        return counts


def _line(connection: socket.socket) -> bytes:
    """Read one line. Raises OSError if it is incomplete or too long."""
    received = b""
    while not received.endswith(b"\n"):
        more = connection.recv(_MAX_REQUEST_BYTES)
        if not more or len(received) > _MAX_REQUEST_BYTES:
            raise OSError("incomplete or oversized message")
        received += more
    return received
