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
from raftstorm.checkers.operations.operation import ADDITIONS, READS, is_read_only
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
from raftstorm.results.analysis.cause.missed_writes import find_miss
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import mappings

INTERRUPTED_REQUEST: Final = "interrupted-request"
CONCURRENT_REQUESTS: Final = "concurrent-requests"
MAX_FAULTS: Final = 2


def is_application(evidence: Evidence) -> bool:
    """Returns True if clients connect to nodes without a leader, which leave the work to other roles."""
    front_ends = [node for node in mappings(evidence.run.get("topology")) if node.get("clients")]
    # A stateless front end always delegates. Another one does if it calls other roles, but only if it is the sole
    # front end or reads are eventually consistent.
    calls_delegate = len(front_ends) == 1 or evidence.options.get("read-mode") == "eventual"
    all_delegate = all(node.get("stateless") or (calls_delegate and node.get("calls")) for node in front_ends)
    has_several_roles = len({*evidence.roles.values()}) > 1
    return has_several_roles and all_delegate and not evidence.leaderships


def follow_request(kind: str, operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
    """Describes the updates of an anomaly and the faults meanwhile. Returns None if nothing disturbed them."""
    miss = find_miss(kind, operations, evidence)
    # A write that a read has shown was processed completely, so no fault during its request explains the miss.
    if not operations or (miss is not None and miss.sightings):
        return None
    if kind in DUPLICATES:
        return _follow(repeated_requests(operations, evidence), ", and it took effect more than once", evidence)
    if miss is not None and miss.is_lost:
        found = _follow(_attempts(miss.write, evidence), ", but no read ever showed it", evidence)
        return None if found is None else found._replace(subject=miss.write, is_loss=True)
    updates = [op for op in operations if not is_read_only(op.f, op.invoke.value, op.invoke.read)]
    return _follow(updates, outcome="", evidence=evidence)


def _follow(updates: Sequence[Operation], outcome: str, evidence: Evidence) -> Circumstance | None:
    """Returns the faults that interrupted these updates, or else that two of them were concurrent, if either is so.

    `outcome` is a clause that says what became of them, or empty if that is not known."""
    if not updates:
        return None
    concurrent = next(([one, other] for one, other in pairwise(updates) if other.invoke.time < one.done_ns), [])
    claims = _describe_concurrent(*concurrent) if concurrent else _describe_updates(updates)
    if outcome:
        claims.append(Claim(text=outcome))
    first, servers = updates[0], _servers(updates)
    begin, end = first.invoke.time, _processed_ns(updates, evidence)
    unrelated: set[str] = set()
    if concurrent:  # another replica may do background work for a request, but it has no part in a race between two
        role = evidence.roles.get(first.node or "")
        unrelated = {node for node in evidence.roles if evidence.roles[node] == role and node not in servers}
    faults = [fault for fault in evidence.during(begin, end, evidence.faults) if {*victims(fault)} - unrelated]
    if faults:
        faults.sort(key=lambda fault: not interrupts(fault))  # a slow link rarely leaves work half done
        events = [fault_event(fault, main_victim(fault, servers), evidence) for fault in faults]
        nodes = [*dict.fromkeys([str(event.node) for event in events] + servers)]
        claims += _describe_faults(events)
        explanations = len(faults) + 1 if concurrent else len(faults)  # the race is one more possible explanation
        return Circumstance(INTERRUPTED_REQUEST, first, claims, nodes, explanations=explanations)
    if concurrent:
        return Circumstance(CONCURRENT_REQUESTS, first, [*claims, *no_fault(begin, end, evidence)], servers)
    return None


def _servers(updates: Sequence[Operation]) -> list[str]:
    return [*dict.fromkeys(op.node for op in updates if op.node)]


def _attempts(write: Operation, evidence: Evidence) -> list[Operation]:
    """Returns the attempts at a request that may have had an effect, up to the first that was acknowledged."""
    same = [op for op in evidence.on_key(write.key) if (op.f, op.invoke.value) == (write.f, write.invoke.value)]
    acknowledged = next((op for op in same if op.outcome is EventType.OK), write)
    return [op for op in same if op.invoked <= acknowledged.invoked and op.outcome is not EventType.FAIL]


def _processed_ns(updates: Sequence[Operation], evidence: Evidence) -> int:
    """Returns the time by which these updates had been processed.

    For additions, that is when a read showed the element twice, or showed an element that was sent after their
    responses, or else the end of the run. Other updates get a fixed time after their responses."""
    done_ns = max(op.done_ns for op in updates)
    if updates[0].f not in ADDITIONS:
        return done_ns + NEAR_NS
    first_sent_ns: dict[object, int] = {}
    for op in evidence.operations:
        if op.f in ADDITIONS:
            first_sent_ns.setdefault((op.key, canonical(op.invoke.value)), op.invoke.time)
        elif op.f in READS and op.outcome is EventType.OK and op.done_ns > done_ns and isinstance(op.value, list):
            if op.key == updates[0].key and op.value.count(updates[0].invoke.value) > 1:
                return op.done_ns
            sent_ns = (first_sent_ns.get((op.key, canonical(element)), 0) for element in op.value)
            if max(sent_ns, default=0) > done_ns:
                return op.done_ns + REPLICATION_NS
    return evidence.end_ns


def main_victim(fault: Fault, servers: Sequence[str] = ()) -> str:
    """Returns the node from whose side a fault is described: one that served the request, or else a sender."""
    senders = [sender for sender, _ in links_of(fault)]
    return min(victims(fault), key=lambda node: (node not in servers, node not in senders))


def _describe_concurrent(one: Operation, other: Operation) -> list[Claim]:
    nodes, first, second = join_and(_servers([one, other])), describe_operation(one), describe_operation(other)
    what = f"{first} was in progress twice" if first == second else f"{first} and {second} were in progress"
    return [operation_claim(f"{what} at once, on {nodes} at {format_time(other.invoke.time)}", other)]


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
