"""Describes the requests of an anomaly that a front end passed on to other services, and the faults meanwhile."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from raftstorm.checkers.cluster.responses import is_write
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import is_delete
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.results.analysis.cause.account import describe_candidates
from raftstorm.results.analysis.cause.circumstances import Circumstance
from raftstorm.results.analysis.cause.disruptions import (
    no_fault,
    victims,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import describe_operation, format_time, operation_claim
from raftstorm.results.analysis.cause.hypotheses import describe_response, response_claim
from raftstorm.results.analysis.cause.missed_writes import (
    DUPLICATES,
    Miss,
    attempts_at,
    find_miss,
    repeated_requests,
)
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Claim

INTERRUPTED_REQUEST: Final = "interrupted-request"
CONCURRENT_REQUESTS: Final = "concurrent-requests"


def follow_request(
    kind: str, operations: Sequence[Operation], related: Related, evidence: Evidence
) -> Circumstance | None:
    """Describes the updates of an anomaly and the faults meanwhile. Returns None if nothing disturbed them."""
    miss = find_miss(kind, operations, evidence)
    # A write that a read has shown was processed completely, so no fault during its request explains the miss.
    if not operations or (miss is not None and miss.observations):
        return None
    is_loss = miss is not None and miss.is_lost
    if kind in DUPLICATES:
        updates, outcome = repeated_requests(operations, evidence), [Claim(text=", and it took effect more than once")]
    elif miss is not None:
        updates = attempts_at(miss.write, evidence) if is_loss else [miss.write]
        missed = ", but the value came back" if is_delete(miss.write) else ", but a later read did not show it"
        outcome = [Claim(text=", but no read ever showed it" if is_loss else missed)]
    else:
        updates, outcome = [op for op in operations if not is_read_only(op.f, op.invoke.value, op.invoke.read)], []
    race = next(((one, other) for one, other in pairwise(updates) if other.invoke.time < one.done_ns), None)
    if race and all(_spares(race, fault, evidence) for fault in related.faults):
        name, faults = CONCURRENT_REQUESTS, no_fault(related.begin_ns, related.end_ns, evidence)
    elif updates and related.faults:
        name, faults = INTERRUPTED_REQUEST, describe_candidates(related, evidence, ". ")
    else:
        return None
    opening = [_describe_concurrent(*race)] if race else _describe_updates(updates)
    subject = miss.write if miss else updates[0]
    return Circumstance(name, subject, [*opening, *outcome, *faults], _servers(updates), is_loss)


def overlapping_update(miss: Miss, related: Related, evidence: Evidence) -> list[Claim]:
    """Describes another update that overlapped a write which no read ever showed, if no fault was active meanwhile."""
    write, quiet = miss.write, no_fault(miss.write.invoke.time, related.end_ns, evidence)
    updates = (op for op in evidence.on_key(write.key) if is_write(op) and op.outcome is EventType.OK and op != write)
    other = next((op for op in updates if op.invoked < write.returned and write.invoked < op.returned), None)
    if other is None or miss.observations or miss.by_index or not quiet or not write.node:
        return []
    return [_describe_concurrent(*sorted((write, other), key=lambda op: op.invoked)), *quiet]


def _spares(race: Sequence[Operation], fault: Fault, evidence: Evidence) -> bool:
    """Returns True if a fault hit only other replicas of the front end, which have no part in the race."""
    role = evidence.roles.get(race[0].node or "")
    return all(evidence.roles.get(node) == role and node not in _servers(race) for node in victims(fault))


def _servers(updates: Sequence[Operation]) -> list[str]:
    return [*dict.fromkeys(op.node for op in updates if op.node)]


def _describe_concurrent(one: Operation, other: Operation) -> Claim:
    nodes, first, second = join_and(_servers([one, other])), describe_operation(one), describe_operation(other)
    what = f"{first} was in progress twice" if first == second else f"{first} and {second} were in progress"
    return operation_claim(f"{what} at once, on {nodes} at {format_time(other.invoke.time)}", other)


def _describe_updates(updates: Sequence[Operation]) -> list[Claim]:
    first, last = updates[0], updates[-1]
    claims = [response_claim(first)]
    if last is not first:
        what = "a repetition" if describe_operation(last) == describe_operation(first) else describe_operation(last)
        claims.append(operation_claim(f", {what} {describe_response(last)}", last))
    return claims
