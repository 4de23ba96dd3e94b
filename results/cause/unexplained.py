"""Describes an anomaly that no rule explains, listing the faults that were active at the time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.history import Operation
from raftstorm.results.cause.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.cause.evidence import Evidence, node_of, span_of
from raftstorm.results.cause.formatting import format_time
from raftstorm.results.cause.isolation import find_isolation
from raftstorm.results.cause.log_messages import logged

MAX_FAULTS: Final = 3


def unknown(operations: Sequence[Operation], evidence: Evidence) -> Cause:
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history alone does not show what the nodes did")])
    where = "the nodes' traces do not explain it" if evidence.traces else "this system does not expose its Raft state"
    claims = [Claim(text=f"not known: {where}")]
    if not operations:
        return cause(UNKNOWN, claims)
    last = max(operations, key=lambda operation: operation.invoked)
    return cause(
        UNKNOWN, [*claims, *_fault_claims(last, evidence), *(() if evidence.traces else logged(last, evidence))]
    )


def _fault_claims(last: Operation, evidence: Evidence) -> Iterator[Claim]:
    """Yields claims about the faults that were active during the operation."""
    begin, end = span_of(last)
    node = node_of(last)
    cut = None if node is None else find_isolation(node, end, evidence.faults, evidence.nodes)
    if cut is not None:
        text = f". {node} served the {last.f} while partitioned from the majority, since {format_time(cut.since)}"
        yield Claim(text=text, time=cut.since, until=end, fault=cut.fault or None, operation=last.invoked)
        return
    begun = [fault for fault in evidence.faults if fault.effective and fault.from_ns <= end]
    active = [fault for fault in begun if fault.end is None or fault.end.time >= begin]
    if active:
        yield Claim(text=". Active faults: ")
    for number, fault in enumerate(active[:MAX_FAULTS]):
        yield Claim(text=f"{', ' if number else ''}{fault.name}", time=fault.from_ns, fault=fault.id)
    if not active:
        yield Claim(text=". No fault was active", time=begin, until=end, operation=last.invoked)
