"""The performance metrics by which runs are compared.

throughput              successful operations per second
p50 ms, p99 ms          latency quantiles, averaged over the kinds of operation by their counts
failover                median seconds from the loss of the leader to the first successful write
first write after KIND  recovery time: median seconds from the end of such a fault to the first successful write
messages, bytes, syncs  in a simulation, what all nodes together have used for each successful operation
"""

from __future__ import annotations

from typing import Final

from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import plain

THROUGHPUT: Final = "throughput"
"""The only metric for which higher is better."""
RECOVERY: Final = "first write after "
FAILOVER: Final = "failover"
COSTS: Final = ("messages", "bytes", "syncs")
_CLIENT_PHASES: Final = ("main", "healing", "final reads", "reads after restart")


def extract_metrics(verdict: StoredVerdict) -> dict[str, float]:
    """Extracts the available metrics from the content of a verdict.json."""
    found = {
        THROUGHPUT: _throughput(verdict),
        FAILOVER: _seconds(verdict.availability.failover_ms.p50),
        "p50 ms": _mean([(row.p50_ms, row.count) for row in verdict.latencies]),
        "p99 ms": _mean([(row.p99_ms, row.count) for row in verdict.latencies]),
        **{
            f"{RECOVERY}{plain(row.kind, 40)}": _seconds(row.first_write_ms.p50)
            for row in verdict.availability.recovery_by_kind
        },
    }
    if verdict.operations and verdict.operations.ok:
        found |= {name: verdict.costs[name] / verdict.operations.ok for name in COSTS if verdict.costs.get(name)}
    return {name: round(value, 4) for name, value in found.items() if value is not None}


def metric_label(name: str) -> str:
    """Returns the display name of a metric. The names themselves are stored in journals and cannot change."""
    if name.startswith(RECOVERY):
        return f"recovery time after {name.removeprefix(RECOVERY)}"
    return {FAILOVER: "failover time", "p50 ms": "p50 latency", "p99 ms": "p99 latency"}.get(name, name)


def _throughput(verdict: StoredVerdict) -> float | None:
    spans = [(phase.end or 0) - (phase.begin or 0) for phase in verdict.phases if phase.name in _CLIENT_PHASES]
    seconds = sum(span for span in spans if span > 0) / 1e9
    return verdict.operations.ok / seconds if verdict.operations and seconds else None


def _mean(weighted: list[tuple[float | None, int]]) -> float | None:
    """Returns the mean of the known values, weighted by their counts."""
    known = [(value, count) for value, count in weighted if value is not None]
    total = sum(count for _, count in known)
    return sum(value * count for value, count in known) / total if total else None


def _seconds(milliseconds: float | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1000
