"""Decides whether the machine was too busy during an interval. Runs, scenarios and nights all ask `overload`.

A server that gets no time looks just like one that is stuck. So a run records three kinds of wait (see
harness/world/load_meter.py), and what did not happen in an interval proves nothing if one of them took too much of it.
Overload never explains a wrong result, since a correct server gives none, however slow it is.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import ceil, inf
from typing import Final, NamedTuple

import msgspec

MAX_LATE_SHARE: Final = 0.2
"""A stall may also cost an election, which takes a few times as long as the shortest stall that causes one. An idle
machine wakes the harness about 3% late."""
MAX_CPU_SHARE: Final = 0.8
"""Processes that compete for CPU time slow each other down, but none of them stops."""
SERVER_SHARE: Final = 1 / 3
"""Servers that get this share of the CPU time that they could use are not starved, whoever else has to wait."""
MAX_DELAY_S: Final = 1.0
"""A single wait of this length is worth a warning."""
OVERLOADED: Final = "overloaded"
"""The detail of a result that is unknown because of overload."""

Waits = list[tuple[float, float]]
"""The end and the length of each wait, in seconds of the run."""


class SchedulingDelay(msgspec.Struct):
    """How late the harness woke from short sleeps during `measured_s` of a run, and what else had to wait."""

    measured_s: float = 0.0
    total_s: float = 0.0
    max_s: float = 0.0
    by_second: Waits | None = None
    """Each long delay, and the sum of the short ones in each second that had many. None if not recorded."""
    own_s: float = 0.0
    """The part of `total_s` in which the harness itself was computing."""
    own_max_s: float = 0.0
    """The same part of `max_s`."""
    disk_waits: Waits = []
    """The periods in which processes were waiting for a disk, and no write was acknowledged."""
    cpu_waits: Waits = []
    """The same for a CPU."""
    server_cpu: Waits = []
    """The CPU time of the servers in each second with waits: that of the busiest, or that of all for each CPU."""
    has_other_clusters: bool = False
    """True if the same command was running other clusters on this machine."""

    def has_waits_since(self, time_s: float) -> bool:
        """Returns whether a timer was late or a process waited for a CPU."""
        return any(waits and waits[-1][0] >= time_s for waits in (self.by_second, self.cpu_waits))

    def servers_have_run(self, from_ns: int, until_ns: int, limit_s: float = inf) -> bool:
        """Returns whether the servers had their share of the CPU time, or as much as fits into `limit_s`."""
        from_s, until_s = from_ns / 1e9, until_ns / 1e9
        used_s = sum(_overlaps(self.server_cpu, from_s, until_s))
        return used_s > min(SERVER_SHARE * (until_s - from_s), limit_s)

    @property
    def is_self_inflicted(self) -> bool:
        """True if the harness's own CPU time accounts for most of its delay."""
        if self.total_s > MAX_LATE_SHARE * self.measured_s:
            return self.own_s > self.total_s / 2
        return self.own_max_s > self.max_s / 2

    def stalls(self) -> list[tuple[int, int]]:
        """Returns the beginning and the end, in nanoseconds, of each period in which a server may have stood still."""
        waits = [*(self.by_second or ()), *self.disk_waits]
        return [(round((end_s - length_s) * 1e9), round(end_s * 1e9)) for end_s, length_s in waits]


class Overload(NamedTuple):
    wait: str
    """Who waited for what."""
    waited_s: float
    of_s: float
    longest_s: float

    def __str__(self) -> str:
        return f"{self.wait} for {self.waited_s:.1f} s of {self.of_s:.1f} s, up to {self.longest_s:.2f} s at once"

    def excuse(self, failure: str) -> str:
        return f"{failure}, but the machine was overloaded: {self}"


LATE_TIMERS: Final = "the harness was kept waiting"


def overload(
    delay: SchedulingDelay | None, from_ns: int, until_ns: int, *, limit_s: float = inf, stall_s: float = inf
) -> Overload | None:
    """Returns the waits that may explain what did not happen in an interval, or None if there are none.

    If it should have happened within `limit_s`, one calm period of that length is proof enough, and so is the CPU time
    of the servers. If a single stall can have upset it, `stall_s` is the shortest one that can."""
    if delay is None:
        return None
    if delay.by_second is None:
        return _of_whole_run(delay)
    if limit_s < inf and delay.servers_have_run(from_ns, until_ns, limit_s):
        # No client runs while the harness stands still, whatever the servers do.
        long_s = min(stall_s, MAX_DELAY_S)
        stalls = [(end_s, length_s) for end_s, length_s in delay.by_second if length_s > long_s]
        delay = msgspec.structs.replace(delay, by_second=stalls, cpu_waits=[])
    from_s, until_s = from_ns / 1e9, until_ns / 1e9
    if not all(_in_period(delay, *period, stall_s) for period in _periods(from_s, until_s, limit_s)):
        return None
    return _in_period(delay, from_s, until_s, stall_s) or _in_period(delay, until_s - limit_s, until_s, stall_s)


def _of_whole_run(delay: SchedulingDelay) -> Overload | None:
    is_often_late = delay.total_s > MAX_LATE_SHARE * max(delay.measured_s, MAX_DELAY_S)
    if is_often_late or delay.max_s > MAX_DELAY_S:
        return Overload(LATE_TIMERS, delay.total_s, delay.measured_s, delay.max_s)
    return None


def _periods(from_s: float, until_s: float, length_s: float) -> Iterator[tuple[float, float]]:
    """Yields overlapping periods of this length that cover an interval, beginning with the last."""
    if until_s - from_s <= length_s:
        yield from_s, until_s
        return
    step_s = length_s / 4
    for number in range(ceil((until_s - from_s - length_s) / step_s)):
        end_s = until_s - number * step_s
        yield end_s - length_s, end_s
    yield from_s, from_s + length_s


def _in_period(delay: SchedulingDelay, from_s: float, until_s: float, stall_s: float) -> Overload | None:
    kinds = (
        (LATE_TIMERS, delay.by_second or [], MAX_LATE_SHARE, stall_s),
        ("processes waited for a disk", delay.disk_waits, MAX_LATE_SHARE, stall_s),
        ("processes waited for a CPU", delay.cpu_waits, MAX_CPU_SHARE, inf),
    )
    for wait, waits, max_share, max_wait_s in kinds:
        lengths_s = _overlaps(waits, from_s, until_s)
        if lengths_s and (sum(lengths_s) > max_share * (until_s - from_s) or max(lengths_s) > max_wait_s):
            return Overload(wait, sum(lengths_s), until_s - from_s, max(lengths_s))
    return None


def _overlaps(waits: Waits, from_s: float, until_s: float) -> Sequence[float]:
    overlaps_s = (min(end_s, until_s) - max(end_s - length_s, from_s) for end_s, length_s in waits)
    return [length_s for length_s in overlaps_s if length_s > 0]
