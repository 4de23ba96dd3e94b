"""Measures the recovery time after each fault.

Three times are counted from the event that confirms the heal: to the first response, to the first response to a write,
and to the first second of normal throughput. Normal means at least half the median rate of the fault-free seconds.

If another fault is active during recovery, it is listed under `meanwhile`, and the times are not compared with a limit.
A time during which the load was paused says nothing about the system, and is left out.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest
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
        served = sorted(
            (op.completion.index, op.done_ns, is_write(op))
            for op in operations
            if op.completion is not None and is_served(op)
        )
        self._indexes = np.array([index for index, _, _ in served], dtype=np.int64)
        self._times = np.array([time_ns for _, time_ns, _ in served], dtype=np.int64)
        self._writes = np.flatnonzero(np.array([write for _, _, write in served], dtype=bool))
        calls = [(op.invoke.time, is_write(op)) for op in operations]
        self.last_calls_ns = (
            max((time_ns for time_ns, _ in calls), default=0),
            max((time_ns for time_ns, write in calls if write), default=0),
        )
        """When the last operation was called, and the last write."""
        self.normal = self._baseline_rate(operations, nemesis)
        """The median operations served per fault-free second, or None if there is no such second."""
        per_second = np.searchsorted(self._times, self._times + NS) - np.arange(len(self._times))
        self._normal_from = (
            np.flatnonzero(per_second >= self._normal_threshold()) if self.normal else np.array([], dtype=np.int64)
        )

    def _normal_threshold(self) -> float:
        return NORMAL_SHARE * (self.normal or 0)

    def _baseline_rate(self, operations: Sequence[Operation], nemesis: Sequence[Event]) -> float | None:
        """Returns the median throughput of the fault-free seconds before the final heal."""
        healed = [event.time for event in nemesis if event.f == HEAL and event.type is EventType.INVOKE]
        seconds = min([self.last_calls_ns[0], *healed]) // NS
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
        row["lifted_s"] = round(fault.healed.time / NS, 3)
        times_ns = dict(zip(TIMES, self._times_after(fault.healed), strict=True))
        row |= {name: None if time_ns is None else round(time_ns / 1e6, 1) for name, time_ns in times_ns.items()}
        responses = [time_ns for name, time_ns in times_ns.items() if name != "normal_ms" and time_ns is not None]
        until_ns = fault.healed.time + max(responses, default=0)
        row["meanwhile"] = [
            other.id
            for other in self.faults
            if other is not fault and other.from_ns <= until_ns and other.until_ns > fault.healed.time
        ]
        for name, time_ns in times_ns.items():
            if time_ns and self._was_paused(fault.healed.time, fault.healed.time + time_ns):
                row[name] = None
        if self._was_paused(fault.healed.time, until_ns):
            row["meanwhile"].append(PAUSED_LOAD)
        return row

    def _was_paused(self, begin_ns: int, end_ns: int) -> bool:
        return any_overlaps(self._unmeasured, begin_ns, end_ns)

    def _times_after(self, end: Event) -> tuple[int | None, int | None, int | None]:
        """Returns the nanoseconds until the first response, the first write, and normal throughput."""
        first = int(np.searchsorted(self._indexes, end.index))
        write = int(np.searchsorted(self._writes, first))
        response_ns = int(self._times[first]) - end.time if first < len(self._times) else None
        write_ns = int(self._times[self._writes[write]]) - end.time if write < len(self._writes) else None
        return response_ns, write_ns, self._normal_after(end.time, first)

    def _normal_after(self, end_ns: int, first: int) -> int | None:
        if not self.normal:
            return None
        at_once = int(np.searchsorted(self._times, end_ns + NS)) - first
        if at_once >= self._normal_threshold():
            return 0
        position = int(np.searchsorted(self._normal_from, first))
        return int(self._times[self._normal_from[position]]) - end_ns if position < len(self._normal_from) else None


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
        {"kind": kind, "lifted": len(own)} | {name: _median_and_max([row[name] for row in own]) for name in TIMES}
        for kind, own in kinds.items()
    ]


def _median_and_max(times_ms: Sequence[float | None]) -> dict[str, float] | None:
    known = sorted(time_ms for time_ms in times_ms if time_ms is not None)
    return {"p50": median(known), "max": known[-1]} if known else None
