"""Gives a cluster time to recover after faults have cost it its quorum.

Losing the quorum is intended. But with many kinds of fault, one is always waiting to take the next node that comes
back, so no leader is ever elected and the run tests nothing. Therefore, after a quorum is lost, no more nodes are taken
until a leader has been stable for a moment. Each role and each replication group has its own quorum.
"""

from __future__ import annotations

from typing import Final

from raftstorm.harness.nemesis.targets import spares_quorum
from raftstorm.harness.plugins.fault import ClusterView

STABLE_LEADER_NS: Final = 1_500_000_000
"""Long enough for waiting clients to get responses and for restarted nodes to catch up."""


class QuorumRecovery:
    def __init__(self) -> None:
        self._recovering = False
        self._leader_since_ns: int | None = None

    def needed(self, view: ClusterView, now_ns: int) -> bool:
        """Updates the state from `view`, and returns True while the cluster is still recovering."""
        if not spares_quorum(view.busy, view):
            self._recovering, self._leader_since_ns = True, None
        elif view.leader is None or not all(group.leaders for group in view.groups.values()):
            self._leader_since_ns = None
        elif self._leader_since_ns is None:
            self._leader_since_ns = now_ns
        elif now_ns - self._leader_since_ns >= STABLE_LEADER_NS:
            self._recovering = False
        return self._recovering
