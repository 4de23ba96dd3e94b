"""Measures availability: the share of operations served, the longest outage, and the recovery time after faults.

Consensus guarantees progress only while a majority can communicate, so by default these figures are informational.
Optional limits turn them into checks, whose outcome then also depends on the machine's speed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.checkers.cluster.replication_groups import operations_by_group, was_in_demand
from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.failover_time import measure_failovers, summarize_failovers
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.outages import (
    NS,
    Gap,
    is_write,
    served_row,
    width_s,
    without_follower_rejections,
)
from raftstorm.checkers.invariants.recovery_time import Recovery, by_kind
from raftstorm.checkers.verdict import Result

INFORMATIONAL: Final = "Informational: the share of operations served, and the recovery time after faults."
ALL: Final = "all operations"


@dataclass(frozen=True)
class Availability:
    """Measures availability for each named group in `workloads`, or for all operations together.

    `min_share` is between 0 and 1. `max_recovery_s` applies only to recoveries that no other fault disturbed.
    """

    workloads: Mapping[str, Callable[[Operation], bool]] = field(default_factory=dict)
    min_share: float | None = None
    longest_gap_s: float | None = None
    max_recovery_s: float | None = None
    name: str = "availability"

    def check(self, recording: Recording, budget: Budget) -> Result:
        operations = without_follower_rejections(recording.history.operations)
        restart = next((event.index for event in recording.history.nemesis if event.f == FINAL_RESTART), None)
        if restart is not None:  # the harness stops all nodes and clients there, which is no outage
            operations = [operation for operation in operations if operation.invoked < restart]
        end_ns = max((op.done_ns for op in operations), default=0)
        width = width_s(end_ns)
        groups = {name: list(filter(owns, operations)) for name, owns in self.workloads.items()}
        faults = injected_faults(recording.history.nemesis, operations, recording.exits)
        recovery = Recovery(operations, recording.history.nemesis, faults)
        pauses = [Gap(*pause) for pause in recovery.pauses]
        rows = [
            served_row(name, own, width, end_ns, pauses) for name, own in (groups or {ALL: list(operations)}).items()
        ]
        budget.spend()
        nodes = [served_row(node, own, width, end_ns, pauses) for node, own in sorted(_by_node(operations).items())]
        by_group = operations_by_group(operations, recording.statuses)
        group_rows = [served_row(name, own, width, end_ns, pauses) for name, own in by_group.items()]
        recovered = recovery.rows()
        for own in by_group.values():
            _keep_slower(recovered, Recovery(own, recording.history.nemesis, faults).rows(), own)
        failovers = measure_failovers(operations, recovery.faults, recording.statuses, recovery.pauses)
        findings = Findings()
        self._check_limits(findings, [*rows, *(row | {"name": f"group {row['name']}"} for row in group_rows)])
        warnings = self._check_recoveries(findings, recovered, recovery.last_calls_ns)
        return findings.result(
            self.name,
            self._guarantee(),
            operations=len(operations),
            workloads=rows,
            nodes=nodes,
            width_s=width,
            normal_per_s=recovery.normal,
            recovery=recovered,
            warnings=warnings,
            recovery_by_kind=by_kind(recovered),
            failovers=failovers,
            failover_ms=summarize_failovers(failovers),
            groups=group_rows,
        )

    def _check_recoveries(
        self, findings: Findings, rows: Sequence[Mapping[str, Any]], last_calls_ns: Sequence[int]
    ) -> list[str]:
        """Compares the undisturbed recoveries with the limit, and returns a warning if there are others."""
        if self.max_recovery_s is None:
            return []
        healed = [row for row in rows if row["lifted_s"] is not None]
        for row in healed:
            if not row["meanwhile"]:
                _check_recovery(findings, self.max_recovery_s, row, last_calls_ns)
        skipped = sum(bool(row["meanwhile"]) for row in healed)
        text = (
            f"The recovery time was not checked after {skipped} of {len(healed)} faults, because another fault was "
            "active or the load was paused. To check more, use fewer kinds of fault or a longer --nemesis-interval."
        )
        return [text] if skipped else []

    def _guarantee(self) -> str:
        limits = [
            f"at least {self.min_share:.1%} of the operations are served" if self.min_share is not None else "",
            f"no gap is longer than {self.longest_gap_s:g} s" if self.longest_gap_s is not None else "",
            f"writes are served again within {self.max_recovery_s:g} s of the end of a fault"
            if self.max_recovery_s is not None
            else "",
        ]
        kept = ", and ".join(limit for limit in limits if limit)
        return f"As configured, {kept}." if kept else INFORMATIONAL

    def _check_limits(self, findings: Findings, rows: Sequence[Mapping[str, Any]]) -> None:
        for row in rows:
            share, gap_s = row["share"], row["longest_gap_s"]
            if self.min_share is not None and share is not None and share < self.min_share:
                text = f"{row['name']}: {share:.2%} served, below the minimum of {self.min_share:.2%}"
                _report(findings, "too-little-served", text)
            if self.longest_gap_s is not None and gap_s > self.longest_gap_s:
                since = f"{row['longest_gap_from_s']:.3f} s"
                text = f"{row['name']}: nothing was served for {gap_s:.3f} s starting at {since}"
                _report(findings, "long-gap", f"{text}; the limit is {self.longest_gap_s:g} s")


def _keep_slower(
    rows: Sequence[dict[str, Any]], group_rows: Sequence[Mapping[str, Any]], operations: Sequence[Operation]
) -> None:
    """Raises each recovery time to that of a replication group, since the cluster recovers with its last group."""
    writes = list(filter(is_write, operations))
    for row, own in zip(rows, group_rows, strict=True):
        for name, requests in (("first_ok_ms", operations), ("first_write_ms", writes)):
            if None not in (row[name], own[name]) and own[name] > row[name]:
                healed_ns = round(row["lifted_s"] * NS)
                if was_in_demand(requests, healed_ns, healed_ns + round(own[name] * 1e6)):
                    row[name], row["meanwhile"] = own[name], [*dict.fromkeys([*row["meanwhile"], *own["meanwhile"]])]


def _check_recovery(findings: Findings, limit_s: float, row: Mapping[str, Any], last_calls_ns: Sequence[int]) -> None:
    """Reports a slow recovery, unless clients stopped sending requests before the limit.

    `last_calls_ns` holds the times of the last request and the last write.
    """
    named = zip(("first_ok_ms", "first_write_ms"), ("operation", "write"), last_calls_ns, strict=True)
    for name, what, last_ns in named:
        time_ms = row[name]
        late = last_ns / NS - row["lifted_s"] > limit_s if time_ms is None else time_ms > 1000 * limit_s
        if late:
            outcome = f"no further {what} was served"
            if time_ms is not None:
                outcome = f"the next {what} was served only after {time_ms / 1000:.3f} s"
            text = (
                f"after fault {fault_label(row['fault'])}, a {row['kind']} that was healed at {row['lifted_s']:.3f} s, "
                f"{outcome}; the limit is {limit_s:g} s"
            )
            _report(findings, "slow-recovery", text)
            return


def _report(findings: Findings, kind: str, text: str) -> None:
    findings.add(kind, lambda: (text, ()))


def _by_node(operations: Sequence[Operation]) -> dict[str, list[Operation]]:
    nodes: dict[str, list[Operation]] = {}
    for op in operations:
        if (node := op.node) is not None:
            nodes.setdefault(node, []).append(op)
    return nodes
