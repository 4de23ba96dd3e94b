"""Checks that a leader abandons a failed leadership transfer and accepts commands again (dissertation, 3.10).

This needs no other node, so it must hold under any fault.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    LEADER,
)

MARGIN_S: Final = 0.02


class Transfers:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster

    def check(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yields the description and details of each transfer that is overdue by its leader's clock."""
        for name, (term, began) in self._cluster.safety.transfers.items():
            machine = self._cluster.machines[name]
            if machine.node is None or machine.paused:
                continue
            raft, now = machine.node.raft, machine.clocks().monotonic
            if raft.role != LEADER or raft.term != term:
                continue
            implementation = self._cluster.implementation
            limit_s = implementation.timing.transfer * machine.config.election_timeout_s + MARGIN_S
            if now - began > limit_s and implementation.refuses_proposals(machine.node, now):
                what = f"{name}, leading term {term}, has refused commands for {now - began:.1f} s during a transfer"
                yield what, {"node": name, "term": term}
