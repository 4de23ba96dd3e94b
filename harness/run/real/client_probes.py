"""Lets a backend check its guesses with the system's client."""

from __future__ import annotations

from copy import copy
from typing import Final

from raftstorm.checkers.cluster.node_timelines import COLD_STANDBY
from raftstorm.harness.plugins.backend import ProbeResult
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import UNAVAILABLE, System, traits
from raftstorm.harness.world.real import RealWorld

TIMEOUT_S: Final = 1.0
_RESULTS: Final = {UNAVAILABLE: ProbeResult.FAILS, "rejecting": ProbeResult.REJECTS, COLD_STANDBY: ProbeResult.REJECTS}


class ClientProbes:
    """Asks for the status at several ports of a node. A system keeps one client per node, so each port has a copy."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._copies: dict[int, tuple[System, RealWorld]] = {}

    async def probe(self, node: Node) -> ProbeResult:
        system, world = self._copies.setdefault(node.port, (copy(self._system), RealWorld(0)))
        try:
            status = await system.status(world, node, timeout_s=TIMEOUT_S)
        except Exception:  # the reply of another protocol can cause any error; the run reports those that persist
            return ProbeResult.BROKEN
        if (denies_login := traits(system).denies_login) and denies_login(world, node):
            return ProbeResult.WORKS  # the port is right, and the set-up reports the login
        if status is None:
            return ProbeResult.FAILS
        # Behind a proxy, a ready-made client has no way from a replica to its primary.
        is_for_reads = node.proxy and traits(system).protocol_ports and status.role not in ("leader", "ready")
        return _RESULTS.get(status.role, ProbeResult.REJECTS if is_for_reads else ProbeResult.WORKS)

    def close(self) -> None:
        for _, world in self._copies.values():
            world.cancel_all()
