"""Describes an anomaly that nothing explains, listing the faults that were active during any of its operations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.circumstances import disagreement, last_seen, repeated_requests
from raftstorm.results.analysis.cause.disruptions import fault_claim, served_elsewhere
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.log_messages import logged
from raftstorm.results.analysis.cause.missed_writes import disappearance, find_miss
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause

MAX_FAULTS: Final = 3


def unknown(operations: Sequence[Operation], evidence: Evidence, kind: str = "") -> Cause:
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history alone does not show what the nodes did")])
    sources = "the nodes' traces" if evidence.traces else "the history, faults and leader changes"
    claims = [Claim(text=f"not known: {sources} do not explain it")]
    if not operations:
        return cause(UNKNOWN, claims)
    last = max(operations, key=lambda operation: operation.invoked)
    # An anomaly may consist of reads alone, though what went wrong is the write that they disagree about.
    miss = find_miss(kind, operations, evidence)
    if miss is None:
        claims += _fault_claims([*operations, *repeated_requests(operations, evidence)], "these operations", evidence)
    elif (period := disappearance(miss, evidence))[0] is miss.write:
        claims += _fault_claims([*operations, miss.write], "these operations", evidence)
    else:  # the write survived the faults before its last sighting
        claims += [last_seen(period[0]), *_fault_claims(period, "that read and the first miss", evidence)]
    claims += disagreement(miss, evidence) if miss else []
    return cause(UNKNOWN, [*claims, *(() if evidence.traces else logged(last, evidence))])


def _fault_claims(operations: Sequence[Operation], name: str, evidence: Evidence) -> Iterator[Claim]:
    """Yields claims about the faults from the first of the operations to the last."""
    for operation in sorted(operations, key=lambda each: -each.invoked):
        node, end = operation.node, operation.done_ns
        cut = None if node is None or served_elsewhere(operation, evidence) else evidence.isolation_at(node, end)
        if cut is not None:
            text = f". {node} served the {operation.f} while partitioned from {cut.majority}"
            text += f", since {format_time(cut.since)}"
            yield Claim(
                text=text,
                fact="cut-off",
                node=node,
                time=cut.since,
                until=end,
                fault=cut.fault or None,
                operation=operation.invoked,
            )
            return
    begin, end = min(each.invoke.time for each in operations), max(each.done_ns for each in operations)
    if active := evidence.during(begin, end):
        yield Claim(text=f". Faults during or between {name}: ")
        for number, fault in enumerate(active[:MAX_FAULTS]):
            yield fault_claim(f"{', ' if number else ''}{fault.name}", fault, evidence)
        if len(active) > MAX_FAULTS:
            yield Claim(text=f" and {len(active) - MAX_FAULTS} more")
    else:
        yield Claim(text=". No fault was active", fact="no-fault", time=begin, until=end)
        yield _last_fault(evidence.during(0, begin), begin, evidence)


def _last_fault(earlier: Sequence[Fault], time: int, evidence: Evidence) -> Claim:
    if not earlier:
        return Claim(text=", and none had been injected")
    last = max(earlier, key=lambda fault: fault.to_ns(time))
    return fault_claim(
        f"; the last, {last.name}, ended {format_duration(time - last.to_ns(time))} earlier", last, evidence
    )
