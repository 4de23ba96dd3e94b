"""Explains an anomaly of an application by the faults that were active while its request was in progress.

An application's servers keep no data, so their crashes at other times explain nothing. A request passes through other
services, possibly long after its response, so a fault on any of them counts.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import ADDITIONS, is_read_only
from raftstorm.results.analysis.cause.account import fault_event
from raftstorm.results.analysis.cause.circumstances import DUPLICATES, Circumstance, repeated_requests
from raftstorm.results.analysis.cause.disruptions import (
    NEAR_NS,
    REPLICATION_NS,
    interrupts,
    links_of,
    no_fault,
    victims,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import describe_operation, format_time, operation_claim
from raftstorm.results.analysis.cause.hypotheses import describe_response, response_claim
from raftstorm.results.analysis.cause.missed_writes import find_miss, is_listing
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import mappings

INTERRUPTED_REQUEST: Final = "interrupted-request"
CONCURRENT_REQUESTS: Final = "concurrent-requests"
MAX_FAULTS: Final = 2


def is_application(evidence: Evidence) -> bool:
    """Returns True if there is no leader, and the nodes to which clients connect leave the work to other roles."""
    if len({*evidence.roles.values()}) < 2 or evidence.leaderships:
        return False
    front_ends = [node for node in mappings(evidence.run.get("topology")) if node.get("clients")]
    stateful = [node for node in front_ends if not node.get("stateless")]
    if not stateful:
        return True
    may_be_database_replicas = len(front_ends) > 1 and evidence.options.get("read-mode") != "eventual"
    return not may_be_database_replicas and all(node.get("calls") for node in stateful)


def follow_request(kind: str, operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
    """Describes the updates of an anomaly and the faults meanwhile. Returns None if nothing disturbed them."""
    miss = find_miss(kind, operations, evidence)
    # A write that a read has shown was processed completely, so no fault during its request explains the miss.
    if not operations or (miss is not None and miss.sightings):
        return None
    if kind in DUPLICATES:
        repeated = Claim(text=", and it took effect more than once")
        return _explain(repeated_requests(operations, evidence), evidence, outcome=[repeated])
    if miss is not None and miss.is_lost:
        lost = Claim(text=", but no read ever showed it")
        circumstance = _explain(_attempts(miss.write, evidence), evidence, outcome=[lost])
        return None if circumstance is None else circumstance._replace(subject=miss.write, is_loss=True)
    updates = [op for op in operations if not is_read_only(op.f, op.invoke.value, op.invoke.read)]
    return _explain(updates, evidence)


def _explain(updates: Sequence[Operation], evidence: Evidence, outcome: Sequence[Claim] = ()) -> Circumstance | None:
    """Explains updates by a race between two of them, or else by faults. `outcome` says what became of them."""
    if not updates:
        return None
    for earlier, later in pairwise(updates):
        if later.invoke.time < earlier.done_ns:
            return _explain_race(updates, [_describe_concurrent(earlier, later), *outcome], evidence)
    active = evidence.during(updates[0].invoke.time, _processed_ns(updates, evidence), evidence.faults)
    faults = [fault for fault in active if victims(fault)]
    if not faults:
        return None
    return _interrupted(updates, [*_describe_updates(updates), *outcome], faults, evidence)


def _explain_race(updates: Sequence[Operation], opening: Sequence[Claim], evidence: Evidence) -> Circumstance:
    """Continues the `opening` sentence about two concurrent updates with the faults meanwhile, if there were any."""
    first, servers = updates[0], _servers(updates)
    period = first.invoke.time, _processed_ns(updates, evidence)
    # The other replicas of the front end have no part in the race, so a fault that hit only them is ignored.
    front_end_role = evidence.roles.get(first.node or "")
    other_replicas = {node for node, role in evidence.roles.items() if role == front_end_role} - {*servers}
    active = evidence.during(*period, evidence.faults)
    faults = [fault for fault in active if not other_replicas.issuperset(victims(fault))]
    if not faults:
        return Circumstance(CONCURRENT_REQUESTS, first, [*opening, *no_fault(*period, evidence)], servers)
    circumstance = _interrupted(updates, opening, faults, evidence)
    return circumstance._replace(explanations=len(faults) + 1)  # the race is one more possible explanation


def _interrupted(
    updates: Sequence[Operation], opening: Sequence[Claim], faults: Sequence[Fault], evidence: Evidence
) -> Circumstance:
    servers = _servers(updates)
    outages_first = sorted(faults, key=interrupts, reverse=True)  # a slow link rarely leaves work half done
    events = [fault_event(fault, main_victim(fault, servers), evidence) for fault in outages_first]
    nodes = [*dict.fromkeys([str(event.node) for event in events] + servers)]
    claims = [*opening, *_describe_faults(events)]
    return Circumstance(INTERRUPTED_REQUEST, updates[0], claims, nodes, explanations=len(faults))


def _servers(updates: Sequence[Operation]) -> list[str]:
    return [*dict.fromkeys(op.node for op in updates if op.node)]


def _attempts(write: Operation, evidence: Evidence) -> list[Operation]:
    """Returns the attempts at a request that may have had an effect, up to the first that was acknowledged."""
    same = [op for op in evidence.on_key(write.key) if (op.f, op.invoke.value) == (write.f, write.invoke.value)]
    acknowledged = next((op for op in same if op.outcome is EventType.OK), write)
    return [op for op in same if op.invoked <= acknowledged.invoked and op.outcome is not EventType.FAIL]


def _processed_ns(updates: Sequence[Operation], evidence: Evidence) -> int:
    """Returns the time by which these updates had been processed. Only for an addition can reads show that."""
    update = updates[0]
    responded_ns = max(op.done_ns for op in updates)
    if update.f not in ADDITIONS:
        return responded_ns + NEAR_NS
    first_additions: dict[object, Operation] = {}  # by key and element
    for op in evidence.operations:
        if op.f in ADDITIONS:
            first_additions.setdefault((op.key, canonical(op.invoke.value)), op)

    def is_newer_work(element: object, read: Operation) -> bool:
        addition = first_additions.get((read.key, canonical(element)))
        return addition is not None and addition.invoke.time > responded_ns and addition.invoked < read.invoked

    later_reads = (op for op in evidence.operations if is_listing(op) and op.done_ns > responded_ns)
    for read in later_reads:
        if read.key == update.key and read.value.count(update.invoke.value) > 1:
            return read.done_ns  # the duplicate is already there
        if any(is_newer_work(element, read) for element in read.value):
            return read.done_ns + REPLICATION_NS  # the application has moved on
    return evidence.end_ns


def main_victim(fault: Fault, servers: Sequence[str] = ()) -> str:
    """Returns the node from whose side a fault is described: one that served the request, or else a sender."""
    senders = [sender for sender, _ in links_of(fault)]
    return min(victims(fault), key=lambda node: (node not in servers, node not in senders))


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


def _describe_faults(events: Sequence[Claim]) -> list[Claim]:
    first, *others = events[:MAX_FAULTS]
    claims = [replace(first, text=f". {first.as_sentence()}")]
    claims += [replace(each, text=f", and {each.moment}, {each.node} {each.text}") for each in others]
    if (rest := len(events) - MAX_FAULTS) > 0:
        claims.append(Claim(text=f" ({plural(rest, 'other fault')} meanwhile)"))
    return claims
