"""Measures the share of operations that were served, and the longest outage.

An operation is *served* if it took effect or was rejected on its merits (cluster/responses.py). An outage is a time in
which some client is waiting for a node that could answer, and none is served. It ends with the next served operation,
or when the last client gives up, if the system serves again as soon as another one tries.

A follower that rejects a request as "not the leader" works as designed, provided that there is a leader. Only the
rejections during an outage count. So do its other errors, because it gets such requests only in order to be tested.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftstorm.checkers.cluster.fault_intervals import NEVER_NS, FaultInterval
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.quorum import reaches_majority
from raftstorm.checkers.cluster.responses import is_redirected, is_write
from raftstorm.checkers.cluster.service_columns import ServiceColumns
from raftstorm.checkers.cluster.tolerance import STOPPING
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.event_columns import Mask
from raftstorm.checkers.units import NS

Times = NDArray[np.int64]
WIDTHS_S: Final = (1, 2, 5, 10, 30, 60, 300, 600, 3600)
MAX_BUCKETS: Final = 120
WRITES: Final = "writes"
IDLE_NS: Final = NS
IDLE_FACTOR: Final = 5
BRIEF_NS: Final = NS // 2
"""An error from a leader that serves again within this time, such as a transaction conflict, is no outage."""


class Gap(NamedTuple):
    """An outage, with its start and end in nanoseconds since the start of the run."""

    begin: int
    end: int

    @property
    def length(self) -> int:
        return self.end - self.begin


def without_follower_rejections(table: ServiceColumns) -> ServiceColumns:
    """Leaves out the "not the leader" rejections that were made while another node served such requests."""
    redirected = table.answers(is_redirected)
    is_harmless = np.zeros(len(table), np.bool_)
    # Replicas may serve reads while no node accepts writes, so each access is judged by itself.
    for access in table.take(redirected).operations.tally(_access):
        rows = np.flatnonzero(table.answers(partial(_has_access, access)))
        is_harmless[rows] = _follower_rejections(table.take(rows), redirected[rows])
    return table.take(~is_harmless) if is_harmless.any() else table


def _access(op: Operation) -> tuple[bool, str | None]:
    return is_write(op), op.invoke.read


def _has_access(access: tuple[bool, str | None], op: Operation) -> bool:
    return _access(op) == access


def _follower_rejections(table: ServiceColumns, redirected: Mask) -> Mask:
    """Marks the other nodes' failures between two served operations, unless a node that served either failed too."""
    served = table.take(table.served)
    if not served:
        return table.served
    served = served.take(np.argsort(served.done, kind="stable"))
    # Each request falls into a gap between two served operations. The first and the last gap have only one.
    gap = served.done.searchsorted(table.called, "right")
    before, after = np.maximum(gap - 1, 0), np.minimum(gap, len(served) - 1)
    is_brief = (before != after) & (served.done[after] - served.done[before] < BRIEF_NS)
    is_to_leader = (table.node == served.node[before]) | (table.node == served.node[after])
    has_leader_failed = np.zeros(len(served) + 1, np.bool_)
    has_leader_failed[gap[~table.served & is_to_leader & (redirected | ~is_brief)]] = True
    is_harmless: Mask = ~table.served & ~is_to_leader & ~has_leader_failed[gap]
    return is_harmless


def width_s(end_ns: int) -> int:
    """Returns the narrowest bucket width for which the whole run fits in a chart."""
    return next((width for width in WIDTHS_S if end_ns / NS / width <= MAX_BUCKETS), WIDTHS_S[-1])


def served_row(
    name: str,
    operations: Sequence[Operation],
    width: int,
    end_ns: int,
    pauses: Sequence[Gap] = (),
    faults: Sequence[FaultInterval] = (),
) -> dict[str, Any]:
    """Returns the share served, overall and per bucket of `width` seconds (None if empty), and the longest gap.

    Probes are no part of the load, and only show how long an outage of the load went on."""
    table = ServiceColumns.of(operations)
    done, served, is_load = table.done, table.served, ~table.probes
    needed = _without_needless_probes(done, served, is_load)
    responses = _response_times(table.take(needed), of_writes=name == WRITES)
    asked = _when_answerable(table, faults)
    needed = needed[(asked <= done)[needed] | served[needed]]
    gap = _longest_gap(np.minimum(asked, done)[needed], done[needed], responses, pauses)
    done, served = done[is_load], served[is_load]
    buckets = end_ns // (width * NS) + 1
    ended = np.bincount(done // (width * NS), minlength=buckets)
    good = np.bincount(done[served] // (width * NS), minlength=buckets)
    return {
        "name": name,
        "operations": len(done),
        "served": int(served.sum()),
        "share": round(float(served.mean()), 5) if len(done) else None,
        "longest_gap_s": round(gap.length / NS, 3),
        "longest_gap_from_s": round(gap.begin / NS, 3),
        "shares": [
            round(int(part) / int(all_of), 3) if all_of else None for part, all_of in zip(good, ended, strict=True)
        ],
    }


def _when_answerable(table: ServiceColumns, faults: Sequence[FaultInterval]) -> Times:
    """Returns since when each request was waiting for a node that no fault kept away, unless all nodes were away."""
    done, asked = table.done, table.called.copy()
    nodes, longest_ns = {node for node in table.by_node() if node}, (done - asked).max(initial=0)
    by_time = PeriodIndex(faults, lambda fault: (fault.from_ns, fault.until_ns))

    def away(fault: FaultInterval) -> set[str]:
        cut, stopped = set(fault.names("cut")), fault.names("targets") if fault.effects & STOPPING else ()
        return {node for node in nodes if node in stopped or not reaches_majority(node, nodes, cut)}

    order = np.argsort(done, kind="stable")
    for fault in faults:
        absent, concurrent = away(fault), by_time.overlapping(fault.from_ns, fault.until_ns)
        if absent and nodes.difference(*map(away, concurrent)):
            first, last = done.searchsorted([fault.from_ns, fault.until_ns + longest_ns], sorter=order)
            is_absent = np.array([node in absent for node in table.nodes])
            hit = order[first:last][is_absent[table.node[order[first:last]]]]
            asked[hit] = np.maximum(asked[hit], fault.release(NEVER_NS).earliest)
    return asked


def _response_times(table: ServiceColumns, *, of_writes: bool) -> Times:
    return table.served_writes().done if of_writes else table.done[table.served]


def _without_needless_probes(done: Times, served: NDArray[np.bool_], is_load: NDArray[np.bool_]) -> Times:
    """Returns the positions of the load, and of the probes that follow a failure of the load, up to one that works."""
    order = np.argsort(done, kind="stable")
    latest_load, latest_served = (
        np.maximum.accumulate(mask[order] * np.arange(1, len(done) + 1)) for mask in (is_load, served)
    )
    was_failing = np.append(False, latest_load > latest_served)[:-1]
    needed: Times = order[is_load[order] | was_failing]
    return needed


def idle_periods(operations: Sequence[Operation]) -> list[Gap]:
    """Returns when no request was in flight for much longer than the rate explains, as while the cluster heals."""
    table = ServiceColumns.of(operations)
    return _idle_periods(np.sort(table.called), np.sort(table.done))


def _idle_periods(called: Times, done: Times) -> list[Gap]:
    usual_ns = np.quantile(np.diff(called), 0.9, method="lower") if len(called) > 1 else 0
    # If the k-th completion precedes the next invocation, no request is in flight between the two.
    idle = np.flatnonzero(called[1:] - done[:-1] > max(IDLE_NS, IDLE_FACTOR * usual_ns))
    return [Gap(int(done[k]), int(called[k + 1])) for k in idle]


def longest_gap(operations: Sequence[Operation], pauses: Sequence[Gap] = (), *, of_writes: bool = False) -> Gap:
    """Returns the longest outage. It is shortened by the `pauses` of the load, in which nobody could be served.

    A rejection does not end an outage `of_writes`."""
    table = ServiceColumns.of(operations)
    return _longest_gap(table.called, table.done, _response_times(table, of_writes=of_writes), pauses)


def _longest_gap(called: Times, done: Times, served: Times, pauses: Sequence[Gap]) -> Gap:
    if not len(called):
        return Gap(0, 0)
    called, done, served = np.sort(called), np.sort(done), np.sort(served)
    idle = [
        begin
        for begin, end in _idle_periods(called, done)
        if served.searchsorted(end) < served.searchsorted(end + IDLE_NS)
    ]
    breaks = np.sort(np.append(served, np.array(idle, dtype=np.int64)))
    begins = np.concatenate([called[:1], breaks])
    ends = np.concatenate([breaks, done[-1:]])
    waiting = np.searchsorted(called, begins, "right") > np.searchsorted(done, begins, "right")
    next_call = np.append(called, done[-1])[np.searchsorted(called, begins, "right")]
    begins = np.minimum(np.where(waiting, begins, next_call), ends)
    paused = np.zeros_like(ends)
    for pause in pauses:
        near = slice(ends.searchsorted(pause.begin), begins.searchsorted(pause.end))
        paused[near] += np.minimum(ends[near], pause.end) - np.maximum(begins[near], pause.begin)
    ends = ends - paused
    longest = int(np.argmax(ends - begins))
    return Gap(int(begins[longest]), int(ends[longest]))
