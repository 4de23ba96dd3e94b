"""Records the waits by which checkers/overload.py tells an overloaded machine from a slow system.

The harness's own timers show a machine that stands still. They do not show a disk that keeps the servers waiting, and
the kernel favours them over servers that compute. So the meter also reads the kernel's pressure stall information.

A cluster that syncs all the time causes such pressure too. A wait therefore ends with each acknowledged write.
"""

from __future__ import annotations

import multiprocessing
import os
import time
from collections.abc import Callable
from math import inf
from pathlib import Path
from typing import Final

import psutil

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.operations.key_access import written_keys
from raftstorm.checkers.overload import Overload, SchedulingDelay, Waits, overload
from raftstorm.harness.world import World

PERIOD_S: Final = 0.05
MIN_DELAY_S: Final = 0.1
"""Shorter delays are recorded only if they add up to this within a second."""
MIN_WAIT_S: Final = 0.15
DISK_PRESSURE: Final = 0.4
"""The kernel averages over the CPUs, so on two of them, a process that waits beside one that computes gives 0.5."""
CPU_PRESSURE: Final = 0.9


def pressure_s(resource: str) -> float:
    """Returns for how long since the boot some process has waited for "cpu" or "io", or 0 if that is unknown."""
    try:
        some = Path("/proc/pressure", resource).read_text("ascii").splitlines()[0]
    except OSError:
        return 0.0
    return int(some.rpartition("total=")[2]) / 1e6


def _is_one_of_several_workers() -> bool:
    """The workers of a pool are the children of one fork server."""
    return multiprocessing.parent_process() is not None and len(psutil.Process(os.getppid()).children()) > 1


class _Pressure:
    """Joins successive samples with much pressure on one resource into waits."""

    def __init__(self, resource: str, min_share: float, waits: Waits) -> None:
        self._resource, self._min_share, self._waits = resource, min_share, waits
        self._total_s = pressure_s(resource)
        self._length_s = 0.0

    def sample(self, now_s: float, elapsed_s: float, has_written: bool) -> None:
        total_s = pressure_s(self._resource)
        is_waiting = total_s - self._total_s >= self._min_share * elapsed_s and not has_written
        self._total_s = total_s
        if not is_waiting:
            self._length_s = 0.0
            return
        if self._length_s >= MIN_WAIT_S:
            self._waits.pop()  # it has grown
        self._length_s += elapsed_s
        if self._length_s >= MIN_WAIT_S:
            self._waits.append((round(now_s, 3), round(self._length_s, 3)))


class LoadMeter:
    """Until it is started, it reports no overload. The simulator never starts it."""

    def __init__(self, now: Callable[[], int], *, has_local_servers: bool = True) -> None:
        self.delay = SchedulingDelay()
        self._now, self.has_local_servers = now, has_local_servers
        self._pressures: list[_Pressure] = []
        self._sampled_s, self._own_cpu_s = inf, 0.0
        self._unlisted_s = 0.0
        """The short delays of the current second."""
        self._has_written = False

    def start(self) -> None:
        self.delay.by_second = []
        self.delay.has_other_clusters = _is_one_of_several_workers()
        self._sampled_s, self._own_cpu_s = self._now() / 1e9, time.process_time()
        if self.has_local_servers:
            self._pressures = [
                _Pressure("io", DISK_PRESSURE, self.delay.disk_waits),
                _Pressure("cpu", CPU_PRESSURE, self.delay.cpu_waits),
            ]

    async def run(self, world: World) -> None:
        """Samples until it is cancelled."""
        self.start()
        while True:
            await world.sleep(PERIOD_S - (self._now() / 1e9 - self._sampled_s))
            self.sample()

    def observe(self, event: Event) -> None:
        if not self._has_written and event.type is EventType.OK and event.process != NEMESIS:
            self._has_written = bool(written_keys(event))

    def sample(self) -> None:
        """Should be called every `PERIOD_S`. Whatever it takes longer counts as a delay."""
        now_s, own_cpu_s = self._now() / 1e9, time.process_time()
        elapsed_s = now_s - self._sampled_s
        self._add_delay(now_s, elapsed_s, own_cpu_s - self._own_cpu_s)
        for pressure in self._pressures:
            pressure.sample(now_s, elapsed_s, self._has_written)
        self._sampled_s, self._own_cpu_s, self._has_written = now_s, own_cpu_s, False

    def _add_delay(self, now_s: float, elapsed_s: float, own_cpu_s: float) -> None:
        delay, late_s = self.delay, max(elapsed_s - PERIOD_S, 0)
        assert delay.by_second is not None
        own_s = late_s * min(1, own_cpu_s / elapsed_s) if late_s else 0.0
        delay.measured_s += elapsed_s
        delay.total_s += late_s
        delay.own_s += own_s
        if late_s > delay.max_s:
            delay.max_s, delay.own_max_s = late_s, own_s
        if late_s > MIN_DELAY_S:
            delay.by_second.append((round(now_s, 3), round(late_s, 3)))
        else:
            self._unlisted_s += late_s
        if int(now_s) != int(self._sampled_s):
            if self._unlisted_s > MIN_DELAY_S:
                delay.by_second.append((round(now_s, 3), round(self._unlisted_s, 3)))
            self._unlisted_s = 0.0

    def overload_since(self, from_ns: int, *, limit_s: float = inf, stall_s: float = inf) -> Overload | None:
        """Judges the time until now. After a stall, the caller may have woken before the meter."""
        if self._now() / 1e9 > self._sampled_s + PERIOD_S + MIN_DELAY_S:
            self.sample()
        return overload(self.delay, from_ns, self._now(), limit_s=limit_s, stall_s=stall_s)
