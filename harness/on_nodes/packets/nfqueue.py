"""A minimal NFQUEUE client over netlink.

Debian bookworm has no Python package for this, and the one on PyPI would have to be compiled on the node. The protocol
is a struct and a few attributes (linux/netfilter/nfnetlink_queue.h). NFQA_CFG_F_GSO is not requested, so large packets
arrive segmented and with their checksums filled in.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from sys import byteorder
from typing import Final, NamedTuple

DEFAULT_QUEUE_NUMBER: Final = 7707
MAX_QUEUE_LENGTH: Final = 20_000
"""The kernel drops packets beyond this many."""

_NETLINK_NETFILTER: Final = 12
_SUBSYSTEM: Final = 3 << 8
_PACKET: Final = _SUBSYSTEM | 0
_VERDICT: Final = _SUBSYSTEM | 1
_CONFIG: Final = _SUBSYSTEM | 2
_ERROR: Final = 2
_REQUEST, _ACK = 1, 4
_DROP, _ACCEPT = 0, 1
_SOL_NETLINK, _NO_ENOBUFS = 270, 5
_BUFFER_BYTES: Final = 8 << 20
_MESSAGE_BYTES: Final = (1 << 16) + 4096
"""The largest message with a packet in it, and the largest batch of verdicts."""
_BATCH_SIZE: Final = 64
"""Packets that are read before the kernel gets their verdicts."""

_HEADER: Final = struct.Struct("=IHHII")
_FAMILY: Final = struct.Struct(">BBH")
_ATTRIBUTE: Final = struct.Struct("=HH")
_LENGTH_AND_KIND: Final = struct.Struct("=IH")
_NUMBER: Final = struct.Struct(">I")
_BODY: Final = _HEADER.size + _FAMILY.size

# Attributes of a packet and of a verdict.
_PACKET_HEADER, _VERDICT_HEADER, _PAYLOAD = 1, 2, 10
# Attributes of a configuration.
_COMMAND, _PARAMETERS, _LENGTH = 1, 2, 3
_BIND: Final = 1
_COPY_WHOLE: Final = 2


class Packet(NamedTuple):
    """A queued IP packet and the id that its verdict must carry."""

    number: int
    data: bytes


class QueueUnavailable(Exception):
    """The queue cannot be bound, for example because another process has it."""


def attribute(kind: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)


def message(kind: int, flags: int, queue: int, attributes: bytes) -> bytes:
    length = _BODY + len(attributes)
    return _HEADER.pack(length, kind, flags, 0, 0) + _FAMILY.pack(0, 0, queue) + attributes


def verdict(queue: int, number: int, *, accept: bool, data: bytes | None = None) -> bytes:
    """Encodes a verdict. `data` replaces the packet's content."""
    encoded = attribute(_VERDICT_HEADER, struct.pack(">II", _ACCEPT if accept else _DROP, number))
    return message(_VERDICT, _REQUEST, queue, encoded if data is None else encoded + attribute(_PAYLOAD, data))


def configuration(queue: int) -> list[bytes]:
    """Encodes the requests that bind a queue, set its length and ask for whole packets."""
    parts = (
        (_COMMAND, struct.pack(">BBH", _BIND, 0, socket.AF_INET)),
        (_LENGTH, struct.pack(">I", MAX_QUEUE_LENGTH)),
        (_PARAMETERS, struct.pack(">IB", 0xFFFF, _COPY_WHOLE)),
    )
    return [message(_CONFIG, _REQUEST | _ACK, queue, attribute(kind, value)) for kind, value in parts]


def parts(datagram: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the type and body of each netlink message in a datagram."""
    at = 0
    while at + _HEADER.size <= len(datagram):
        length, kind, _, _, _ = _HEADER.unpack_from(datagram, at)
        yield kind, datagram[at + _HEADER.size : at + length]
        at += max(_HEADER.size, (length + 3) & ~3)


def packets(datagram: bytes) -> list[Packet]:
    """Parses the packets in a datagram. This is the hot path."""
    found, at = [], 0
    while at < len(datagram):
        length, kind = _LENGTH_AND_KIND.unpack_from(datagram, at)
        if kind == _PACKET:
            found.append(_packet(datagram, at + _BODY, at + length))
        at += (length + 3) & ~3 or _HEADER.size
    return found


def _packet(datagram: bytes, at: int, end: int) -> Packet:
    """Parses a packet's attributes. The payload always comes last."""
    number = 0
    while at < end:
        length, kind = _ATTRIBUTE.unpack_from(datagram, at)
        if kind == _PAYLOAD:
            return Packet(number, datagram[at + 4 : at + length])
        if kind == _PACKET_HEADER:
            (number,) = _NUMBER.unpack_from(datagram, at + 4)
        at += (length + 3) & ~3 or _ATTRIBUTE.size
    return Packet(number, b"")


def _enlarge_buffer(netlink: socket.socket) -> None:
    """Enlarges the receive buffer. Rootless containers are capped at net.core.rmem_max, and may drop bursts."""
    try:
        netlink.setsockopt(socket.SOL_SOCKET, getattr(socket, "SO_RCVBUFFORCE", 33), _BUFFER_BYTES)
    except PermissionError:
        netlink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)


class Queue:
    """An NFQUEUE that stays bound until the process exits. Raises QueueUnavailable."""

    def __init__(self, number: int = DEFAULT_QUEUE_NUMBER) -> None:
        self._number = number
        self._accepted = verdict(number, 0, accept=True)[:-4]
        """A pre-encoded accept verdict, without the trailing packet id."""
        self._early: list[Packet] = []
        """Packets that arrived while the queue was being configured."""
        self._verdicts = b""
        """Verdicts that the kernel has not received yet."""
        try:
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
            _enlarge_buffer(self._socket)
            self._socket.setsockopt(_SOL_NETLINK, _NO_ENOBUFS, 1)
            for request in configuration(number):
                self._request(request)
        except OSError as error:
            raise QueueUnavailable(f"queue {number} of the packet filter is unavailable: {error.strerror}") from error
        self._socket.setblocking(False)

    def fileno(self) -> int:
        return self._socket.fileno()

    def received(self) -> list[Packet]:
        """Returns a batch of waiting packets."""
        found, self._early = self._early, []
        with suppress(BlockingIOError):
            for _ in range(_BATCH_SIZE):
                found += packets(self._socket.recv(_MESSAGE_BYTES))
        return found

    def accept(self, number: int, data: bytes | None = None) -> None:
        """Buffers a verdict that accepts a packet."""
        if data is None:
            self._buffer(self._accepted + number.to_bytes(4, "big"))
        else:
            self._buffer(verdict(self._number, number, accept=True, data=data))

    def drop(self, number: int) -> None:
        """Buffers a verdict that drops a packet."""
        self._buffer(verdict(self._number, number, accept=False))

    def flush(self) -> None:
        """Sends the buffered verdicts. The kernel applies them before this returns."""
        if self._verdicts:
            encoded, self._verdicts = self._verdicts, b""
            self._send(encoded)

    def _buffer(self, verdict: bytes) -> None:
        if len(self._verdicts) + len(verdict) > _MESSAGE_BYTES:
            self.flush()
        self._verdicts += verdict

    def _send(self, request: bytes) -> None:
        self._socket.sendto(request, (0, 0))

    def _request(self, request: bytes) -> None:
        """Sends a netlink request. Raises OSError if the kernel rejects it."""
        self._send(request)
        while True:
            response = self._socket.recv(_MESSAGE_BYTES)
            self._early += packets(response)
            codes = [
                int.from_bytes(body[:4], byteorder, signed=True) for kind, body in parts(response) if kind == _ERROR
            ]
            if any(codes):
                raise OSError(-codes[0], os.strerror(-codes[0]))
            if codes:
                return
