"""Lets clients learn of the resets that the firewall causes.

A REJECT rule resets only the server's end, and a client that waits for a response sends nothing that would reveal it.
A reset for the client needs its exact sequence number, which is unknown here. So a thread sends a segment outside
the client's window. The client must acknowledge that (RFC 9293), and the kernel responds with a valid reset.
"""

import socket
import struct
import threading
from contextlib import suppress

IPV4 = 0x0800
RST, ACK = 0x04, 0x10
HEADERS = struct.Struct("!9xB2x4s4sHHI5xB6x")
"""The protocol, addresses, ports, sequence number and flags of a packet without options."""

_clients: dict[str, list[str]] = {}
"""The clients' addresses, by fault."""
_starting = threading.Lock()
_threads: list[threading.Thread] = []


def empty_segment(addresses: bytes, source_port: int, target_port: int, acknowledged: int) -> bytes:
    segment = bytearray(struct.pack("!HHIIBB6x", source_port, target_port, 0, acknowledged, 5 << 4, ACK))
    total = sum(struct.unpack("!14H", addresses + segment)) + socket.IPPROTO_TCP + len(segment)
    struct.pack_into("!H", segment, 16, -total % 0xFFFF)
    return bytes(segment)


def forward_resets(loopback: socket.socket) -> None:
    while True:
        packet = loopback.recv(HEADERS.size).ljust(HEADERS.size, b"\0")
        protocol, client, server, client_port, server_port, sequence, flags = HEADERS.unpack(packet)
        is_reset = protocol == socket.IPPROTO_TCP and flags & RST
        if is_reset and any(socket.inet_ntoa(client) in clients for clients in list(_clients.values())):
            segment = empty_segment(server + client, server_port, client_port, sequence)
            # Another fault's rule may refuse the segment.
            with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
                raw.bind((socket.inet_ntoa(server), 0))
                raw.sendto(segment, (socket.inet_ntoa(client), 0))


def begin(fault: str, clients: list[str]) -> None:
    _clients[fault] = clients
    with _starting:
        if not _threads:
            listener = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
            listener.bind(("lo", IPV4))
            _threads.append(threading.Thread(target=forward_resets, args=(listener,), daemon=True))
            _threads[0].start()


def end(fault: str) -> None:
    _clients.pop(fault, None)
