"""Framing for peer connections: a four-byte length followed by that many bytes.

The first frame is a JSON greeting that names the dialing node. Every other frame is a message (see `driver.wire`).
"""

from __future__ import annotations

import json
from struct import Struct
from typing import Final

MAX_FRAME_BYTES: Final = 64 << 20
VERSION: Final = 2
"""The peer protocol version. Version 2 added membership changes and leadership transfers."""

_LENGTH: Final = Struct(">I")


class FrameError(Exception):
    """The peer sent data that is not valid in the framing protocol."""


def frame(data: bytes) -> bytes:
    return _LENGTH.pack(len(data)) + data


def greeting(node: str) -> bytes:
    return frame(json.dumps({"raftstorm": VERSION, "node": node}).encode())


def parse_greeting(data: bytes) -> str:
    """Parses a connection's greeting and returns the name of the connecting node.

    Raises FrameError if it is invalid.
    """
    try:
        fields = json.loads(data)
        version, node = fields["raftstorm"], fields["node"]
    except (ValueError, KeyError, TypeError):
        raise FrameError("not a greeting") from None
    if version != VERSION:
        raise FrameError(f"unsupported peer protocol version {version} (expected {VERSION})")
    return str(node)


class FrameReader:
    """Splits a stream into frames."""

    def __init__(self) -> None:
        self._buffer = b""

    def feed(self, data: bytes) -> list[bytes]:
        """Returns the frames that `data` completes. Raises FrameError for an oversized frame."""
        buffer = self._buffer + data if self._buffer else data
        frames: list[bytes] = []
        start = 0
        while len(buffer) - start >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer, start)
            if length > MAX_FRAME_BYTES:
                raise FrameError(f"a frame of {length} bytes exceeds the limit")
            end = start + _LENGTH.size + length
            if end > len(buffer):
                break
            frames.append(buffer[start + _LENGTH.size : end])
            start = end
        self._buffer = buffer[start:]
        return frames
