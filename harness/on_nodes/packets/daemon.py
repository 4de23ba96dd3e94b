"""The daemon that holds packets from impaired peers and releases them when they are due.

Each request on its connection is a JSON line with the complete set of impairments, and the response has the packet
counters. An empty set makes it release all packets. It exits when the agent closes the connection.
"""

from __future__ import annotations

import json
import select
import socket
from collections.abc import Mapping
from contextlib import suppress
from heapq import heapify, heappop, heappush
from ipaddress import ip_address
from random import Random
from time import monotonic_ns
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.link_model import (
    Delivery,
    LinkModel,
    flip_bit,
    is_ipv6,
    source_address,
    tcp_ports,
)
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER, Packet, Queue

REQUEST_TIMEOUT_S: Final = 10.0
_MAX_REQUEST_BYTES: Final = 1 << 16

ImpairmentsByPeer = Mapping[str, Mapping[str, Any]]
"""The impairment fields for each peer address."""


class Verdicts(Protocol):
    """Accepts or drops packets in the kernel's queue."""

    def accept(self, number: int, data: bytes | None = None) -> None: ...
    def drop(self, number: int) -> None: ...


class Inject(Protocol):
    """Delivers a raw packet to this node."""

    def __call__(self, data: bytes) -> None: ...


class Arrival(NamedTuple):
    """A pending packet delivery.

    `number` is the packet's id in the kernel's queue, or None for an injected duplicate."""

    due_ns: int
    order: int
    source: bytes
    number: int | None
    data: bytes | None
    """The replacement content, or None to deliver the packet unchanged."""


class PacketScheduler:
    """Schedules held packets. Callers pass in the current time."""

    def __init__(self, queue: Verdicts, inject: Inject) -> None:
        self._queue = queue
        self._inject = inject
        self._rng = Random()
        self._links: dict[bytes, LinkModel] = {}
        """The link models, by packed source address."""
        self._due: list[Arrival] = []
        self._clogged: list[Arrival] = []
        self._held: list[Packet] = []
        self._order = 0

    @property
    def next_ns(self) -> int | None:
        return self._due[0].due_ns if self._due else None

    def impair(self, impairments: ImpairmentsByPeer, now_ns: int) -> dict[str, dict[str, int]]:
        """Replaces the impairments, releases packets that are no longer affected, and returns each peer's counters."""
        by_source = {ip_address(source).packed: Impairment(**fields) for source, fields in impairments.items()}
        for source, impairment in by_source.items():
            link = self._links.setdefault(source, LinkModel(self._rng))
            link.impairment, link.selector = impairment, link.selector.following(impairment)
        counts = {str(ip_address(source)): link.counts.as_dict() for source, link in self._links.items()}
        self._links = {source: self._links[source] for source in by_source}
        self._release_unimpaired(now_ns)
        held, self._held = self._held, []
        for packet in held:
            self._hold_again(packet, now_ns)
        return counts

    def _hold_again(self, packet: Packet, now_ns: int) -> None:
        link = self._links.get(source_address(packet.data))
        if link is not None and link.selector.holds(tcp_ports(packet.data)):
            self._held.append(packet)
        else:
            self.enqueue(packet, now_ns)

    def enqueue(self, packet: Packet, now_ns: int) -> None:
        if self._due:
            self.release(now_ns)
        source = source_address(packet.data)
        link = self._links.get(source)
        if link is not None and link.holds(packet.data):
            self._held.append(packet)
            return
        copies = [Delivery(now_ns, False)] if link is None else link.deliveries(len(packet.data), now_ns)
        if copies == [(now_ns, False)]:  # the common case, which needs no bookkeeping
            self._queue.accept(packet.number)
            return
        if not copies:
            self._queue.drop(packet.number)
        for index, copy in enumerate(copies):
            self._hold(source, copy, packet, first=index == 0)
        self.release(now_ns)

    def release(self, now_ns: int) -> None:
        """Delivers all packets that are due."""
        while self._due and self._due[0].due_ns <= now_ns:
            arrival = heappop(self._due)
            if arrival.number is None:
                self._inject(arrival.data or b"")
            else:
                self._queue.accept(arrival.number, arrival.data)

    def _hold(self, source: bytes, copy: Delivery, packet: Packet, *, first: bool) -> None:
        self._order += 1
        data = flip_bit(packet.data, self._rng) if copy.corrupt else None if first else packet.data
        arrival = Arrival(copy.due_ns or 0, self._order, source, packet.number if first else None, data)
        if copy.due_ns is None:
            self._clogged.append(arrival)
        else:
            heappush(self._due, arrival)

    def _release_unimpaired(self, now_ns: int) -> None:
        freed = [one for one in self._clogged if not self._is_clogged(one.source)]
        self._clogged = [one for one in self._clogged if self._is_clogged(one.source)]
        self._due = [one if one.source in self._links else one._replace(due_ns=now_ns) for one in self._due]
        self._due += [one._replace(due_ns=now_ns) for one in freed]
        heapify(self._due)
        self.release(now_ns)

    def _is_clogged(self, source: bytes) -> bool:
        return source in self._links and self._links[source].impairment.clogged


class Loopback:
    """Injects duplicates through the loopback device, which the fault's rules exempt."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        self._socket.setblocking(False)

    def __call__(self, data: bytes) -> None:
        with suppress(OSError):  # with full buffers, the duplicate is lost
            if is_ipv6(data):
                _inject_ipv6(data)
            else:
                self._socket.sendto(data, (socket.inet_ntoa(data[16:20]), 0))


def _inject_ipv6(data: bytes) -> None:
    """A link-local address is valid only with its interface, which /proc lists."""
    destination = data[24:40]
    with open("/proc/net/if_inet6") as lines:
        interfaces = {row[0]: int(row[1], 16) for row in map(str.split, lines)}
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        raw.setblocking(False)
        raw.sendto(data, (str(ip_address(destination)), 0, 0, interfaces.get(destination.hex(), 0)))


class Daemon:
    """Connects the scheduler to the kernel's queue and to the agent. Raises QueueUnavailable or OSError."""

    def __init__(self, connection: socket.socket, number: int = DEFAULT_QUEUE_NUMBER) -> None:
        self._connection = connection
        self._queue = Queue(number)
        self._scheduler = PacketScheduler(self._queue, Loopback())

    def impair(self, impairments: ImpairmentsByPeer) -> dict[str, dict[str, int]]:
        counts = self._scheduler.impair(impairments, monotonic_ns())
        self._queue.flush()
        return counts

    def serve(self) -> None:
        """Processes packets until the connection ends, which raises OSError."""
        queue = self._queue.fileno()
        requests = self._connection.fileno()
        poll = select.poll()
        poll.register(queue, select.POLLIN)
        poll.register(requests, select.POLLIN)
        while True:
            ready = dict(poll.poll(self._poll_timeout_ms()))
            now_ns = monotonic_ns()
            if queue in ready:
                for packet in self._queue.received():
                    self._scheduler.enqueue(packet, now_ns)
            self._scheduler.release(now_ns)
            self._queue.flush()
            if requests in ready:
                self._handle_request()

    def _poll_timeout_ms(self) -> float | None:
        due_ns = self._scheduler.next_ns
        return None if due_ns is None else max(0.0, (due_ns - monotonic_ns()) / 1e6)

    def _handle_request(self) -> None:
        counts = self.impair(json.loads(read_line(self._connection)))
        self._connection.sendall(json.dumps(counts).encode() + b"\n")


def read_line(connection: socket.socket) -> bytes:
    """Reads one line. Raises OSError if it is incomplete or too long."""
    received = b""
    while not received.endswith(b"\n"):
        more = connection.recv(_MAX_REQUEST_BYTES)
        if not more or len(received) > _MAX_REQUEST_BYTES:
            raise OSError("incomplete or oversized message")
        received += more
    return received
