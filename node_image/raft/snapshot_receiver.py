"""Reassembles a snapshot from its chunks on a follower (paper 7, figure 13).

Nothing is stored until the last chunk arrives. Every response reports how much has arrived, and the leader resumes from
there.
"""

from __future__ import annotations

from .messages import InstallSnapshot
from .types import Snapshot


class SnapshotAssembly:
    """The chunks of a snapshot received so far.

    They must come from one term, because another leader's snapshot at the same index may differ.
    """

    __slots__ = ("_data", "index", "term")

    def __init__(self, term: int, index: int) -> None:
        self.term = term
        self.index = index
        self._data = bytearray()

    @property
    def offset(self) -> int:
        return len(self._data)

    def add(self, chunk: InstallSnapshot) -> Snapshot | None:
        """Adds a chunk and returns the snapshot if it is complete. A chunk at an unexpected offset is ignored."""
        if chunk.offset != len(self._data):
            return None
        self._data += chunk.data
        if not chunk.done:
            return None
        return Snapshot(chunk.index, chunk.snapshot_term, chunk.configuration, bytes(self._data))
