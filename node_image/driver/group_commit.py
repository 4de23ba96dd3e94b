"""Group commit: makes Raft's output durable in batches, and holds back whatever depends on it until then.

    submit(ready) -> queue -> [one write, one sync in flight] -> take_durable(): the durable Readys, in order

While a sync is in flight, further Readys queue up and share the next one, so the sync rate depends on the disk and not
on the load. A batch is written only when all earlier ones are durable. Recovery relies on this (`storage.segment`), and
it keeps segment rotation simple.

A local snapshot is stored independently of the log, and its marker is queued once it is durable. A snapshot received
from the leader blocks the queue until it is durable, because the entries after it are meaningless without it. At most
one snapshot is being stored at a time.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from ..raft import Ready, Snapshot
from ..storage import SNAPSHOT_FILE, Storage, encode_snapshot
from .effects import Effect, Replace, Sync

_NEVER: Final = float("inf")


class GroupCommit:
    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._queue: deque[Ready | Snapshot] = deque()
        """A Snapshot in the queue is a durable local snapshot whose marker has yet to be written."""
        self._written: list[Ready] = []
        """The Readys that the current or next sync makes durable."""
        self._settled: list[Ready] = []
        self._token = 0
        self._syncing: int | None = None
        self._replacing: tuple[int, Snapshot] | None = None
        self._installed: Ready | None = None
        """The Ready at the head of the queue whose snapshot is durable."""

    @property
    def busy_with_snapshot(self) -> bool:
        """True while a snapshot is being stored or is queued."""
        return self._replacing is not None or any(isinstance(r, Ready) and r.snapshot for r in self._queue)

    @property
    def stored_bytes(self) -> int:
        """The total size of all records since the node started."""
        return self._storage.stored_bytes

    def deadline(self) -> float:
        """Returns the monotonic time by which `flush` must be called. There is none, since no sync is delayed."""
        return _NEVER

    @property
    def backlog(self) -> int:
        return len(self._queue) + len(self._written) + (self._replacing is not None)

    def start(self) -> list[Effect]:
        """Writes and syncs the first batch. Recovered data may not be durable until that sync completes."""
        return [self._storage.write(), self._sync()]

    def submit(self, ready: Ready) -> None:
        self._queue.append(ready)

    def save(self, snapshot: Snapshot) -> list[Effect]:
        """Stores a local snapshot. Must not be called while `busy_with_snapshot`."""
        assert not self.busy_with_snapshot
        return [self._replace(snapshot)]

    def flush(self, now: float) -> list[Effect]:
        """Writes and syncs the queued items that are not blocked."""
        if self._syncing is not None:
            return []
        effects: list[Effect] = []
        self._buffer_queued()
        if self._storage.has_buffered_records:
            effects.append(self._storage.write())
        if self._storage.unsynced:
            effects += self._sync_written(now)
        else:
            self._settle_written()
        if self._installs_next() and not self._storage.unsynced and self._replacing is None:
            effects.append(self._replace(self._queue[0].snapshot))  # type: ignore[union-attr,arg-type]
        return effects

    def _buffer_queued(self) -> None:
        while self._queue:
            item = self._queue[0]
            if isinstance(item, Snapshot):
                self._storage.mark_snapshot(item.index, item.term)
            elif item.snapshot is None:
                self._storage.append(item.hard_state, item.entries)
                self._written.append(item)
            elif item is self._installed:
                self._storage.mark_snapshot(item.snapshot.index, item.snapshot.term)
                self._storage.append(item.hard_state, item.entries)
                self._written.append(item)
                self._installed = None
            else:
                return
            self._queue.popleft()

    def _installs_next(self) -> bool:
        return bool(self._queue) and isinstance(self._queue[0], Ready) and self._queue[0].snapshot is not None

    def synced(self, token: int) -> tuple[list[Effect], Snapshot | None]:
        """Handles a completed Sync or Replace of this process. Returns the effects that remove obsolete segments, and
        the local snapshot that has become durable, if any."""
        if self._replacing is not None and token == self._replacing[0]:
            return [], self._replaced(self._replacing[1])
        assert token == self._syncing
        self._syncing = None
        self._settle_written()
        return [*self._storage.synced()], None

    def _replaced(self, snapshot: Snapshot) -> Snapshot | None:
        self._replacing = None
        head = self._queue[0] if self._queue else None
        if isinstance(head, Ready) and head.snapshot is snapshot:
            self._installed = head
            return None
        self._queue.append(snapshot)
        return snapshot

    def take_durable(self) -> list[Ready]:
        """Returns the `Ready` batches that have become durable since the last call, in order."""
        durable, self._settled = self._settled, []
        return durable

    def _settle_written(self) -> None:
        self._settled += self._written
        self._written.clear()

    def _sync_written(self, now: float) -> list[Effect]:
        """Starts a sync of the written data."""
        return [self._sync()]

    def _sync(self) -> Sync:
        self._token += 1
        self._syncing = self._token
        return Sync(self._storage.file, self._token)

    def _replace(self, snapshot: Snapshot) -> Replace:
        self._token += 1
        self._replacing = (self._token, snapshot)
        return Replace(SNAPSHOT_FILE, encode_snapshot(snapshot), self._token)
