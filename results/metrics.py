"""The performance metrics by which runs are compared.

throughput              successful operations per second
p50 ms, p99 ms          latency quantiles, averaged over the kinds of operation by their counts
failover                median seconds from the loss of the leader to the first successful write
first write after KIND  recovery time: median seconds from the end of such a fault to the first successful write
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from raftstorm.results.availability_text import availability
from raftstorm.results.report.untrusted_values import mapping, mappings, number, plain

THROUGHPUT: Final = "throughput"
"""The only metric for which higher is better."""
RECOVERY: Final = "first write after "
FAILOVER: Final = "failover"
_CLIENT_PHASES: Final = ("main", "healing", "final reads", "reads after restart")


def extract_metrics(verdict: Mapping[str, Any]) -> dict[str, float]:
    """Extracts the available metrics from the content of a verdict.json."""
    found = {
        THROUGHPUT: _throughput(verdict),
        FAILOVER: _seconds(mapping(availability(verdict).get("failover_ms")).get("p50")),
        **{f"{quantile} ms": _latency(verdict, quantile) for quantile in ("p50", "p99")},
        **{
            f"{RECOVERY}{plain(row.get('kind'), 40)}": _seconds(mapping(row.get("first_write_ms")).get("p50"))
            for row in mappings(availability(verdict).get("recovery_by_kind"))
        },
    }
    return {name: round(value, 4) for name, value in found.items() if value is not None}


def metric_label(name: str) -> str:
    """Returns the display name of a metric. The names themselves are stored in journals and cannot change."""
    if name.startswith(RECOVERY):
        return f"recovery time after {name.removeprefix(RECOVERY)}"
    return {FAILOVER: "failover time", "p50 ms": "p50 latency", "p99 ms": "p99 latency"}.get(name, name)


def _throughput(verdict: Mapping[str, Any]) -> float | None:
    succeeded = number(mapping(verdict.get("operations")).get("ok"))
    phases = [phase for phase in mappings(verdict.get("phases")) if phase.get("name") in _CLIENT_PHASES]
    spans = [((number(phase.get("end")) or 0) - (number(phase.get("begin")) or 0)) / 1e9 for phase in phases]
    seconds = sum(span for span in spans if span > 0)
    return None if succeeded is None or not seconds else succeeded / seconds


def _latency(verdict: Mapping[str, Any], quantile: str) -> float | None:
    rows = [(number(row.get(f"{quantile}_ms")), number(row.get("count"))) for row in mappings(verdict.get("latencies"))]
    known = [(value, count) for value, count in rows if value is not None and count]
    total = sum(count for _, count in known)
    return sum(value * count for value, count in known) / total if total else None


def _seconds(milliseconds: Any) -> float | None:
    value = number(milliseconds)
    return None if value is None else value / 1000
