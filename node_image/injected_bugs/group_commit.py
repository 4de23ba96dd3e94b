"""Buggy variants of group commit."""

from __future__ import annotations

from typing import Final

from .. import bugs
from ..driver.effects import Effect
from ..driver.group_commit import GroupCommit
from ..raft import Ready
from ..storage import Storage
from .variants import inject

LAZY_SYNC_S: Final = 2.0
_NEVER: Final = float("inf")


@inject(bugs.ACK_BEFORE_SYNC, replaces=GroupCommit)
class AcksBeforeSync(GroupCommit):
    """An injected bug that treats every `Ready` batch as durable on submission, and syncs lazily.

    It still syncs before a received snapshot replaces the log, because the snapshot is a separate file.
    """

    sync_every_s = LAZY_SYNC_S

    def __init__(self, storage: Storage) -> None:
        super().__init__(storage)
        self._sync_due = _NEVER

    def deadline(self) -> float:
        return self._sync_due if self._syncing is None else _NEVER

    def submit(self, ready: Ready) -> None:
        super().submit(ready)
        self._settled.append(ready)

    def _settle_written(self) -> None:
        self._written.clear()

    def _sync_written(self, now: float) -> list[Effect]:
        if self._sync_due == _NEVER:
            self._sync_due = now + self.sync_every_s
        if now < self._sync_due and not self._installs_next():
            return []
        self._sync_due = _NEVER
        return super()._sync_written(now)


@inject(bugs.NEVER_SYNC, replaces=GroupCommit)
class NeverSyncs(AcksBeforeSync):
    """An injected bug that syncs the log only at startup and before installing a received snapshot."""

    sync_every_s = _NEVER
