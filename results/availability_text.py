"""Formats the availability checker's measurements for the terminal and the report."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median_high
from typing import Any, Final

from raftstorm.results.report.fault_intervals import Fault
from raftstorm.results.report.untrusted_values import listing, mapping, mappings, number, plain

CHECKER: Final = "availability"
RECOVERY: Final = (("first_ok_ms", "first response"), ("first_write_ms", "first write"), ("normal_ms", "normal rate"))
"""The keys and titles of the recovery times, which count from the end of a fault."""
FAILOVER_DEFINITION: Final = "leader lost to first write"
RECOVERY_DEFINITION: Final = "fault ended to first write"
MAX_OVERLAPS: Final = 12


def availability(verdict: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the details of the availability checker's result, or an empty mapping."""
    results = mappings(verdict.get("checkers"))
    return next((mapping(one.get("details")) for one in results if one.get("checker") == CHECKER), {})


def share_text(share: Any) -> str:
    """Formats a fraction as "99.2 %". It rounds down, so that only 1 is "100 %"."""
    if not isinstance(share, int | float):
        return "–"
    return "100 %" if share >= 1 else f"{int(share * 1000) / 10:.1f} %"


def gap_text(row: Mapping[str, Any]) -> str:
    """Formats the longest gap as "3.050 s, from 2.000 s"."""
    length, begin = row.get("longest_gap_s"), row.get("longest_gap_from_s")
    if not isinstance(length, int | float) or not isinstance(begin, int | float):
        return "–"
    return f"{length:.3f} s, from {begin:.3f} s"


def time_text(time_ms: Any) -> str:
    """Formats milliseconds as "12 ms" or "1.05 s", and None as "never"."""
    if not isinstance(time_ms, int | float):
        return "never"
    return f"{time_ms / 1000:.2f} s" if time_ms >= 1000 else f"{time_ms:.0f} ms"


def median_and_max(times: Any) -> str:
    """Formats the median and the maximum as "12 ms, 1.05 s"."""
    known = mapping(times)
    if not known:
        return "never"
    return f"{time_text(known.get('p50'))}, {time_text(known.get('max'))}"


def failover_text(details: Mapping[str, Any]) -> str:
    """Summarizes failover times, as in "median 439 ms, max 1.05 s (n=3)". Empty if the leader was never lost.

    Failovers that overlap with a later fault are shown only if there are no others.
    """
    rows = mappings(details.get("failovers"))
    undisturbed = [row for row in rows if not row.get("meanwhile")]
    text = _distribution([number(row.get("failover_ms")) for row in undisturbed or rows], "did not complete")
    return f"{text}, with overlapping faults" if text and not undisturbed else text


def recovery_text(details: Mapping[str, Any]) -> str:
    """Summarizes the times from the end of each fault to the first successful write."""
    rows = [row for row in mappings(details.get("recovery")) if row.get("lifted_s") is not None]
    # No write follows a fault that is healed at the end of the run, so a missing time is not an outage.
    return _distribution([number(row.get("first_write_ms")) for row in rows], "not measured")


def _distribution(times_ms: Sequence[float | None], missing_label: str) -> str:
    """Summarizes a list of recovery times, in which None stands for a fault after which no write succeeded."""
    measured = [time for time in times_ms if time is not None]
    parts = [time_text(time) for time in measured]
    if len(measured) > 1:
        parts = [f"median {time_text(median_high(measured))}, max {time_text(max(measured))} (n={len(measured)})"]
    if unmeasured := len(times_ms) - len(measured):
        parts.append(f"{unmeasured} {missing_label}")
    return "; ".join(parts)


def failover_rows(details: Mapping[str, Any]) -> list[dict[str, str]]:
    """Returns one table row for each fault that removed the leader."""
    return [
        {
            "fault": f"{plain(row.get('fault'), 20)} {plain(row.get('kind'), 20)}",
            "kind": plain(row.get("kind"), 40),
            "leader": plain(row.get("leader"), 20),
            "start": f"{number(row.get('began_s')) or 0:.3f} s",
            "time": time_text(row.get("failover_ms")),
            "overlaps": " ".join(plain(other, 40) for other in listing(row.get("meanwhile"))[:MAX_OVERLAPS]),
        }
        for row in mappings(details.get("failovers"))
    ]


def by_fault(details: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Maps the id of each healed fault to its recovery times and the faults that overlapped with it."""
    return {
        plain(row.get("fault"), 40): {
            "times": [(title, time_text(row.get(name))) for name, title in RECOVERY],
            "meanwhile": ", ".join(plain(one, 40) for one in listing(row.get("meanwhile"))[:MAX_OVERLAPS]),
        }
        for row in mappings(details.get("recovery"))
        if row.get("lifted_s") is not None
    }


def by_kind(details: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns the median and maximum recovery times for each kind of fault."""
    return [
        {
            "kind": plain(row.get("kind"), 40),
            "lifted": plain(row.get("lifted"), 20),
            "times": [median_and_max(row.get(name)) for name, _ in RECOVERY],
        }
        for row in mappings(details.get("recovery_by_kind"))
    ]


def bucket_seconds(details: Mapping[str, Any]) -> float:
    """Returns the length of the time buckets for which availability was measured."""
    width = details.get("width_s")
    return width if isinstance(width, int | float) and width > 0 else 1


def strips(details: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns a row for each workload and node, with its totals and the fraction served in each time bucket."""
    groups = [("workload", row) for row in mappings(details.get("workloads"))]
    groups += [("node", row) for row in mappings(details.get("nodes"))]
    return [
        {
            "what": what,
            "name": plain(row.get("name"), 40),
            "operations": row.get("operations"),
            "share": share_text(row.get("share")),
            "gap": gap_text(row),
            "bars": [
                (at, share) for at, share in enumerate(listing(row.get("shares"))) if isinstance(share, int | float)
            ],
            "length": len(listing(row.get("shares"))),
        }
        for what, row in groups
    ]


def spans(faults: Sequence[Fault], kinds: Sequence[str], end_ns: int, width_s: float) -> list[dict[str, Any]]:
    """Returns when each kind of fault was active, as start and length in time buckets."""
    scale = 1e9 * width_s
    rows = []
    for kind in kinds:
        own = [fault for fault in faults if fault.kind == kind and fault.in_force]
        bars = [(fault.from_ns / scale, (fault.to_ns(end_ns) - fault.from_ns) / scale, fault.name) for fault in own]
        rows += [{"kind": kind, "bars": bars}] if bars else []
    return rows
