"""Asks each server what its settings give up: until the first fault, and again at the end.

A failover manager may make replication synchronous well after the cluster has formed. Only the last reading before the
faults and the final one are kept.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from raftstorm.checkers.events import FINAL_RESTART, Event
from raftstorm.checkers.limits import SettingsReading
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.shell.node_status import protocol_servers
from raftstorm.harness.world import World

MIN_INTERVAL_S: Final = 1.0


@dataclass
class SettingsReader:
    world: World
    system: System
    nodes: Sequence[Node]
    monitor: Monitor

    def __post_init__(self) -> None:
        self.before_faults: dict[str, SettingsReading] = {}
        self._had_fault = False

    def observe(self, event: Event) -> None:
        self._had_fault |= event.fault is not None or event.f == FINAL_RESTART

    async def refresh(self) -> None:
        readings = await self.read(is_final=False)
        if not self._had_fault:
            self.before_faults |= {each.node: each for each in readings}

    async def watch(self) -> None:
        """The pauses grow, because a long run may have no fault."""
        began_ns = self.world.now()
        while self.before_faults and not self._had_fault:
            await self.refresh()
            await self.world.sleep(max(MIN_INTERVAL_S, (self.world.now() - began_ns) / 1e9 / 20))

    async def read(self, *, is_final: bool) -> list[SettingsReading]:
        """A proxy does not say whose settings it shows, so it is asked only if no server responds."""
        ask, readings = traits(self.system).settings_limits, list[SettingsReading]()
        names = [node.name for node in self.nodes if not node.proxy]
        for node in sorted(protocol_servers(self.system, self.nodes), key=lambda node: node.proxy):
            if ask and not (node.proxy and readings) and (limits := await ask(self.world, node)) is not None:
                sample, name = self.monitor.samples.get(node.name), names[0] if len(names) == 1 else node.name
                role = sample.replica[0] if sample else None
                readings.append(SettingsReading(name, self.world.now(), tuple(limits), role, is_final))
        return readings
