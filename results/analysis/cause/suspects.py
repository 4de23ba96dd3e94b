"""Finds the nodes that misbehaved in an anomaly, and the period in which they went wrong (see account.py)."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import BLIND_WRITES
from raftstorm.results.analysis.cause.disruptions import (
    LOCAL_READS,
    NEAR_NS,
    REPLICATION_NS,
    served_elsewhere,
    servers_of,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import (
    describe_operation,
    format_duration,
    format_time,
    is_delete,
    operation_claim,
)
from raftstorm.results.analysis.cause.log_messages import recent_election
from raftstorm.results.analysis.cause.missed_writes import disappearance, find_miss
from raftstorm.results.analysis.cause.ties import Suspects
from raftstorm.results.storage.claims import FAILURE, Claim
from raftstorm.results.storage.untrusted_values import plain, show


def wrong_result(
    kind: str, operations: Sequence[Operation], evidence: Evidence, write: Operation | None = None
) -> tuple[list[Claim], Suspects]:
    """Describes the first wrong result of an anomaly, and returns when each of its servers may have gone wrong.

    A replica can be wrong for long before it serves a read, so its period begins when it last served the key. A read
    that it may only have forwarded does not count. `write` is the operation that was mishandled, if known."""
    miss = find_miss(kind, operations, evidence)
    wrong = disappearance(miss, evidence)[1] if miss else max(operations, key=lambda operation: operation.done_ns)
    if not (servers := servers_of(wrong, evidence)):
        return [], Suspects({})
    what = plain(wrong.f, 40) + ("" if wrong.key is None else f" of {plain(wrong.key, 200)}")
    if served_elsewhere(wrong, evidence):
        text = f"An unknown node served the {what} at {format_time(wrong.done_ns)}, while {wrong.node} was stopped"
        return [replace(operation_claim(text, wrong), node=None)], Suspects({})
    election = recent_election(wrong.done_ns, evidence)
    is_forwarded = wrong.invoke.read not in LOCAL_READS and not evidence.isolation_at(servers[0], wrong.done_ns)
    if election and election.node and election.log_line and is_forwarded:  # polls may still show its predecessor
        servers = [*dict.fromkeys([servers[0], election.node])]
    on_key = evidence.on_key(wrong.key)
    observed = [op for op in on_key if op.outcome is EventType.OK and op.f not in BLIND_WRITES]
    earlier = [op for op in reversed(observed) if op.returned < wrong.invoked and op not in operations[-1:]]
    previous = {node: next((op for op in earlier if servers_of(op, evidence)[-1:] == [node]), None) for node in servers}
    first_ns = min(operation.invoke.time for operation in operations)
    periods = {
        node: (min(first_ns, (last or on_key[0]).invoke.time) - NEAR_NS, wrong.done_ns)
        for node, last in previous.items()
    }
    under = f", under the leader {servers[1]}," if len(servers) > 1 else ""
    verb = "served" if wrong.outcome is EventType.OK else "did not complete"
    claims = [operation_claim(f"{wrong.node}{under} {verb} the {what} at {format_time(wrong.done_ns)}", wrong)]
    if election and election.node in servers:
        delay, who = format_duration(wrong.done_ns - election.span_ns[0]), election.node if under else "it"
        claims.append(replace(election, text=f", {delay} after {who} {election.text}"))
    if miss is not None and is_delete(miss.write) and miss.write.outcome is EventType.OK:
        claims.append(operation_claim(f"; the key had been deleted at {format_time(miss.write.done_ns)}", miss.write))
    events = [replace(_operation_event(wrong), fact=FAILURE)]
    write = write or (disappearance(miss, evidence)[0] if miss else None)
    if write is not None and write is not wrong and write.node and write.invoke.time <= wrong.done_ns:
        events.insert(0, _operation_event(write))
        for node in servers_of(write, evidence):
            periods.setdefault(node, (write.invoke.time, min(write.done_ns + REPLICATION_NS, wrong.done_ns)))
    return claims, Suspects(periods, events)


def _operation_event(operation: Operation) -> Claim:
    verb = {EventType.OK: "acknowledged", EventType.FAIL: "refused"}.get(operation.outcome, "left unanswered")
    if operation.outcome is EventType.OK and operation.invoke.value is None and not is_delete(operation):
        value = operation.value
        if operation.f == "drain" and not value:
            return operation_claim(f"reported {plain(operation.key or 'the queue', 200)} empty", operation)
        verb = f"returned {plural(len(value), 'element') if isinstance(value, list) else show(value, 40)} to the"
    what = f"the transaction of process {operation.process}" if operation.f == "txn" else describe_operation(operation)
    return operation_claim(f"{verb} {what}", operation)
