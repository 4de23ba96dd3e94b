"""Makes a failure of liveness unknown if the machine was overloaded while the system should have made progress."""

from __future__ import annotations

from math import inf
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.history import History
from raftstorm.checkers.overload import MAX_DELAY_S, OVERLOADED, Overload, overload
from raftstorm.checkers.promises import judged_by, promise_of
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MISSED_LIMITS: Final = (NO_RECOVERY, STUCK_NODE, STALLED, "several-leaders", "slow-recovery", "long-gap")
"""The kinds of anomaly whose details have the interval in which something did not happen."""
LATE_REPLICAS: Final = ("diverged", "not-converged", "no-agreement")
"""These say that final reads were still wrong when the wait for convergence ended."""
LOW_AVAILABILITY: Final = "too-little-served"


def without_overloaded(result: Result, history: History, run: RunOutline) -> Result:
    """Leaves out the anomalies that overload may explain. The result is unknown if no other remains."""
    overloads = [_overload_during(anomaly, history, run) for anomaly in result.anomalies]
    if not any(overloads):
        return result
    proven = [anomaly for anomaly, found in zip(result.anomalies, overloads, strict=True) if not found]
    if proven:
        return replace(result, anomalies=proven)
    assert overloads[0] is not None
    promises = dict.fromkeys([*judged_by(result), *(promise_of(anomaly, result) for anomaly in result.anomalies)])
    reason = overloads[0].excuse(result.anomalies[0].text)
    details = result.details | {OVERLOADED: True}
    return replace(result, verdict=Verdict.UNKNOWN, anomalies=[], reason=reason, promises=(*promises,), details=details)


def _overload_during(anomaly: Anomaly, history: History, run: RunOutline) -> Overload | None:
    details = anomaly.details
    if anomaly.kind == LOW_AVAILABILITY:  # a share of all requests, which one stall can spoil
        length_s = (details["until"] - details["time"]) / 1e9
        return overload(run.delay, details["time"], details["until"], limit_s=length_s, stall_s=MAX_DELAY_S)
    if anomaly.kind in MISSED_LIMITS and {"time", "until"} <= details.keys():
        return overload(run.delay, details["time"], details["until"], limit_s=_longest_limit_s(run))
    if anomaly.kind in LATE_REPLICAS:
        return overload(run.delay, *_wait_for_convergence(anomaly, history), limit_s=_longest_limit_s(run))
    return None


def _longest_limit_s(run: RunOutline) -> float:
    terms = run.recovery
    if terms is None:
        return inf
    return max(terms.limit_s, terms.failover_s or 0, terms.convergence_s or 0, terms.work_limit_s or 0)


def _wait_for_convergence(anomaly: Anomaly, history: History) -> tuple[int, int]:
    """Returns the time from the end of the last fault until the anomaly's last read, or else the last event."""
    reads_ns = [op.done_ns for op in history.operations if op.invoked in anomaly.operations and op.invoke.final]
    until_ns = max(reads_ns, default=history.events[-1].time)
    return max((event.time for event in history.nemesis if event.time < until_ns), default=0), until_ns
