"""Injects and verifies clock faults. Each fault has its own offset, and a node's clock is off by their sum.

`Layout.clock_skew` selects one of two methods (docs/internals/how-faults-work.md). With both, the evidence comes from
the process that serves clients. A fault does not count if any such process has the true clock.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftstorm.checkers.faults.outcomes import UNSEEN
from raftstorm.harness.on_nodes import files
from raftstorm.harness.on_nodes.clock import offsets
from raftstorm.harness.on_nodes.clock.offset_files import LOG
from raftstorm.harness.on_nodes.server_processes import GONE, STOPPED
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.execution import Details, FaultError, call, on_each
from raftstorm.harness.shell.node_status import is_listening, wake
from raftstorm.harness.shell.process_state import process_state
from raftstorm.harness.shell.server import node_pid
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import Lock

TOLERANCE_S: Final = 0.0005
READINGS: Final = 10
"""The maximum number of readings. Preemption between the two clock reads can spoil several in a row."""
STATUS_TIMEOUT_S: Final = 1.0
RECORD_TIMEOUTS_S: Final = (0.2, 0.5, 1.0, 3.0)
"""How long each attempt waits for the server to read a clock."""
EPOCH_AGE_NS: Final = 10_000_000_000
"""How long the kernel's difference of wall and monotonic clock is assumed to stay the same: the host's clock is
disciplined."""


@dataclass
class _NodeClock(ABC):
    """The clock offsets applied to one node."""

    world: World
    system: System
    node: Node
    lock: Lock
    """One change at a time, so that the value read back belongs to the value written."""
    offsets_s: dict[str, float] = field(default_factory=dict)
    """The offset of each active fault."""
    unproven_s: dict[str, float] = field(default_factory=dict)
    """The offsets of the faults that began while the server was paused. It can show them only once it has resumed."""

    @property
    def total_s(self) -> float:
        return sum(self.offsets_s.values())

    async def may_be_idle(self) -> bool:
        """Returns True if no request of ours can make the server read its clock, as with a worker or a cold standby."""
        return self.node.layout.supporting_ports is not None or not await is_listening(self.node)

    async def needs_reading(self) -> bool:
        """Returns whether only a reading by the server can show that its clock has been restored."""
        return not await self.may_be_idle()

    @abstractmethod
    async def write(self) -> None:
        """Applies the sum of all offsets to the node's clock."""

    @abstractmethod
    async def read(self) -> float | None:
        """Returns the clock offset that the server sees, or None if it cannot be measured."""

    async def explain_silence(self) -> str:
        return "the server does not report its time"

    async def unskewed_servers(self) -> list[str]:
        """Describes the processes that serve clients with the true clock, although `read` may not show that."""
        return []

    async def process_state(self) -> str:
        pid = await node_pid(self.system, self.node)
        return GONE if pid is None else await process_state(self.node, pid)


class _VdsoClock(_NodeClock):
    """A clock skewed through a private vDSO, which records both the true and the skewed time on request."""

    async def needs_reading(self) -> bool:
        return False  # any reading would be recorded, so without one the server has not seen a wrong time

    async def write(self) -> None:
        await call(self.node, offsets.set_offset, self._directory, round(self.total_s * 1e9))

    async def read(self) -> float | None:
        recorded_ns = await call(self.node, offsets.read_offset, self._directory, RECORD_TIMEOUTS_S[0])
        for timeout_s in RECORD_TIMEOUTS_S[1:]:
            if (
                recorded_ns is not None
                or await self.process_state() in (GONE, STOPPED)
                or (not self.total_s and await self.may_be_idle())
            ):
                break
            # An idle server may read no clock until a request wakes it.
            await wake(self.world, self.system, self.node, timeout_s=STATUS_TIMEOUT_S)
            recorded_ns = await call(self.node, offsets.await_offset, self._directory, timeout_s)
        return None if recorded_ns is None else recorded_ns / 1e9

    async def explain_silence(self) -> str:
        last_line = (await call(self.node, files.tail, f"{self._directory}/{LOG}", 1)).strip()
        return "the server did not read the skewed clock" + (f": {last_line}" if last_line else "")

    async def unskewed_servers(self) -> list[str]:
        if not await call(self.node, offsets.list_unskewed, self._directory):
            return []
        await self.world.sleep(RECORD_TIMEOUTS_S[0])  # a program that has just begun may be about to get its clock
        unskewed = await call(self.node, offsets.list_unskewed, self._directory)
        return [f"{name} (process {pid})" for pid, name in unskewed]

    @property
    def _directory(self) -> str:
        return self.node.layout.clock_directory


class _FaketimeClock(_NodeClock):
    """A clock skewed by libfaketime.

    The server reports its wall and monotonic clocks at one moment. Their difference is compared with the same
    difference in the node's kernel, so neither network delay nor the harness's own clock matters."""

    _epoch_ns = 0
    """The kernel's wall clock less its monotonic clock."""
    _epoch_read_ns: int | None = None

    async def write(self) -> None:
        await call(self.node, files.write_text, self.node.layout.clock_file, f"{self.total_s:+.6f}\n")

    async def read(self) -> float | None:
        best: float | None = None
        for _ in range(READINGS):
            status = await self.system.status(self.world, self.node, timeout_s=STATUS_TIMEOUT_S)
            if status is None or status.wall is None or status.mono is None:
                return best
            offset_s = (status.wall - status.mono - await self._epoch()) / 1e9
            repeated = best is not None and _near(offset_s, best)
            if best is None or abs(offset_s - self.total_s) < abs(best - self.total_s):
                best = offset_s
            if repeated or _near(best, self.total_s):
                break
            self._epoch_read_ns = None
        return best

    async def _epoch(self) -> int:
        now = self.world.now()
        if self._epoch_read_ns is None or now - self._epoch_read_ns > EPOCH_AGE_NS:
            self._epoch_ns = await call(self.node, offsets.epoch_ns)
            self._epoch_read_ns = now
        return self._epoch_ns


class ShellClocks:
    def __init__(self, world: World, nodes: Sequence[Node], system: System) -> None:
        self._world = world
        self._clocks: dict[str, _NodeClock] = {}
        for node in nodes:
            kind = _VdsoClock if node.layout.clock_skew == "vdso" else _FaketimeClock
            self._clocks[node.name] = kind(world, system, node, Lock(world))

    async def shift(self, fault: str, offsets_s: Mapping[str, float], *, prove: bool = True) -> Evidence:
        shifts = {name: _shift(self._clocks[name], fault, offsets_s[name], prove) for name in offsets_s}
        return await on_each(self._world, shifts, name="shift")

    async def verify_healed(self) -> Evidence:
        checks = {name: _verify_healed(clock) for name, clock in self._clocks.items()}
        return await on_each(self._world, checks, name="verify")


async def _shift(clock: _NodeClock, fault: str, seconds: float, prove: bool) -> Details:
    async with clock.lock:
        late_proof = await _prove_after_pause(clock, fault) if prove and not seconds else {}
        clock.offsets_s[fault] = seconds
        if not seconds:
            del clock.offsets_s[fault]
        details: Details = {"set_s": round(clock.total_s, 6), **late_proof}
        await clock.write()
        if not prove:
            return details
        if seconds and (unskewed := await clock.unskewed_servers()):
            raise FaultError(f"{clock.node.name}: {unskewed[0]} serves clients, and its clock could not be skewed")
        state = await clock.process_state()
        if state != STOPPED and (offset_s := await clock.read()) is not None:
            return details | _compare(clock, offset_s, clock.total_s)
        if state != STOPPED:  # it may have been paused or killed meanwhile
            state = await clock.process_state()
        if seconds and state == STOPPED:
            clock.unproven_s[fault] = seconds
        # Healing accepts a dead, paused, starting or idle server, since it sees the new offset once it runs.
        elif seconds or (state not in (GONE, STOPPED) and await clock.needs_reading()):
            raise FaultError(f"{clock.node.name}: {await clock.explain_silence()} (process state {state})")
        return details | {"process": state}


async def _prove_after_pause(clock: _NodeClock, fault: str) -> Details:
    """Reads the clock just before a fault ends, if that could not be done when it began."""
    if fault not in clock.unproven_s:
        return {}
    clock.offsets_s[fault] = clock.unproven_s.pop(fault)  # a strobe may be showing the true time just now
    await clock.write()
    offset_s = None if await clock.process_state() in (GONE, STOPPED) else await clock.read()
    if offset_s is None or not _near(offset_s, clock.total_s):
        return {UNSEEN: True}
    return {"read_after_pause_s": round(offset_s, 6)}


async def _verify_healed(clock: _NodeClock) -> Details:
    if (offset_s := await clock.read()) is None:
        if not clock.offsets_s and not await clock.needs_reading():
            await clock.write()
            return {"set_s": 0.0}
        raise FaultError(f"{clock.node.name}: {await clock.explain_silence()}")
    return _compare(clock, offset_s, 0.0)


def _compare(clock: _NodeClock, offset_s: float, expected_s: float) -> Details:
    if not _near(offset_s, expected_s):
        raise FaultError(f"{clock.node.name}: the clock is off by {offset_s:+.4f} s, not by {expected_s:+.4f} s")
    return {"read_s": round(offset_s, 6)}


def _near(offset_s: float, expected_s: float) -> bool:
    return abs(offset_s - expected_s) <= TOLERANCE_S
