"""Finds the nodes that may have misbehaved in an anomaly, and the period in which they went wrong."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.counterexample import MAX_DESCRIBED
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import is_delete, observed_value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import ADDITIONS, BLIND_WRITES
from raftstorm.checkers.operations.selection import position_of_index
from raftstorm.results.analysis.cause.direct_violations import OLD_INDEX_KINDS
from raftstorm.results.analysis.cause.disruptions import (
    LOCAL_READS,
    NEAR_NS,
    REPLICATION_NS,
    final_server,
    served_elsewhere,
    servers_of,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import describe_operation, operation_claim
from raftstorm.results.analysis.cause.log_messages import recent_election
from raftstorm.results.analysis.cause.missed_writes import Miss, find_miss, is_listing, missed_delete
from raftstorm.results.storage.claims import FAILURE, Claim
from raftstorm.results.storage.untrusted_values import plain, show


class Suspects(NamedTuple):
    """The nodes that may have caused one anomaly."""

    periods: Mapping[str, tuple[int, int]]
    """For each node, the period from when it was last known to be correct until it went wrong."""
    events: Sequence[Claim] = ()
    """What the anomaly consists of, such as a write and the read that missed it. The failure is the last."""
    write_ns: int = 0
    """When the missed or mishandled write was sent or last seen. Without such a write, the start of the run."""
    error: str = ""
    """The error of a crash, which its events need not repeat."""

    @property
    def end_ns(self) -> int:
        return max((end for _, end in self.periods.values()), default=0)


def find_suspects(
    kind: str,
    operations: Sequence[Operation],
    interval_ns: tuple[int, int],
    evidence: Evidence,
    write: Operation | None = None,
    mentioned: Sequence[Operation] = (),
) -> Suspects:
    """Returns the servers of an anomaly's first wrong result. `write` is the mishandled operation, if known.

    `mentioned` are the further operations to which the anomaly's text refers."""
    last = wrong = max(operations, key=lambda operation: operation.done_ns)
    if (miss := find_miss(kind, operations, evidence)) is not None:
        wrong, write, mentioned = miss.first_wrong, write or miss.last_correct, [*mentioned, miss.last_correct]
    if wrong.node is None or served_elsewhere(wrong, evidence):
        return Suspects({})
    periods = dict.fromkeys(possible_servers(wrong, evidence), (interval_ns[0] - NEAR_NS, interval_ns[1]))
    needed = [op for op in (*operations, *mentioned) if op is not last]  # `wrong` stands for the last
    if deleted := missed_delete(operations, evidence):
        needed.append(deleted.write)
    write_ns = 0
    if write is not None and write is not wrong and write.node and write.invoke.time <= wrong.done_ns:
        needed.append(write)
        write_ns = write.invoke.time
        for node in servers_of(write, evidence):
            periods.setdefault(node, (write_ns, min(write.done_ns + REPLICATION_NS, wrong.done_ns)))
    others = evidence.operations_at(op.invoked for op in needed[-MAX_DESCRIBED:] if op is not wrong and op.node)
    if kind in OLD_INDEX_KINDS:
        return Suspects(periods, [*map(_index_event, others), replace(_index_event(wrong), fact=FAILURE)], write_ns)
    return Suspects(periods, [*map(_operation_event, others), _failure_event(wrong, miss)], write_ns)


def _index_event(operation: Operation) -> Claim:
    """Names the log index in place of the value, which may well be correct."""
    if operation.completion is None or (index := operation.completion.log_index) is None:
        return _operation_event(operation)
    return operation_claim(f"reported log index {index} ({describe_operation(operation)})", operation)


def _failure_event(wrong: Operation, miss: Miss | None) -> Claim:
    failure = replace(_operation_event(wrong), fact=FAILURE)
    if miss and miss.write.f in ADDITIONS and is_listing(wrong) and wrong.value and not miss.by_index:
        return replace(failure, text=f"{failure.text}, without {show(miss.write.invoke.value, 40)}")
    return failure


def possible_servers(operation: Operation, evidence: Evidence) -> list[str]:
    """Returns the client's node, and the leader to which it may have forwarded the request.

    A log may show that leader's election before the polls do."""
    if (node := operation.node) is None:
        return []
    election = recent_election(operation.done_ns, evidence)
    is_local = operation.invoke.read in LOCAL_READS or evidence.isolation_at(node, operation.done_ns)
    if election and election.node and election.log_line and not is_local:
        return [node, election.node]
    return servers_of(operation, evidence)


def last_served_ns(node: str | None, wrong: Operation, evidence: Evidence) -> int:
    """Returns when a node last showed a key's data. A read that it may have forwarded does not count."""
    on_key = evidence.on_key(wrong.key)
    for position in reversed(range(position_of_index(on_key, wrong.invoked))):
        op = on_key[position]
        shows_data = op.outcome is EventType.OK and op.f not in BLIND_WRITES
        if shows_data and op.returned < wrong.invoked and final_server(op, evidence) == node:
            return op.invoke.time
    return on_key[0].invoke.time


def _operation_event(operation: Operation) -> Claim:
    """Says how a node responded, such as "acknowledged write 3 of r1" or "returned 2 to the read of r1"."""
    what = f"the transaction of process {operation.process}" if operation.f == "txn" else describe_operation(operation)
    value = operation.value
    if operation.outcome is EventType.FAIL:
        text = f"refused {what}"
    elif operation.outcome is not EventType.OK:
        text = f"left unanswered {what}"
    elif operation.f == "cas" and not operation.matched:
        text = f"returned {show(observed_value(operation), 40)} to the {what}"
    elif operation.invoke.value is not None or is_delete(operation):
        text = f"acknowledged {what}"
    elif operation.f == "drain" and not value:
        text = f"reported {plain(operation.key or 'the queue', 200)} empty"
    else:
        result = plural(len(value), "element") if isinstance(value, list) else show(value, 40)
        text = f"returned {result} to the {what}"
    return operation_claim(text, operation)
