"""Decides whether and when each packet arrives. It does no I/O."""

from __future__ import annotations

import socket
import struct
from dataclasses import asdict, dataclass
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, ConnectionSelector

NS: Final = 1_000_000_000
MAX_BACKLOG_NS: Final = NS
"""Packets that would wait longer than this for a narrow link are dropped, as by a router whose buffer is full."""
MIN_TCP_HEADER_BYTES: Final = 20
IPV6_HEADER_BYTES: Final = 40


class Delivery(NamedTuple):
    """One delivery of a packet. `due_ns` is None while the link is clogged."""

    due_ns: int | None
    corrupt: bool


@dataclass
class Counts:
    """Packet counters since the peer was first impaired."""

    seen: int = 0
    lost: int = 0
    overflowed: int = 0
    """Packets dropped because the bandwidth backlog was full."""
    duplicated: int = 0
    corrupted: int = 0
    delayed: int = 0
    """Packets released late, including reordered ones."""
    slow: int = 0
    clogged: int = 0
    held: int = 0
    """Packets of the one connection that is held."""

    def as_dict(self) -> dict[str, int]:
        return asdict(self)


class LinkModel:
    """Models the link from one peer."""

    def __init__(self, rng: Random) -> None:
        self.impairment = NO_IMPAIRMENT
        self.selector = ConnectionSelector()
        self.counts = Counts()
        self._rng = rng
        self._last_ns = 0
        """The due time of the latest in-order packet."""
        self._free_ns = 0
        """The time at which a bandwidth-limited link finishes its backlog."""

    def holds(self, packet: bytes) -> bool:
        """Returns whether a packet belongs to the connection that is held."""
        if not self.impairment.connection or _protocol(packet) != socket.IPPROTO_TCP:
            return False
        segment = packet[_header_bytes(packet) :]
        if len(segment) < MIN_TCP_HEADER_BYTES:
            return False
        ports = tcp_ports(packet)
        self.selector.observe(ports, len(segment) - (segment[12] >> 4) * 4, ports)
        held = self.selector.holds(ports)
        self.counts.held += held
        return held

    def deliveries(self, size: int, now_ns: int) -> list[Delivery]:
        """Returns zero, one or two deliveries for a packet of `size` bytes."""
        impairment = self.impairment
        self.counts.seen += 1
        if impairment.loss and self._happens(impairment.loss):
            self.counts.lost += 1
            return []
        copies = [self._copy(size, now_ns)]
        if impairment.duplicate and self._happens(impairment.duplicate):
            self.counts.duplicated += 1
            copies.append(self._copy(size, now_ns))
        return [copy for copy in copies if copy is not None]

    def _happens(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _copy(self, size: int, now_ns: int) -> Delivery | None:
        impairment = self.impairment
        transmitted_ns = self._transmit(size, now_ns, impairment.bytes_per_s) if impairment.bytes_per_s else now_ns
        if transmitted_ns is None:
            self.counts.overflowed += 1
            return None
        corrupt = bool(impairment.corrupt) and self._happens(impairment.corrupt)
        self.counts.corrupted += corrupt
        if impairment.clogged:
            self.counts.clogged += 1
            return Delivery(None, corrupt)
        due_ns = self._due(transmitted_ns)
        self.counts.delayed += due_ns > now_ns
        return Delivery(due_ns, corrupt)

    def _transmit(self, size: int, now_ns: int, bytes_per_s: float) -> int | None:
        """Returns when the packet finishes transmitting, or None if the backlog is full."""
        if self._free_ns - now_ns > MAX_BACKLOG_NS:
            return None
        self._free_ns = max(self._free_ns, now_ns) + round(size / bytes_per_s * NS)
        return self._free_ns

    def _due(self, transmitted_ns: int) -> int:
        impairment = self.impairment
        delay_s = impairment.delay_s
        if impairment.jitter_s:
            delay_s += self._rng.uniform(-impairment.jitter_s, impairment.jitter_s)
        due_ns = transmitted_ns + round(delay_s * NS) if delay_s > 0 else transmitted_ns
        if impairment.slow and self._happens(impairment.slow):
            self.counts.slow += 1
            return due_ns + round(self._rng.random() * impairment.slow_s * NS)
        self._last_ns = max(self._last_ns, due_ns)
        return self._last_ns


def is_ipv6(packet: bytes) -> bool:
    return packet[0] >> 4 == 6


def source_address(packet: bytes) -> bytes:
    return packet[8:24] if is_ipv6(packet) else packet[12:16]


def _protocol(packet: bytes) -> int:
    return packet[6] if is_ipv6(packet) else packet[9]


def _header_bytes(packet: bytes) -> int:
    return IPV6_HEADER_BYTES if is_ipv6(packet) else (packet[0] & 0x0F) * 4


def tcp_ports(packet: bytes) -> tuple[int, ...]:
    """Returns the source and destination ports, which identify a connection between two given nodes."""
    return struct.unpack_from("!HH", packet, _header_bytes(packet))


def flip_bit(packet: bytes, rng: Random) -> bytes:
    """Flips one payload bit of a packet. The header is kept, so that the packet is still routed."""
    header = _header_bytes(packet)
    if len(packet) <= header:
        return packet
    offset = rng.randrange(header, len(packet))
    return packet[:offset] + bytes([packet[offset] ^ (1 << rng.randrange(8))]) + packet[offset + 1 :]
