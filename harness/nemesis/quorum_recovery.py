"""Gives a cluster time to recover after faults have taken its quorum away.

Losing the quorum is intended. But if many kinds of fault take nodes, one of them is always waiting for a node to come
back, and takes it at once: nobody is ever elected, and a run shows nothing. So once too few nodes are free for a
quorum, no more are taken until a quorum is free again and somebody has led it for a moment.
"""

from __future__ import annotations

from typing import Final

from raftstorm.harness.nemesis.fault import ClusterView
from raftstorm.harness.nemesis.targets import majority

LEADS_NS: Final = 1_500_000_000
"""How long somebody has to lead: clients that have waited get answers, and nodes that were down catch up."""


class QuorumRecovery:
    def __init__(self) -> None:
        self._down = False
        self._leads_since_ns: int | None = None

    def needed(self, view: ClusterView, now_ns: int) -> bool:
        """Call this whenever a fault looks for nodes."""
        if len(view.free) < majority(len(view.nodes)):
            self._down, self._leads_since_ns = True, None
        elif view.leader is None:
            self._leads_since_ns = None
        elif self._leads_since_ns is None:
            self._leads_since_ns = now_ns
        elif now_ns - self._leads_since_ns >= LEADS_NS:
            self._down = False
        return self._down
