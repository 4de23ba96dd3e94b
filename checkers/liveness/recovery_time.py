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
from numpy.typing import ArrayLike

from raftstorm.checkers.cluster.fault_intervals import HEAL, NEVER_NS, FaultInterval, injected_faults
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.service_columns import ServiceColumns
from raftstorm.checkers.events import LOAD, Event, EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.liveness.outages import Times, idle_periods
from raftstorm.checkers.units import NS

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


class _Responses:
    """The responses to a set of served operations, in order."""

    def __init__(self, indexes: Times, times: Times) -> None:
        self._indexes = indexes
        self.times = times

    def where(self, mask: ArrayLike) -> _Responses:
        positions = np.flatnonzero(mask)
        return _Responses(self._indexes[positions], self.times[positions])

    def delay_after(self, event: Event) -> int | None:
        """Returns the nanoseconds from an event until the next response, or None if there is none."""
        position = int(np.searchsorted(self._indexes, event.index))
        return int(self.times[position]) - event.time if position < len(self.times) else None

    def count_in_second_after(self, event: Event) -> int:
        return int(np.searchsorted(self.times, event.time + NS) - np.searchsorted(self._indexes, event.index))


class Recovery:
    """Computes recovery times from all operations of a run."""

    def __init__(
        self, operations: Sequence[Operation], nemesis: Sequence[Event], faults: Sequence[FaultInterval] = ()
    ) -> None:
        self.faults = faults or injected_faults(nemesis)
        self._by_time = PeriodIndex(self.faults, attrgetter("from_ns", "until_ns"))
        self.pauses = load_pauses(nemesis)
        table = ServiceColumns.of(operations)
        self._periods_without_load = PeriodIndex(sorted([*self.pauses, *idle_periods(table)]), lambda each: each)
        self.last_request_ns = int(table.called.max(initial=0))
        self.last_write_ns = int(table.called[table.writes].max(initial=0))

        served = table.take(table.served)
        served = served.take(np.argsort(served.returned, kind="stable"))
        self._responses = _Responses(served.returned, served.done)
        writes = served.served_writes()
        self._write_responses = _Responses(writes.returned, writes.done)
        self.normal = self._baseline_rate(table.called, nemesis)
        """The median operations served per fault-free second, or None if there is no such second."""
        times = self._responses.times
        in_next_second = np.searchsorted(times, times + NS) - np.arange(len(times))
        self._starts_of_normal_seconds = self._responses.where(in_next_second >= NORMAL_SHARE * (self.normal or 0))

    def _baseline_rate(self, called: Times, nemesis: Sequence[Event]) -> float | None:
        """Returns the median throughput of the fault-free seconds before the final heal."""
        healed = [event.time for event in nemesis if event.f == HEAL and event.type is EventType.INVOKE]
        seconds = min([self.last_request_ns, *healed]) // NS
        requests = _per_second(called, seconds)
        is_measured = requests > 0
        for fault in self.faults:
            is_measured[fault.from_ns // NS : min(fault.until_ns // NS + 1, seconds)] = False
        if not is_measured.any():
            return None
        return float(np.median(_per_second(self._responses.times, seconds)[is_measured]))

    def rows(self) -> list[dict[str, Any]]:
        return [self._row(fault) for fault in self.faults]

    def _row(self, fault: FaultInterval) -> dict[str, Any]:
        healed = fault.healed
        if healed is None:
            return {"fault": fault.id, "kind": fault.kind, "lifted_s": None, **dict.fromkeys(TIMES), "meanwhile": []}
        response_delay_ns = self._responses.delay_after(healed)
        write_delay_ns = self._write_responses.delay_after(healed)
        recovered_ns = healed.time + max(response_delay_ns or 0, write_delay_ns or 0)
        meanwhile = [each.id for each in self._by_time.overlapping(healed.time + 1, recovered_ns)]
        if self._was_paused(healed.time, recovered_ns):
            meanwhile.append(PAUSED_LOAD)
        return {
            "fault": fault.id,
            "kind": fault.kind,
            "lifted_s": round(healed.time / NS, 3),
            "first_ok_ms": self._ms_unless_paused(healed, response_delay_ns),
            "first_write_ms": self._ms_unless_paused(healed, write_delay_ns),
            "normal_ms": self._ms_unless_paused(healed, self._delay_until_normal(healed)),
            "meanwhile": meanwhile,
        }

    def _was_paused(self, begin_ns: int, end_ns: int) -> bool:
        return any(self._periods_without_load.overlapping(begin_ns + 1, end_ns - 1))

    def _delay_until_normal(self, healed: Event) -> int | None:
        if not self.normal:
            return None
        if self._responses.count_in_second_after(healed) >= NORMAL_SHARE * self.normal:
            return 0
        return self._starts_of_normal_seconds.delay_after(healed)

    def _ms_unless_paused(self, healed: Event, delay_ns: int | None) -> float | None:
        if delay_ns is None:
            return None
        was_paused = delay_ns != 0 and self._was_paused(healed.time, healed.time + delay_ns)
        return None if was_paused else round(delay_ns / 1e6, 1)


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
