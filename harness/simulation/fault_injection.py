"""Fault injection for simulated machines: every capability except resource limits.

Evidence that a fault took effect is read from the affected machine or link.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.outcomes import Done
from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.harness.on_nodes.link_impairment import Impairment, combine
from raftstorm.harness.plugins.node.capabilities import (
    Capabilities,
    Corruption,
    DiskFailure,
    Evidence,
    FileKind,
    Link,
    Torn,
)
from raftstorm.harness.shell.disk_faults import file_patterns, majority_error
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.disk import Damage
from raftstorm.harness.simulation.machine import DiskSpeed, Machine
from raftstorm.harness.simulation.triggers.actions import ActionContext
from raftstorm.harness.simulation.triggers.chain import SimulatedTriggers
from raftstorm.harness.simulation.triggers.message_faults import MessageFaults

RESTART_S: Final = 0.05
"""The delay between a restart or the return of power and the process running."""
POLL_INTERVAL_S: Final = 0.005
RECOVERY_TIMEOUT_S: Final = 10.0
"""How long a process may take to recover and take part after its start."""


def capabilities(cluster: SimulatedCluster, busy: Callable[[], Collection[str]] | None = None) -> Capabilities:
    """Returns the fault injection capabilities of a simulated cluster.

    `busy` returns the nodes that other faults are affecting. Only triggers need that. Without `busy`, the cluster gets
    no triggers, which saves the network from remembering messages."""
    system, processes = SimulatedSystem(cluster), SimulatedProcesses(cluster)
    membership = system.membership(cluster.world, cluster.nodes)
    replacements = system.replacements(cluster.world, cluster.nodes, processes, membership)
    triggers = None
    if busy is not None:
        cluster.network.filter = messages = MessageFaults(cluster.world, cluster.network, cluster.implementation.codec)
        triggers = SimulatedTriggers(ActionContext(cluster, messages, processes, membership, replacements), busy)
    return Capabilities(
        network=SimulatedNetwork(cluster),
        processes=processes,
        clocks=SimulatedClocks(cluster),
        packets=SimulatedPackets(cluster),
        power=SimulatedPower(cluster),
        disks=SimulatedDisks(cluster),
        membership=membership,
        replacements=replacements,
        triggers=triggers,
    )


def _evidence(
    details: Mapping[str, Any], problems: Iterable[str] = (), done: dict[str, Done] | None = None
) -> Evidence:
    listed = list(problems)
    return Evidence(effective=not listed, details=dict(details), reason="; ".join(listed) or None, done=done)


@dataclass
class SimulatedNetwork:
    cluster: SimulatedCluster
    _cuts: dict[str, list[Link]] = field(default_factory=dict)

    async def cut(self, fault: str, links: Collection[Link]) -> Evidence:
        listed = sorted(links)
        self._cuts[fault] = [*self._cuts.get(fault, ()), *listed]
        self.cluster.network.cut(listed)
        heard = [link for link in listed if self.cluster.network.is_open(*link)]
        return _evidence(self._describe(listed), [f"{link.target} hears {link.source}" for link in heard])

    async def heal(self, fault: str) -> Evidence:
        links = self._cuts.pop(fault, [])
        self.cluster.network.reconnect(links)
        return _evidence(self._describe(links))

    async def verify_healed(self) -> Evidence:
        blocked = [
            f"{target} does not hear {source}"
            for source in self.cluster.names
            for target in self.cluster.names
            if source != target and not self.cluster.network.is_open(source, target)
        ]
        return _evidence({"deaf": blocked}, blocked)

    def _describe(self, links: Iterable[Link]) -> dict[str, Any]:
        network = self.cluster.network
        return {
            link.label: "open" if network.is_open(*link) else f"silent, {network.dropped.get(link, 0)} dropped so far"
            for link in links
        }


class _MachineFaults:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster

    def _machines(self, names: Collection[str]) -> list[Machine]:
        return [machine for name, machine in self.cluster.machines.items() if name in names]

    async def _start(self, names: Collection[str], *, prove: bool = True) -> Evidence:
        """Starts the machines that are down. If `prove` is set, also waits until they have recovered."""
        world = self.cluster.world
        await world.sleep(RESTART_S)
        down = [machine for machine in self._machines(names) if not machine.runs]
        refused = [machine.name for machine in down if not machine.start()]
        if prove:
            await self._wait_until(lambda: all(machine.node is None or machine.node.started for machine in down))
        details = {machine.name: {"pid": machine.pid} for machine in down}
        return _evidence(details, [f"{name} refuses to start from its disk" for name in refused])

    async def _wait_until(self, holds: Callable[[], bool]) -> None:
        await self.cluster.world.until(holds, RECOVERY_TIMEOUT_S, every_s=POLL_INTERVAL_S)

    async def verify_healed(self) -> Evidence:
        machines = self.cluster.machines.values()
        problems = [f"{machine.name} is down" for machine in machines if not machine.runs]
        problems += [f"{machine.name} is paused" for machine in machines if machine.paused]
        return _evidence({machine.name: {"pid": machine.pid} for machine in machines}, problems)


class SimulatedProcesses(_MachineFaults):
    async def kill(self, names: Collection[str]) -> Evidence:
        return await self._each(names, Machine.kill, Done.KILL)

    async def restart(self, names: Collection[str], *, prove: bool = True) -> Evidence:
        return await self._start(names, prove=prove)

    async def pause(self, names: Collection[str]) -> Evidence:
        return await self._each(names, Machine.pause, Done.PLANNED)

    async def resume(self, names: Collection[str]) -> Evidence:
        for machine in self._machines(names):
            if machine.paused:
                machine.resume()
        return _evidence({machine.name: {"pid": machine.pid} for machine in self._machines(names)})

    async def _each(self, names: Collection[str], act: Callable[[Machine], None], does: Done) -> Evidence:
        down = [machine.name for machine in self._machines(names) if not machine.runs]
        for machine in self._machines(names):
            if machine.runs:
                act(machine)
        details = {
            machine.name: {"pid": machine.pid, "runs": machine.runs, "paused": machine.paused}
            for machine in self._machines(names)
        }
        done = {name: Done.NOTHING if name in down else does for name in details}
        return _evidence(details, [f"{name}: no server process is running" for name in down], done)


class SimulatedClocks(_MachineFaults):
    def __init__(self, cluster: SimulatedCluster) -> None:
        super().__init__(cluster)
        self._shifts: dict[str, dict[str, float]] = {name: {} for name in cluster.names}

    async def shift(self, fault: str, offsets_s: Mapping[str, float], *, prove: bool = True) -> Evidence:
        for name, offset_s in offsets_s.items():
            self._shifts[name][fault] = offset_s
            self.cluster.machines[name].wall_shift_s = sum(self._shifts[name].values())
        return _evidence({name: {"offset_s": self.cluster.machines[name].wall_shift_s} for name in offsets_s})

    async def verify_healed(self) -> Evidence:
        offsets = {name: machine.wall_shift_s for name, machine in self.cluster.machines.items()}
        problems = {name: shift for name, shift in offsets.items() if abs(shift) > 1e-6}
        return _evidence(offsets, [f"{name}: the clock is off by {shift:+.4f} s" for name, shift in problems.items()])


@dataclass
class SimulatedPackets:
    cluster: SimulatedCluster
    _active: dict[str, tuple[list[Link], Impairment]] = field(default_factory=dict)

    async def impair(self, fault: str, links: Collection[Link], impairment: Impairment) -> Evidence:
        if impairment.connection:
            return Evidence.refused("simulated links have no connections: use a trigger's hold")
        listed = sorted(links)
        self._active[fault] = (listed, impairment)
        for link in listed:
            if impairment.clogged:
                self.cluster.network.clog(link)
        self._apply_impairments(listed)
        return _evidence({link.label: self._describe(link) for link in listed})

    async def verify_active(self, fault: str) -> Evidence:
        links, _ = self._active[fault]
        return _evidence({link.label: self._describe(link) for link in links})

    async def heal(self, fault: str) -> Evidence:
        links, impairment = self._active.pop(fault, ([], Impairment()))
        for link in links:
            if impairment.clogged:
                self.cluster.network.unclog(link)
        self._apply_impairments(links)
        return _evidence({link.label: self._describe(link) for link in links})

    async def verify_healed(self) -> Evidence:
        impaired = self.cluster.network.impaired_links
        return _evidence({}, [f"what {link.source} sends to {link.target} is disturbed" for link in impaired])

    def _apply_impairments(self, links: Iterable[Link]) -> None:
        for link in links:
            impairments = [impairment for fault_links, impairment in self._active.values() if link in fault_links]
            self.cluster.network.impair(link, combine(one for one in impairments if not one.clogged))

    def _describe(self, link: Link) -> dict[str, Any]:
        direction = self.cluster.network.direction(*link)
        return {**direction.impairment.as_dict(), "clogged": bool(direction.clogs)}


class SimulatedPower(_MachineFaults):
    async def cut(self, names: Collection[str], *, after_effects: int | None = None, torn: Torn = False) -> Evidence:
        """Cuts the power: in the middle of the next sync if `torn`, after some more effects, or else at once."""
        machines = [machine for machine in self._machines(names) if machine.runs]
        before = {machine.name: machine.disk.lost_bytes for machine in machines}
        for machine in machines:
            if torn:
                machine.crash_torn = True
            elif after_effects is None:
                machine.lose_power()
            else:
                machine.crash_in = after_effects
        await self._wait_until(lambda: not any(machine.runs for machine in machines))
        details = {
            machine.name: {"pid": machine.pid, "lost_bytes": machine.disk.lost_bytes - before[machine.name]}
            for machine in machines
        }
        survivors = [machine for machine in machines if machine.runs]
        for machine in survivors:  # the history says that they were left alone
            machine.crash_in, machine.crash_torn = None, False
        done = {machine.name: Done.NOTHING if machine.runs else Done.PLANNED for machine in machines}
        return _evidence(details, [f"{machine.name} still runs" for machine in survivors], done)

    async def restore(self, names: Collection[str]) -> Evidence:
        for machine in self._machines(names):
            machine.crash_in, machine.crash_torn = None, False
        return await self._start(names)


class SimulatedDisks(_MachineFaults):
    def __init__(self, cluster: SimulatedCluster) -> None:
        super().__init__(cluster)
        self._damages: dict[str, Damage] = {}
        self._rng: Random = cluster.world.random("bit-flips")

    async def slow(self, names: Collection[str], sync_s: float) -> Evidence:
        for machine in self._machines(names):
            machine.speed = DiskSpeed(sync_s, 2 * sync_s)
        return _evidence({name: {"sync_s": sync_s} for name in names})

    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence:
        details: dict[str, Any] = {}
        for machine in self._machines(names):
            machine.disk.failing.add(failure)
            details[machine.name] = {"fails": sorted(machine.disk.failing)}
            if failure is DiskFailure.READS:
                if machine.runs:
                    machine.kill()
                details[machine.name]["starts"] = machine.start()
        return _evidence(details)

    async def corrupt(
        self, names: Collection[str], corruption: Corruption, file_kind: FileKind | None = None
    ) -> Evidence:
        details: dict[str, Any] = {}
        problems: list[str] = []
        if APPLICATION not in self.cluster.implementation.features:
            return Evidence.refused("an external node has no files of its own to corrupt")
        among = file_patterns(SimulatedSystem(self.cluster), file_kind)
        if problem := majority_error({*self._damages, *names}, self.cluster.machines):
            return Evidence.refused(problem)
        done = dict.fromkeys(names, Done.NOTHING)
        for machine in self._machines(names):
            if machine.runs:
                machine.kill()
                done[machine.name] = Done.KILL
            damage = machine.disk.corrupt(corruption, self._rng, among)
            if damage is None:
                problems.append(f"{machine.name}: there is no file that could be damaged that way")
                continue
            self._damages[machine.name] = damage
            machine.damaged = True
            done[machine.name] = Done.PLANNED
            starts = machine.start()
            details[machine.name] = {"file": damage.file, "byte": damage.byte, "starts": starts}
        return _evidence(details, problems, done)

    async def repair(self, names: Collection[str]) -> Evidence:
        for machine in self._machines(names):
            machine.speed = machine.normal_speed
            machine.disk.failing.clear()
            if damage := self._damages.pop(machine.name, None):
                machine.damaged = False
                if not machine.runs:
                    machine.disk.repair(damage)
        return await self._start(names)

    async def verify_healed(self) -> Evidence:
        impaired = [
            m.name for m in self.cluster.machines.values() if m.disk.failing or m.speed != m.normal_speed or m.damaged
        ]
        return _evidence({}, [f"{name}'s disk is not repaired" for name in impaired])
