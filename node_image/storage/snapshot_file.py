"""The snapshot file, which holds the latest snapshot and is replaced atomically.

    magic 8 bytes | version 2 | length 8 | crc32 4 | payload: msgpack [index, term, voters, outgoing, learners, data]

It is written under a temporary name, synced and renamed (the `Replace` effect), so it is never incomplete and any
invalid byte is corruption. The checksum covers the version, length and payload.
"""

from __future__ import annotations

import struct
import zlib
from typing import Any, Final

from ..raft.types import Configuration, Snapshot
from .errors import Corrupt
from .record_payloads import Malformed, pack, require_natural, unpack

SNAPSHOT_FILE: Final = "snapshot"
MAGIC: Final = b"RAFTSNAP"
VERSION: Final = 1
_HEAD: Final = struct.Struct(">8sHQI")
_COVERED: Final = struct.Struct(">HQ")


def _checksum(payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(_COVERED.pack(VERSION, len(payload))))


def encode_snapshot(snapshot: Snapshot) -> bytes:
    configuration = snapshot.configuration
    sets = (configuration.voters, configuration.outgoing, configuration.learners)
    payload = pack([snapshot.index, snapshot.term, *(sorted(names) for names in sets), snapshot.data])
    return _HEAD.pack(MAGIC, VERSION, len(payload), _checksum(payload)) + payload


def decode_snapshot(data: bytes) -> Snapshot:
    """Decodes a snapshot file. Raises Corrupt if it is invalid."""
    if len(data) < _HEAD.size:
        raise Corrupt(SNAPSHOT_FILE, 0, "the header is truncated")
    magic, version, length, crc = _HEAD.unpack_from(data)
    if magic != MAGIC or version != VERSION:
        raise Corrupt(SNAPSHOT_FILE, 0, f"unexpected header: {magic!r}, version {version}")
    payload = data[_HEAD.size :]
    if len(payload) != length:
        raise Corrupt(SNAPSHOT_FILE, 0, f"expected {length} bytes, found {len(payload)}")
    if _checksum(payload) != crc:
        raise Corrupt(SNAPSHOT_FILE, 0, "the checksum does not match")
    try:
        return _read(unpack(payload))
    except Malformed as error:
        raise Corrupt(SNAPSHOT_FILE, 0, str(error)) from error


def _read(fields: Any) -> Snapshot:
    if type(fields) is not list or len(fields) != 6 or type(fields[5]) is not bytes:
        raise Malformed("expected a snapshot's six fields")
    index, term, voters, outgoing, learners, data = fields
    configuration = Configuration(_names(voters), _names(outgoing), _names(learners))
    return Snapshot(require_natural(index), require_natural(term), configuration, data)


def _names(value: Any) -> frozenset[str]:
    if type(value) is not list or not all(type(name) is str for name in value):
        raise Malformed("expected a list of node names")
    return frozenset(value)
