"""The deterministic state machine: committed entries in, results out.

The state consists of the keys, the sessions, the applied index and a running hash over each entry's term, index, kind
and data. Nodes with equal `applied` must have equal hashes, whatever batches or snapshots got them there (paper, figure
3: state machine safety). Snapshots include the hash.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from struct import Struct
from typing import Any, Final

import msgpack

from ..raft.types import Entry, EntryKind
from .command import Command, decode
from .command_handlers import perform
from .digests import digests
from .kv_state import Lease, Query, State
from .session import Result, Sessions

FORMAT: Final = 2
"""The version of the snapshot data format."""

_HASH_BYTES: Final = 16
_position = Struct("<QQB").pack


class StateMachine:
    """The replicated state machine. Every committed entry must be passed to `apply` exactly once, in order."""

    def __init__(self, session_ttl_entries: int) -> None:
        self._ttl_entries = session_ttl_entries
        self._state = State()
        self._sessions = Sessions(session_ttl_entries)
        self._hash = bytes(_HASH_BYTES)
        self.applied = 0

    @property
    def hash(self) -> str:
        """The running hash of all applied entries, in hexadecimal."""
        return self._hash.hex()

    @property
    def sessions(self) -> Sessions:
        return self._sessions

    @property
    def leases(self) -> Mapping[str, Lease]:
        return self._state.leases

    def take_new_leases(self) -> list[str]:
        """Returns the keys whose lease has started since the last call."""
        new_leases = self._state.new_leases
        if new_leases:
            self._state.new_leases = []
        return new_leases

    def read(self, query: Query) -> Any:
        """Returns the result of a read, or None if the key is missing.

        Raises Refused if the key's type does not support the read.
        """
        return self._state.read(query)

    def digests(self) -> dict[str, str]:
        """Returns a digest of each part of the current state."""
        return digests(self._state, self._sessions)

    def apply(self, entry: Entry) -> Result | None:
        """Applies an entry and returns its result, or None if it is not a command."""
        assert entry.index == self.applied + 1, "entries are applied in order, each once"
        self.applied = entry.index
        position = _position(entry.term, entry.index, entry.kind)
        self._hash = blake2b(self._hash + position + entry.data, digest_size=_HASH_BYTES).digest()
        self._sessions.expire(entry.index)
        return self._apply_command(decode(entry.data), entry.index) if entry.kind == EntryKind.COMMAND else None

    def _apply_command(self, command: Command, index: int) -> Result:
        if not command.session:
            return perform(self._state, command, index)
        cached = self._sessions.deduplicate(command.session, command.seq, command.opened, index)
        if cached is not None:
            return cached
        result = perform(self._state, command, index)
        self._sessions.record(command.session, command.seq, result)
        return result

    def snapshot(self) -> bytes:
        state = (FORMAT, self.applied, self._hash, self._state.dump(), self._sessions.dump())
        packed: bytes = msgpack.packb(state)
        return packed

    def restore(self, data: bytes) -> None:
        """Restores the state from a snapshot's data. Raises ValueError if the format is not supported."""
        version, applied, running_hash, state, sessions = msgpack.unpackb(data)
        if version != FORMAT:
            raise ValueError(f"unsupported snapshot format {version} (expected {FORMAT})")
        self.applied, self._hash, self._state = applied, running_hash, State.load(state)
        self._sessions = Sessions.load(self._ttl_entries, sessions)
