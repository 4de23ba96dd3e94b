"""Gathers the evidence that every replica still follows its leader, which `ReplicaLag` then judges.

It writes as little as it can, because more entries may trigger a snapshot, which repairs a stuck log. Replicas that are
level with their leader, and have applied a write since the last fault, need none. One that stands still gets two.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from math import inf
from typing import Final

from raftstorm.checkers.units import NS
from raftstorm.harness.driver.recovery.progress_wait import UNCONFIRMED_LIMITS, ProgressWait
from raftstorm.harness.driver.recovery.recovery_wait import RecoveryWait
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.nemesis.catch_up import Lag, wait_caught_up
from raftstorm.harness.world import World

GRACE_NS: Final = NS // 5
"""A replica gets this long to advance without a further write."""
POLLS_NS: Final = 2 * NS
"""Polls get this long to show a write. Some systems report the index of a log that the workloads do not write to."""


@dataclass
class ReplicationWait:
    world: World
    monitor: Monitor
    progress: ProgressWait
    recovery: RecoveryWait

    async def run(self) -> None:
        lag = self.progress.lag
        if lag.followers and not (lag.stalls or self.recovery.unrecovered):
            await self.recovery.without_load(self._wait)

    async def _wait(self) -> None:
        lag, began_ns = self.progress.lag, self.world.now()
        await self._poll()
        goal, since_ns, excused = lag.leader_index, self.world.now(), self.recovery.silences.damaged_nodes(0, inf)
        cannot_write = False

        def lagging() -> list[Lag]:
            nodes = set() if goal is None else lag.short_of(goal, since_ns) - excused
            return [Lag(node, f"{node} is behind", lag.position(node), goal or 0) for node in nodes]

        async def pause() -> None:
            nonlocal cannot_write
            cannot_write = self._needs_write([each.node for each in lagging()], since_ns) and not await self._write()
            await self.monitor.wait_for_polls(began_ns)
            self.progress.observe_polls()

        limit_s = UNCONFIRMED_LIMITS * self.progress.terms.limit_s
        await wait_caught_up(self.world, lagging, pause, limit_s, or_until=lambda: cannot_write or bool(lag.stalls))

    def _needs_write(self, nodes: Collection[str], since_ns: int) -> bool:
        lag = self.progress.lag
        if lag.leader_index is None or lag.pauses().keys() & nodes:
            return False
        if not lag.commits:
            return True
        return self.world.now() > GRACE_NS + max(since_ns, lag.commits[-1].seen_ns, min(map(lag.changed_ns, nodes)))

    async def _write(self) -> bool:
        """Returns True once the leader's index has risen with a new write."""
        lag, leader = self.progress.lag, self.monitor.leader()
        before = lag.commits[-1:]
        if await self.recovery.write_once(leader.id if leader else None):
            deadline_ns = self.world.now() + POLLS_NS
            while lag.commits[-1:] == before and self.world.now() < deadline_ns:
                await self._poll()
        return lag.commits[-1:] != before

    async def _poll(self) -> None:
        """Waits for a new status of each node that reports an index."""
        began_ns, samples = self.world.now(), self.monitor.samples.values()
        while True:
            await self.monitor.wait_for_polls(began_ns)
            self.progress.observe_polls()
            is_new = all(each.sent >= began_ns for each in samples if each.replica[1])
            if is_new or self.world.now() > began_ns + POLLS_NS:
                return
