"""Measures the recovery time after each fault.

Three times are counted from the event that confirms the heal: to the first response, to the first response to a write,
and to the first second of normal throughput. Normal means at least half the median rate of the fault-free seconds.

If another fault is active during recovery, it is listed under `meanwhile`, and the times are not compared with a limit.
A time during which the load was paused says nothing about the system, and is left out.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest
from operator import attrgetter
from statistics import median
from typing import Any, Final

import numpy as np

from raftstorm.checkers.cluster.fault_intervals import HEAL, NEVER_NS, FaultInterval, injected_faults
from raftstorm.checkers.events import LOAD, Event, EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.outages import NS, Times, idle_periods, is_served, is_write

NORMAL_SHARE: Final = 0.5
TIMES: Final = ("first_ok_ms", "first_write_ms", "normal_ms")
PAUSED_LOAD: Final = "paused load"


Period = tuple[int, int]
"""A beginning and an end, in nanoseconds."""


def load_pauses(nemesis: Sequence[Event]) -> list[Period]:
    """Returns the periods in which the load was set to 0."""
    changes = [event for event in nemesis if event.f == LOAD and event.fault is None and isinstance(event.value, dict)]
    return [
        (change.time, NEVER_NS if following is None else following.time)
        for change, following in zip_longest(changes, changes[1:])
        if change.value.get("per_second") == 0
    ]


def any_overlaps(periods: Sequence[Period], begin_ns: int, end_ns: float) -> bool:
    return any(begin < end_ns and end > begin_ns for begin, end in periods)


class Recovery:
    """Computes recovery times from all operations of a run."""

    def __init__(
        self, operations: Sequence[Operation], nemesis: Sequence[Event], faults: Sequence[FaultInterval] = ()
    ) -> None:
        self.faults = faults or injected_faults(nemesis)
        self.pauses = load_pauses(nemesis)
        self._unmeasured = [*self.pauses, *idle_periods(operations)]
        """The periods in which clients sent no requests."""
        self.last_request_ns = max((op.invoke.time for op in operations), default=0)
        self.last_write_ns = max((op.invoke.time for op in operations if is_write(op)), default=0)

        served = sorted(filter(is_served, operations), key=attrgetter("returned"))
        self._indexes = np.array([op.returned for op in served], dtype=np.int64)
        self._times = np.array([op.done_ns for op in served], dtype=np.int64)
        """The event index and the time of each served operation's response, in order."""
        self._writes = np.flatnonzero([is_write(op) for op in served])
        """The positions of the writes among those responses."""

        self.normal = self._baseline_rate(operations, nemesis)
        """The median operations served per fault-free second, or None if there is no such second."""
        self._normal_threshold = NORMAL_SHARE * (self.normal or 0)
        served_in_next_second = np.searchsorted(self._times, self._times + NS) - np.arange(len(served))
        self._normal_from = np.flatnonzero(served_in_next_second >= self._normal_threshold)
        """The positions of the responses with which a second of normal throughput begins."""

    def _baseline_rate(self, operations: Sequence[Operation], nemesis: Sequence[Event]) -> float | None:
        """Returns the median throughput of the fault-free seconds before the final heal."""
        healed = [event.time for event in nemesis if event.f == HEAL and event.type is EventType.INVOKE]
        seconds = min([self.last_request_ns, *healed]) // NS
        requests = _per_second(np.array([op.invoke.time for op in operations], dtype=np.int64), seconds)
        calm = requests > 0
        for fault in self.faults:
            calm[fault.from_ns // NS : min(fault.until_ns // NS + 1, seconds)] = False
        return float(np.median(_per_second(self._times, seconds)[calm])) if calm.any() else None

    def rows(self) -> list[dict[str, Any]]:
        return [self._row(fault) for fault in self.faults]

    def _row(self, fault: FaultInterval) -> dict[str, Any]:
        row: dict[str, Any] = {"fault": fault.id, "kind": fault.kind, "lifted_s": None, **dict.fromkeys(TIMES)}
        row["meanwhile"] = []
        if fault.healed is None:
            return row
        healed_ns = fault.healed.time
        row["lifted_s"] = round(healed_ns / NS, 3)
        response_ns, write_ns, normal_ns = self._times_after(fault.healed)
        for name, delay_ns in zip(TIMES, (response_ns, write_ns, normal_ns), strict=True):
            was_paused = delay_ns and any_overlaps(self._unmeasured, healed_ns, healed_ns + delay_ns)
            if delay_ns is not None and not was_paused:
                row[name] = round(delay_ns / 1e6, 1)

        recovered_ns = healed_ns + max(response_ns or 0, write_ns or 0)
        for other in self.faults:
            if other is not fault and other.from_ns <= recovered_ns and other.until_ns > healed_ns:
                row["meanwhile"].append(other.id)
        if any_overlaps(self._unmeasured, healed_ns, recovered_ns):
            row["meanwhile"].append(PAUSED_LOAD)
        return row

    def _times_after(self, healed: Event) -> tuple[int | None, int | None, int | None]:
        """Returns the nanoseconds until the first response, the first write, and normal throughput."""
        first = int(np.searchsorted(self._indexes, healed.index))

        def until_next(positions: Times) -> int | None:
            """Returns the time until the first response after the healing that is at one of these positions."""
            found = int(np.searchsorted(positions, first))
            return int(self._times[positions[found]]) - healed.time if found < len(positions) else None

        response_ns = int(self._times[first]) - healed.time if first < len(self._times) else None
        served_in_first_second = int(np.searchsorted(self._times, healed.time + NS)) - first
        normal_ns = 0 if served_in_first_second >= self._normal_threshold else until_next(self._normal_from)
        return response_ns, until_next(self._writes), normal_ns if self.normal else None


def _per_second(times: Times, seconds: int) -> Times:
    counts: Times = np.bincount(times // NS, minlength=seconds)[:seconds]
    return counts


def by_kind(rows: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Returns the number of healed faults of each kind, with the median and maximum of each recovery time."""
    kinds: dict[str, list[dict[str, Any]]] = {}
    for row in rows:
        if row["lifted_s"] is not None:
            kinds.setdefault(row["kind"], []).append(row)
    return [
        {"kind": kind, "lifted": len(healed)} | {name: _median_and_max([row[name] for row in healed]) for name in TIMES}
        for kind, healed in kinds.items()
    ]


def _median_and_max(times_ms: Sequence[float | None]) -> dict[str, float] | None:
    known = sorted(time_ms for time_ms in times_ms if time_ms is not None)
    return {"p50": median(known), "max": known[-1]} if known else None
