"""Measures the share of operations that were served, and the longest outage.

An operation is *served* if it succeeded or was rejected by its object's state, as in "the lock is held". An outage is a
period in which some client is waiting and none is served. It ends with the next served operation, or when the last
client gives up and none tries again soon.

A follower that rejects a request as "not the leader" works as designed, provided that there is a leader. Only the
rejections during an outage count.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftstorm.checkers.events import NOT_LEADER, EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import is_answer, is_read_only

Times = NDArray[np.int64]
WIDTHS_S: Final = (1, 2, 5, 10, 30, 60, 300, 600, 3600)
MAX_BUCKETS: Final = 120
NS: Final = 1_000_000_000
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


def is_served(op: Operation) -> bool:
    return op.outcome is EventType.OK or (op.completion is not None and is_answer(op.completion))


def _failure_code(op: Operation) -> str | None:
    error = op.completion.error if op.completion is not None and op.outcome is EventType.FAIL else None
    return error and error.split(":")[0]


def without_follower_rejections(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Leaves out the "not the leader" rejections that were made while another node served such requests."""
    if not any(_failure_code(op) == NOT_LEADER for op in operations):
        return operations
    kinds = defaultdict(list)  # replicas may serve reads while no node accepts writes
    for op in operations:
        kinds[is_write(op), op.invoke.read].append(op)
    harmless = {op.invoked for own in kinds.values() for op in _follower_rejections(own)}
    return [op for op in operations if op.invoked not in harmless]


def _follower_rejections(operations: Sequence[Operation]) -> Iterator[Operation]:
    """Yields the rejections between two served operations, unless a node that served either failed in between."""
    served = sorted(filter(is_served, operations), key=attrgetter("done_ns"))
    times = [op.done_ns for op in served]
    between = defaultdict(list)
    for op in operations:
        if served and not is_served(op):
            between[bisect_right(times, op.invoke.time)].append(op)
    for position, failed in between.items():
        around = served[max(position - 1, 0) : position + 1]
        leaders = {op.node for op in around}
        brief = len(around) == 2 and around[1].done_ns - around[0].done_ns < BRIEF_NS
        rejected = [op for op in failed if _failure_code(op) == NOT_LEADER]
        if not any(op.node in leaders for op in (rejected if brief else failed)):
            yield from rejected


def is_write(op: Operation) -> bool:
    """Returns True if the operation may change state and therefore goes through the log."""
    return not is_read_only(op.f, op.invoke.value, op.invoke.read)


def width_s(end_ns: int) -> int:
    """Returns the narrowest bucket width for which the whole run fits in a chart."""
    return next((width for width in WIDTHS_S if end_ns / NS / width <= MAX_BUCKETS), WIDTHS_S[-1])


def served_row(
    name: str, operations: Sequence[Operation], width: int, end_ns: int, pauses: Sequence[Gap] = ()
) -> dict[str, Any]:
    """Returns the share served, overall and per bucket of `width` seconds (None if empty), and the longest gap."""
    done = np.array([op.done_ns for op in operations], dtype=np.int64)
    served = np.array([is_served(op) for op in operations], dtype=bool)
    buckets = end_ns // (width * NS) + 1
    ended = np.bincount(done // (width * NS), minlength=buckets)
    good = np.bincount(done[served] // (width * NS), minlength=buckets)
    gap = longest_gap(operations, pauses)
    return {
        "name": name,
        "operations": len(operations),
        "served": int(served.sum()),
        "share": round(float(served.mean()), 5) if len(operations) else None,
        "longest_gap_s": round(gap.length / NS, 3),
        "longest_gap_from_s": round(gap.begin / NS, 3),
        "shares": [
            round(int(part) / int(all_of), 3) if all_of else None for part, all_of in zip(good, ended, strict=True)
        ],
    }


def idle_periods(operations: Sequence[Operation]) -> list[Gap]:
    """Returns when no request was in flight for much longer than the rate explains, as while the cluster heals."""
    called = np.sort(np.array([op.invoke.time for op in operations], dtype=np.int64))
    done = np.sort(np.array([op.done_ns for op in operations], dtype=np.int64))
    usual_ns = np.quantile(np.diff(called), 0.9, method="lower") if len(called) > 1 else 0
    # If the k-th completion precedes the next invocation, no request is in flight between the two.
    idle = np.flatnonzero(called[1:] - done[:-1] > max(IDLE_NS, IDLE_FACTOR * usual_ns))
    return [Gap(int(done[k]), int(called[k + 1])) for k in idle]


def longest_gap(operations: Sequence[Operation], pauses: Sequence[Gap] = ()) -> Gap:
    """Returns the longest outage. It is shortened by the `pauses` of the load, in which nobody could be served."""
    if not operations:
        return Gap(0, 0)
    called = np.sort(np.array([op.invoke.time for op in operations], dtype=np.int64))
    done = np.sort(np.array([op.done_ns for op in operations], dtype=np.int64))
    served = np.sort(np.array([op.done_ns for op in operations if is_served(op)], dtype=np.int64))
    breaks = np.sort(np.append(served, np.array([idle.begin for idle in idle_periods(operations)], dtype=np.int64)))
    begins = np.concatenate([called[:1], breaks])
    ends = np.concatenate([breaks, done[-1:]])
    waiting = np.searchsorted(called, begins, "right") > np.searchsorted(done, begins, "right")
    next_call = np.append(called, done[-1])[np.searchsorted(called, begins, "right")]
    begins = np.minimum(np.where(waiting, begins, next_call), ends)
    paused = sum(np.clip(np.minimum(ends, pause.end) - np.maximum(begins, pause.begin), 0, None) for pause in pauses)
    ends = ends - paused
    longest = int(np.argmax(ends - begins))
    return Gap(int(begins[longest]), int(ends[longest]))
