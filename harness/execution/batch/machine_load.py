"""Decides how many real clusters a machine can run at once. An overloaded machine makes healthy servers look slow.

Servers in containers are not our child processes, so the whole machine is measured. That overestimates what a run
needs when other programs are busy too, which errs towards fewer clusters.
"""

from __future__ import annotations

import os
import time
from math import floor
from pathlib import Path
from typing import Final, NamedTuple

from raftstorm.harness.run.checking.time_budgets import available_cpus

MAX_UTILIZATION: Final = 0.75
"""The rest is left for bursts, such as an election or the start of a cluster."""
SEARCH_UTILIZATION: Final = 0.95
"""A search adapts its timeouts to the machine, and gains more from another cluster than it loses by slower ones."""
SUFFICIENT_SHARE: Final = 0.6
"""A search starts another cluster if this share of its CPU is free. Clients slow down with their servers."""
MIN_CPUS_PER_RUN: Final = 0.1


class CpuUse(NamedTuple):
    """A measurement of one machine, in CPUs."""

    available: int
    busy: float
    """The average during the measurement."""
    load: float
    """The load average at its end, which includes the processes that wait for a CPU."""


class CpuMeter:
    """Measures this machine from the meter's creation until `read`. Create it where the run executes."""

    def __init__(self) -> None:
        self._started_s, self._busy_s = time.monotonic(), _busy_cpu_s()

    def read(self) -> CpuUse:
        load, busy_s = os.getloadavg()[0], _busy_cpu_s()
        if busy_s is None or self._busy_s is None:
            return CpuUse(available_cpus(), load, load)
        return CpuUse(available_cpus(), (busy_s - self._busy_s) / (time.monotonic() - self._started_s), load)


def affordable_jobs(use: CpuUse, running: float, cap: int | None = None, *, searching: bool = False) -> int:
    """Returns how many runs a machine should execute at once, given its `use` while it executed `running` of them.

    That may be an average. The result is at least one, and at most doubles, because the next runs may be heavier."""
    cpus_per_run = max(use.busy / running, MIN_CPUS_PER_RUN)
    if searching:  # the load average also counts the servers that wait for a slow disk
        spare_cpus = SEARCH_UTILIZATION * use.available - use.busy
        if spare_cpus > 0:
            spare_cpus += (1 - SUFFICIENT_SHARE) * cpus_per_run
    else:
        spare_cpus = MAX_UTILIZATION * use.available - max(use.busy, use.load)
    jobs = floor(min(running + spare_cpus / cpus_per_run, 2 * running))
    return max(1, min(jobs, cap or jobs))


def _busy_cpu_s() -> float | None:
    """Returns the CPU time of all processes since boot, or None if the system does not say."""
    try:
        fields = Path("/proc/stat").read_text("ascii").split(maxsplit=9)
        user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, fields[1:9])
    except (OSError, ValueError):
        return None
    return (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")
