"""Formats the availability checker's measurements for the terminal and the report."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median
from typing import Any, Final

from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.stored_verdict import Availability, Quantiles, Served
from raftstorm.results.storage.untrusted_values import plain

RECOVERY: Final = (("first_ok_ms", "first response"), ("first_write_ms", "first write"), ("normal_ms", "normal rate"))
"""The keys and titles of the recovery times, which count from the end of a fault."""
FAILOVER_DEFINITION: Final = "leader lost to first write"
RECOVERY_DEFINITION: Final = "fault ended to first write"
MAX_OVERLAPS: Final = 12


def share_text(share: float | None) -> str:
    """Formats a fraction as "99.2 %". It rounds down, so that only 1 is "100 %"."""
    if share is None:
        return "–"
    return "100 %" if share >= 1 else f"{int(share * 1000) / 10:.1f} %"


def gap_text(row: Served) -> str:
    """Formats the longest gap as "3.050 s, from 2.000 s"."""
    if row.longest_gap_s is None or row.longest_gap_from_s is None:
        return "–"
    return f"{row.longest_gap_s:.3f} s, from {row.longest_gap_from_s:.3f} s"


def differing_accesses(measured: Availability) -> Sequence[Served]:
    """Returns the rows of reads and writes if their shares or gaps differ so much that a total would mislead."""
    rows = [row for row in measured.accesses if row.operations]
    shares, gaps_s = [row.share or 0 for row in rows], [row.longest_gap_s or 0 for row in rows]
    differ = rows and (max(shares) - min(shares) > 0.1 or max(gaps_s) > 1.25 * min(gaps_s) + 0.5)
    return rows if differ else ()


def time_text(time_ms: float | None, missing: str = "never") -> str:
    """Formats milliseconds as "12 ms" or "1.05 s", and None as `missing`."""
    if time_ms is None:
        return missing
    return f"{time_ms / 1000:.2f} s" if time_ms >= 1000 else f"{time_ms:.0f} ms"


def median_and_max(times: Quantiles) -> str:
    """Formats the median and the maximum as "12 ms, 1.05 s"."""
    return "not seen" if times.p50 is None else f"{time_text(times.p50)}, {time_text(times.max)}"


def failover_text(measured: Availability) -> str:
    """Summarizes failover times, as in "median 439 ms, max 1.05 s (n=3)". Empty if the leader was never lost.

    Failovers that overlap with a later fault are shown only if there are no others.
    """
    undisturbed = [row for row in measured.failovers if not row.meanwhile]
    text = _distribution([row.failover_ms for row in undisturbed or measured.failovers], "did not complete")
    return f"{text}, with overlapping faults" if text and not undisturbed else text


def recovery_text(measured: Availability) -> str:
    """Summarizes the times from the end of each fault to the first successful write.

    While another fault is in force, the wait may be due to that one. Such times count only if there are no others."""
    # No write follows a fault that is healed at the end of the run, so a missing time is not an outage.
    healed = [row for row in measured.recovery if row.lifted_s is not None]
    undisturbed = [None if row.meanwhile else row.first_write_ms for row in healed]
    all_times = [row.first_write_ms for row in healed]
    if undisturbed != all_times and all(time is None for time in undisturbed):
        return f"{_distribution(all_times, 'not measured')}, with overlapping faults"
    return _distribution(undisturbed, "not measured")


def _distribution(times_ms: Sequence[float | None], missing_label: str) -> str:
    """Summarizes a list of recovery times, in which None stands for a fault after which no write succeeded."""
    measured = [time for time in times_ms if time is not None]
    parts = [time_text(time) for time in measured]
    if len(measured) > 1:
        parts = [f"median {time_text(median(measured))}, max {time_text(max(measured))} (n={len(measured)})"]
    if unmeasured := len(times_ms) - len(measured):
        parts.append(f"{unmeasured} {missing_label}")
    return "; ".join(parts)


def failover_rows(measured: Availability) -> list[dict[str, str]]:
    """Returns one table row for each fault that removed the leader."""
    return [
        {
            "fault": plain(f"{fault_label(row.fault)} {row.kind}", 40),
            "kind": plain(row.kind, 40),
            "leader": plain(row.leader, 20) + (f" of group {plain(row.group, 40)}" if row.group else ""),
            "start": f"{row.began_s:.3f} s",
            "time": time_text(row.failover_ms),
            "overlaps": plain(" ".join(map(fault_label, row.meanwhile[:MAX_OVERLAPS]))),
        }
        for row in measured.failovers
    ]


def by_fault(measured: Availability) -> dict[str, dict[str, Any]]:
    """Maps the id of each healed fault to its recovery times and the faults that overlapped with it."""
    return {
        plain(row.fault, 40): {
            "times": [(title, time_text(getattr(row, name), "not observed")) for name, title in RECOVERY],
            "meanwhile": plain(", ".join(map(fault_label, row.meanwhile[:MAX_OVERLAPS]))),
        }
        for row in measured.recovery
        if row.lifted_s is not None
    }


def by_kind(measured: Availability) -> list[list[str]]:
    """Returns a table row for each kind of fault: its name, its count, and its median and maximum recovery times."""
    return [
        [plain(row.kind, 40), str(row.lifted), *(median_and_max(getattr(row, name)) for name, _ in RECOVERY)]
        for row in measured.recovery_by_kind
    ]


def strips(measured: Availability) -> list[dict[str, Any]]:
    """Returns a row for each workload, group and node, with its totals and the fraction served in each time bucket."""
    return [
        {
            "what": what,
            "name": plain(row.name, 40),
            "operations": row.operations,
            "share": share_text(row.share),
            "gap": gap_text(row),
            "bars": [(at, share) for at, share in enumerate(row.shares) if share is not None],
            "length": len(row.shares),
        }
        for what, rows in (
            ("workload", measured.workloads),
            ("all", differing_accesses(measured)),
            ("group", measured.groups),
            ("node", measured.nodes),
        )
        for row in rows
    ]


def spans(faults: Sequence[Fault], kinds: Sequence[str], end_ns: int, width_s: float) -> list[dict[str, Any]]:
    """Returns when each kind of fault was active, as start and length in time buckets."""
    scale = 1e9 * width_s
    rows = []
    for kind in kinds:
        own = [fault for fault in faults if fault.kind == kind and fault.in_force]
        bars = [(fault.from_ns / scale, (fault.to_ns(end_ns) - fault.from_ns) / scale, fault.name) for fault in own]
        if bars:
            rows.append({"kind": kind, "bars": bars})
    return rows
