"""Lists the IP addresses of this machine's interfaces."""

import socket
import struct

_GET_ADDRESSES, _NEW_ADDRESS = 22, 20
_DUMP_REQUEST = 0x301
_ADDRESS, _LOCAL = 1, 2
_HOST_SCOPE = 254
_HEADER = struct.Struct("=IHH8x")
_INTERFACE = struct.Struct("=B2xBI")
_ATTRIBUTE = struct.Struct("=HH")


def list_addresses() -> list[tuple[str, str]]:
    """Returns each with its interface, except those of only this machine, such as 127.0.0.1. See rtnetlink(7)."""
    addresses = []
    for message in _dump():
        family, scope, index = _INTERFACE.unpack_from(message)
        attributes = _attributes(message[_INTERFACE.size :])
        if family in (socket.AF_INET, socket.AF_INET6) and scope != _HOST_SCOPE:
            packed = attributes.get(_LOCAL) or attributes[_ADDRESS]  # on a tunnel, the latter is the other end's
            addresses.append((socket.inet_ntop(family, packed), socket.if_indextoname(index)))
    return addresses


def _dump() -> list[bytes]:
    kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)
    kernel.send(_HEADER.pack(_HEADER.size + _INTERFACE.size, _GET_ADDRESSES, _DUMP_REQUEST) + bytes(_INTERFACE.size))
    messages: list[bytes] = []
    received = b""
    while True:
        received = received or kernel.recv(1 << 16)
        size, kind, _ = _HEADER.unpack_from(received)
        if kind != _NEW_ADDRESS:
            kernel.close()
            return messages
        messages.append(received[_HEADER.size : size])
        received = received[_aligned(size) :]


def _attributes(data: bytes) -> dict[int, bytes]:
    attributes = {}
    while data:
        size, kind = _ATTRIBUTE.unpack_from(data)
        attributes[kind] = data[_ATTRIBUTE.size : size]
        data = data[_aligned(size) :]
    return attributes


def _aligned(size: int) -> int:
    return size + -size % 4
