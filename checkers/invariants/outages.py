"""Measures the share of operations that were served, and the longest outage.

An operation is *served* if it succeeded or was rejected by its object's state, as in "the lock is held". An outage is a
period in which some client is waiting and none is served. It ends with the next served operation, or when the last
client gives up.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import READS, Operation

Times = NDArray[np.int64]
REJECTIONS: Final = frozenset(
    {"mismatch", "held", "not-held", "insufficient", "stale-token", "condition-failed", "wrong-type", "out-of-range"}
)
"""The errors with which a working system rejects a request. These count as served."""
WIDTHS_S: Final = (1, 2, 5, 10, 30, 60, 300, 600, 3600)
MAX_BUCKETS: Final = 120
NS: Final = 1_000_000_000


class Gap(NamedTuple):
    """An outage, with its start and end in nanoseconds since the start of the run."""

    begin: int
    end: int

    @property
    def length(self) -> int:
        return self.end - self.begin


def is_served(op: Operation) -> bool:
    if op.outcome is EventType.OK:
        return True
    error = op.completion.error if op.completion is not None and op.outcome is EventType.FAIL else None
    return error is not None and error.split(":")[0] in REJECTIONS


def is_write(op: Operation) -> bool:
    """Returns True if the operation may change state and therefore goes through the log."""
    if op.f == "txn":
        return any(step[0] != "r" for step in op.invoke.value or ())
    return op.f not in (*READS, "contains", "watch", "catch-up")


def done_ns(op: Operation) -> int:
    """Returns the completion time, or the invocation time if there is no completion."""
    return op.invoke.time if op.completion is None else op.completion.time


def width_s(end_ns: int) -> int:
    """Returns the narrowest bucket width for which the whole run fits in a chart."""
    return next((width for width in WIDTHS_S if end_ns / NS / width <= MAX_BUCKETS), WIDTHS_S[-1])


def served_row(name: str, operations: Sequence[Operation], width: int, end_ns: int) -> dict[str, Any]:
    """Returns the share served, overall and per bucket of `width` seconds (None if empty), and the longest gap."""
    done = np.array([done_ns(op) for op in operations], dtype=np.int64)
    served = np.array([is_served(op) for op in operations], dtype=bool)
    buckets = end_ns // (width * NS) + 1
    ended = np.bincount(done // (width * NS), minlength=buckets)
    good = np.bincount(done[served] // (width * NS), minlength=buckets)
    gap = longest_gap(operations)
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


def longest_gap(operations: Sequence[Operation]) -> Gap:
    if not operations:
        return Gap(0, 0)
    called = np.sort(np.array([op.invoke.time for op in operations], dtype=np.int64))
    done = np.sort(np.array([done_ns(op) for op in operations], dtype=np.int64))
    served = np.sort(np.array([done_ns(op) for op in operations if is_served(op)], dtype=np.int64))
    begins = np.concatenate([called[:1], served])
    ends = np.concatenate([served, done[-1:]])
    waiting = np.searchsorted(called, begins, "right") > np.searchsorted(done, begins, "right")
    next_call = np.append(called, done[-1])[np.searchsorted(called, begins, "right")]
    begins = np.minimum(np.where(waiting, begins, next_call), ends)
    longest = int(np.argmax(ends - begins))
    return Gap(int(begins[longest]), int(ends[longest]))
