"""Measures availability: the share of operations served, the longest outage, and the recovery time after faults.

Consensus guarantees progress only while a majority can communicate, so by default these figures are informational.
Optional limits turn them into checks, whose outcome then also depends on the machine's speed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL, injected_faults
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.replication_groups import operations_by_group, was_in_demand
from raftstorm.checkers.cluster.responses import is_write
from raftstorm.checkers.cluster.service_columns import ServiceColumns, service_columns
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.liveness.failover_time import measure_failovers, summarize_failovers
from raftstorm.checkers.liveness.outages import WRITES, Gap, served_row, width_s, without_follower_rejections
from raftstorm.checkers.liveness.recovery_time import Recovery, by_kind
from raftstorm.checkers.promises import AVAILABILITY, RECOVERY
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Result

INFORMATIONAL: Final = "Informational: the share of operations served, and the recovery time after faults."
ALL: Final = "all operations"

Row = dict[str, Any]
NamedOperations = Mapping[str, Sequence[Operation]]


@dataclass(frozen=True)
class Availability:
    """Measures availability for each of the `workloads`, or for all operations together.

    `min_share` is between 0 and 1. `max_recovery_s` applies only to recoveries that no other fault disturbed. The
    result's details hold the rows of outages.py, recovery_time.py and failover_time.py.
    """

    workloads: Mapping[str, Callable[[Operation], bool]] = field(default_factory=dict)
    min_share: float | None = None
    longest_gap_s: float | None = None
    max_recovery_s: float | None = None
    name: str = "availability"
    load_s: float = inf
    """The planned length of the load."""
    judges = (AVAILABILITY,)

    def check(self, recording: Recording, budget: Budget) -> Result:
        nemesis = recording.history.nemesis
        everything = service_columns(recording)
        with_probes = _measured_operations(everything, nemesis)
        is_load = ~with_probes.probes
        operations = with_probes.take(is_load)
        by_group = operations_by_group(operations, recording.statuses)
        recovery = Recovery(operations, nemesis, injected_faults(nemesis, operations.operations, recording.exits))
        end_ns = int(operations.done.max(initial=0))
        # If nothing was served any more, the last probes show that for all parts.
        last_served_ns = with_probes.done[with_probes.served].max(initial=0)
        unanswered = np.flatnonzero(with_probes.probes & (with_probes.called > last_served_ns))
        pauses = [Gap(*pause) for pause in recovery.pauses]
        pauses += self._after_load(everything, nemesis, pauses)

        def rows(masks: Mapping[str, ArrayLike]) -> list[Row]:
            return [row_of(name, mask) for name, mask in masks.items()]

        def row_of(name: str, mask: ArrayLike) -> Row:
            part = with_probes.take(np.append(np.flatnonzero(mask), unanswered))
            return served_row(name, part, width_s(end_ns), end_ns, pauses, recovery.faults)

        findings = Findings()
        by_workload = {name: with_probes.operations.matches(owns) for name, owns in self.workloads.items()}
        workload_rows = rows(by_workload or {ALL: np.ones_like(is_load)})
        for row in workload_rows:
            self._check_limits(findings, row["name"], row, end_ns)
        group_rows = rows(
            {name: np.isin(with_probes.invoked, [op.invoked for op in own]) for name, own in by_group.items()}
        )
        for row in group_rows:
            self._check_limits(findings, f"group {row['name']}", row, end_ns)
        budget.spend()

        recovery_rows = _slowest_recoveries(recovery, by_group, nemesis)
        warnings = self._check_recoveries(findings, recovery_rows, recovery)
        writes = operations.take(operations.writes)
        failovers = measure_failovers(writes, recovery.faults, recording.statuses, recovery.pauses)
        return findings.result(
            self.name,
            self._guarantee(),
            operations=len(operations),
            workloads=workload_rows,
            nodes=rows({node: own & is_load for node, own in with_probes.by_node().items() if (own & is_load).any()}),
            width_s=width_s(end_ns),
            normal_per_s=recovery.normal,
            recovery=recovery_rows,
            warnings=warnings,
            recovery_by_kind=by_kind(recovery_rows),
            failovers=failovers,
            failover_ms=summarize_failovers(failovers),
            groups=group_rows,
            accesses=rows({"reads": ~with_probes.writes, WRITES: with_probes.writes}),
        )

    def _after_load(self, table: ServiceColumns, nemesis: Sequence[Event], pauses: Sequence[Gap]) -> list[Gap]:
        """Returns the time from the end of the load until the first request after the healing began.

        The load has ended by its planned end, and also once a response is followed by no further request."""
        heals = [event.time for event in nemesis if event.f == HEAL and event.type is EventType.INVOKE]
        if not heals or any(pause.end > heals[-1] for pause in pauses):
            return []
        load, later = table.take((table.called < heals[-1]) & ~table.probes), table.called[table.called >= heals[-1]]
        if not load:
            return []
        sent_ns = int(load.called[-1])
        end_ns = min(int(load.called[0]) + self.load_s * NS, *load.done[load.done >= sent_ns].tolist())
        return [Gap(max(sent_ns, round(end_ns)), int(later[0]) if len(later) else heals[-1])]

    def _check_recoveries(self, findings: Findings, rows: Sequence[Mapping[str, Any]], recovery: Recovery) -> list[str]:
        """Compares the undisturbed recoveries with the limit, and returns a warning if there are others."""
        if self.max_recovery_s is None:
            return []
        healed = [row for row in rows if row["lifted_s"] is not None]
        undisturbed = [row for row in healed if not row["meanwhile"]]  # that column lists other faults and pauses
        for row in undisturbed:
            _check_recovery(findings, self.max_recovery_s, row, recovery)
        skipped = len(healed) - len(undisturbed)
        text = (
            f"The recovery time was not checked after {skipped} of {len(healed)} faults, because another fault was "
            "active or there was no load. To check more, use fewer kinds of fault, or space them out."
        )
        return [text] if skipped else []

    def _guarantee(self) -> str:
        limits = []
        if self.min_share is not None:
            limits.append(f"at least {self.min_share:.1%} of the operations are served")
        if self.longest_gap_s is not None:
            limits.append(f"no gap is longer than {self.longest_gap_s:g} s")
        if self.max_recovery_s is not None:
            limits.append(f"writes are served again within {self.max_recovery_s:g} s of the end of a fault")
        return f"As configured, {', and '.join(limits)}." if limits else INFORMATIONAL

    def _check_limits(self, findings: Findings, name: str, row: Mapping[str, Any], end_ns: int) -> None:
        share, gap_s = row["share"], row["longest_gap_s"]
        if self.min_share is not None and share is not None and share < self.min_share:
            findings.report(
                "too-little-served",
                f"{name}: {share:.2%} served, below the minimum of {self.min_share:.2%}",
                time=0,
                until=end_ns,
            )
        if self.longest_gap_s is not None and gap_s > self.longest_gap_s:
            begin_ns = round(row["longest_gap_from_s"] * NS)
            gap = f"{gap_s:.3f} s starting at {row['longest_gap_from_s']:.3f} s"
            findings.report(
                "long-gap",
                f"{name}: nothing was served for {gap}; the limit is {self.longest_gap_s:g} s",
                time=begin_ns,
                until=begin_ns + round(gap_s * NS),
            )


def _measured_operations(table: ServiceColumns, nemesis: Sequence[Event]) -> ServiceColumns:
    """Leaves out the operations from the final restart on, where the harness stops all nodes."""
    restart = next((event.index for event in nemesis if event.f == FINAL_RESTART), PENDING)
    measured = without_follower_rejections(table)
    return measured.take(measured.invoked < restart)


def _slowest_recoveries(cluster: Recovery, by_group: NamedOperations, nemesis: Sequence[Event]) -> list[Row]:
    """Returns a row of recovery times for each fault. The cluster has recovered only when its slowest group has."""
    rows = cluster.rows()
    for operations in by_group.values():
        group_rows = Recovery(operations, nemesis, cluster.faults).rows()
        every, writes = (
            PeriodIndex(each, attrgetter("span_ns")) for each in (operations, filter(is_write, operations))
        )
        for row, group_row in zip(rows, group_rows, strict=True):
            for column, requests in (("first_ok_ms", every), ("first_write_ms", writes)):
                if _is_group_slower(group_row, row, column, requests):
                    row[column] = group_row[column]
                    row["meanwhile"] = list(dict.fromkeys(row["meanwhile"] + group_row["meanwhile"]))
    return rows


def _is_group_slower(group_row: Row, cluster_row: Row, column: str, requests: PeriodIndex[Operation]) -> bool:
    """Compares two recovery times. A group does not count as slow if clients were not sending it requests."""
    group_ms, cluster_ms = group_row[column], cluster_row[column]
    if group_ms is None or cluster_ms is None:
        return False
    healed_ns = round(cluster_row["lifted_s"] * NS)
    return group_ms > cluster_ms and was_in_demand(requests, healed_ns, healed_ns + round(group_ms * 1e6))


def _check_recovery(findings: Findings, limit_s: float, row: Mapping[str, Any], recovery: Recovery) -> None:
    """Reports a slow recovery from one fault."""
    healed_s = row["lifted_s"]
    any_delay = _describe_delay("operation", row["first_ok_ms"], recovery.last_request_ns / NS - healed_s, limit_s)
    write_delay = _describe_delay("write", row["first_write_ms"], recovery.last_write_ns / NS - healed_s, limit_s)
    if outcome := any_delay or write_delay:
        fault = f"fault {fault_label(row['fault'])}, a {row['kind']} that was healed at {healed_s:.3f} s"
        findings.report(
            "slow-recovery",
            f"after {fault}, {outcome}; the limit is {limit_s:g} s",
            recovered=row["first_write_ms"] is not None,
            promise=RECOVERY,
            time=round(healed_s * NS),
            until=round((healed_s + limit_s) * NS),
        )


def _describe_delay(what: str, served_ms: float | None, tried_for_s: float, limit_s: float) -> str:
    """Returns "" if a request was served within the limit, or if clients stopped trying before the limit."""
    if served_ms is None:
        return f"no further {what} was served" if tried_for_s > limit_s else ""
    return f"the next {what} was served only after {served_ms / 1000:.3f} s" if served_ms > 1000 * limit_s else ""
