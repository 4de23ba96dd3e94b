"""Decides how many real clusters a machine can run at once. An overloaded machine makes healthy servers look slow.

Servers in containers are not our child processes, so the whole machine is measured. That overestimates what a run
needs when other programs are busy too, which errs towards fewer clusters.
"""

from __future__ import annotations

import os
import time
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence
from math import floor
from typing import Final, NamedTuple

import psutil

from raftstorm.harness.checking.time_budgets import available_cpus

MAX_UTILIZATION: Final = 0.75
"""The rest is left for bursts, such as an election or the start of a cluster."""
SEARCH_UTILIZATION: Final = 0.95
"""A search adapts its timeouts to the machine, and gains more from another cluster than it loses by slower ones."""
SUFFICIENT_SHARE: Final = 0.45
"""A search starts another cluster if this share of what one cluster needs is free. The others then slow down a bit."""
MIN_CPUS_PER_RUN: Final = 0.1
CLUSTERS_PER_CPU: Final = 3
"""The most that a search runs unless --jobs is given."""
MIN_MEASURED_S: Final = 300.0
"""The rate of episodes with some number of clusters counts once the runs that measured it add up to this time."""
CLEARLY_MORE: Final = 1.2
"""Episodes differ in length, so two rates may differ by this factor by chance."""
RECENT_RUNS: Final = 30
"""The throughput of older runs is forgotten, so that a number of clusters that did badly gets another try."""
MEASUREMENT_S: Final = 5.0
MAX_ADDED_JOBS: Final = 2
"""A CPU measurement of MEASUREMENT_S adds at most this many jobs, because it may have seen only a quiet time, and
leaves out the cost of starting clusters."""
BACK_OFF_S: Final = 30.0
"""After an overload, no cluster is added or dropped for this long. It doubles each time, since a cluster that is added
and soon dropped again costs more than it plays."""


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

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._started_s

    def read(self) -> CpuUse:
        busy = (_busy_cpu_s() - self._busy_s) / self.elapsed_s
        return CpuUse(available_cpus(), busy, os.getloadavg()[0])


def affordable_jobs(use: CpuUse, running: float, cap: int | None = None, *, searching: bool = False) -> int:
    """Returns how many runs a machine should execute at once, given its `use` while it executed `running` of them.

    `running` may be an average. The result is at least one, and at most twice `running`, because the next runs may be
    heavier. A search may grow fourfold, because its first run is among its heaviest."""
    cpus_per_run = max(use.busy / running, MIN_CPUS_PER_RUN)
    if searching:
        # This ignores the load average, because that also counts the servers that wait for a slow disk.
        spare_cpus = SEARCH_UTILIZATION * use.available - use.busy
        if spare_cpus > 0:  # so that `floor` below rounds up from SUFFICIENT_SHARE
            spare_cpus += (1 - SUFFICIENT_SHARE) * cpus_per_run
    else:
        spare_cpus = MAX_UTILIZATION * use.available - max(use.busy, use.load)
    max_growth = 4 if searching else 2
    jobs = floor(min(running + spare_cpus / cpus_per_run, max_growth * running))
    return max(1, min(jobs, cap) if cap else jobs)


class RunThroughput(NamedTuple):
    """A run of a search, in which `episodes` (short sequences of faults) took effect while `clusters` were running."""

    clusters: int
    episodes: int
    seconds: float


def productive_jobs(affordable: int, runs: Iterable[RunThroughput]) -> int:
    """Returns `affordable`, unless fewer clusters have completed clearly more episodes per minute.

    That happens when the servers starve of something other than CPU time, such as a shared disk."""
    episodes: Counter[int] = Counter()
    seconds: defaultdict[int, float] = defaultdict(float)
    for run in runs:
        episodes[run.clusters] += run.episodes
        seconds[run.clusters] += run.seconds
    measured = [clusters for clusters in seconds if clusters <= affordable and seconds[clusters] >= MIN_MEASURED_S]
    if not measured:
        return affordable
    # Each run counts only its own episodes, so the machine's rate is that of one run times the number of clusters.
    rates = {clusters: clusters * episodes[clusters] / seconds[clusters] for clusters in measured}
    fastest, largest = max(rates, key=rates.__getitem__), max(measured)
    return fastest if rates[fastest] > CLEARLY_MORE * rates[largest] else affordable


class ClusterLimit:
    """Sets `jobs`, the number of clusters to run at once on all machines, from their CPU use and their throughput.

    It is at most `most`, or exactly that if it `is_fixed`. `searching` is as for `affordable_jobs`."""

    def __init__(self, most: int, machines: int = 1, *, is_fixed: bool = False, searching: bool = False) -> None:
        self.most = most
        self.jobs = most if is_fixed else min(machines, most)
        self.throughput: deque[RunThroughput] = deque(maxlen=RECENT_RUNS)
        """A search adds that of its runs."""
        self._machines = machines
        self._is_fixed = is_fixed
        self._searching = searching
        self._meter: CpuMeter | None = None
        self._backs_off_until_s = 0.0
        self._back_off_s = BACK_OFF_S

    def adjust(self, cpu: CpuUse, running: float) -> None:
        """`cpu` was measured on one machine, while all machines together had `running` clusters."""
        if not self._is_fixed and time.monotonic() >= self._backs_off_until_s:
            per_machine = affordable_jobs(cpu, max(1, running / self._machines), searching=self._searching)
            self.jobs = productive_jobs(min(self._machines * per_machine, self.most), self.throughput)

    def during_runs(self, are_in_main_phase: Sequence[bool]) -> None:
        """Measures once all clusters have been in their main phase for a while, since runs end too seldom.

        Starting and checking a cluster take more CPU, but only briefly."""
        running = len(are_in_main_phase)
        if running < self.jobs or not all(are_in_main_phase):
            self._meter = None
        elif self._meter is None:
            self._meter = CpuMeter()
        elif self._meter.elapsed_s >= MEASUREMENT_S:
            self.adjust(self._meter.read(), running)
            self.jobs = min(self.jobs, running + MAX_ADDED_JOBS)
            self._meter = None

    def back_off(self, running: int, *, may_be_brief: bool) -> None:
        """Reacts to faults or polls that were late. That `may_be_brief` while a cluster is starting or ending."""
        now_s = time.monotonic()
        if self._is_fixed or now_s < self._backs_off_until_s:
            return
        if may_be_brief:
            self.jobs = min(self.jobs, running)
        else:
            # With a CPU for each cluster, the cause is elsewhere, and fewer clusters would only take longer.
            self.jobs = min(self.jobs, running - 1 if running > available_cpus() else running)
            self._backs_off_until_s = now_s + self._back_off_s
            self._back_off_s *= 2

    def lower_to(self, most: int) -> None:
        self.most = max(1, min(self.most, most))
        self.jobs = min(self.jobs, self.most)


def _busy_cpu_s() -> float:
    """Returns the CPU time of all processes since boot. A guest's time is already part of the user time."""
    times = psutil.cpu_times()._asdict()
    return float(sum(seconds for use, seconds in times.items() if use not in ("idle", "iowait", "guest", "guest_nice")))
