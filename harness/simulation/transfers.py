"""A leader that hands over takes no commands meanwhile, so it gives up after an election timeout if nobody has taken
over (dissertation, 3.10). It needs nobody's help for that, whatever is wrong around it."""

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

    def look(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """Those that have gone on for too long, by their leaders' own clocks: in words, and who."""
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
