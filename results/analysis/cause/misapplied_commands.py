"""Explains anomalies by commands that were executed incorrectly although the log is consistent.

Commands are evaluated in log order (Raft paper, section 2), and a retried request takes effect once (dissertation,
6.3).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import ADDITIONS, OBSERVING
from raftstorm.checkers.raft_invariants import INVARIANTS
from raftstorm.results.analysis.cause.disruptions import may_be_lost_unseen
from raftstorm.results.analysis.cause.evidence import Evidence, last_write, writes
from raftstorm.results.analysis.cause.formatting import describe_operation, operation_claim
from raftstorm.results.storage.claims import Cause, Claim, cause
from raftstorm.results.storage.untrusted_values import plain

ONCE: Final = "retries-take-effect-once"
IN_ORDER: Final = "the-log-decides"
OWN_ENTRY: Final = "answers-are-of-the-own-entry"
ATOMIC: Final = "refused-changes-nothing"
TIMES: Final = {2: "twice", 3: "three times"}


def executed_twice(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a read that shows the value of a retried request more than once."""
    if operation.f != "read" or operation.outcome is not EventType.OK or not isinstance(operation.value, list):
        return None
    counts = Counter(canonical(value) for value in operation.value)
    value = next((each for each in operation.value if counts[canonical(each)] > 1), None)
    sent = [
        other
        for other in evidence.on_key(operation.key)
        if other.f in ADDITIONS
        and canonical(other.invoke.value) == canonical(value)
        and other.invoked < operation.returned
        and other.outcome is not EventType.FAIL
    ]
    times = counts[canonical(value)]
    if value is None or times > len(sent) or len(sent) < 2:
        return None
    indexes = sorted({other.log_index for other in sent if other.log_index is not None})
    where = f", as entries {join_and([f'{index:,}' for index in indexes])}" if len(indexes) == times else ""
    key = "" if operation.key is None else f" of {plain(operation.key, 40)}"
    request = operation_claim(f"request {plain(value, 40)}{key} was sent {_times(len(sent))}", sent[0])
    return cause(ONCE, [request, operation_claim(f" and took effect {_times(times)}{where}", operation)])


def conflicting_retry_responses(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects two attempts of one request that were acknowledged with different log indexes."""
    index, session = operation.log_index, _session(operation)
    if operation.f not in ADDITIONS or operation.outcome is not EventType.OK or index is None or session is None:
        return None
    for other in evidence.on_key(operation.key):
        same = other.f == operation.f and _session(other) == session and other.invoke.value == operation.invoke.value
        if same and other.outcome is EventType.OK and other.log_index not in (None, index):
            first, second = sorted((operation, other), key=lambda sent: sent.log_index or 0)
            if may_be_lost_unseen(first, second, evidence):
                continue
            name = f"request {plain(operation.invoke.value, 40)} of {plain(operation.key, 40)}"
            once = operation_claim(f"{name} took effect as entry {first.log_index:,}", first)
            return cause(ONCE, [once, operation_claim(f" and, sent again, as entry {second.log_index:,}", second)])
    return None


def response_of_another_command(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects two different commands that were acknowledged with the same log index although the nodes' logs agree."""
    index = operation.log_index
    if operation.f in OBSERVING or operation.outcome is not EventType.OK or index is None:
        return None
    others = [other for other in evidence.at_index(index) if not _is_same(other, operation)]
    if not others or not evidence.agreed_on(index):
        return None
    first, second = sorted((operation, others[0]), key=lambda command: command.returned)
    refused = next((command for command in (first, second) if command.f == "cas" and not command.matched), None)
    if refused is not None:
        entry = second if refused is first else first
        answered = f"{describe_operation(refused)} was answered without an entry of its own"
        named = operation_claim(f"{answered}: entry {index:,}, which it named, is", refused)
        return cause(IN_ORDER, [named, operation_claim(f" {describe_operation(entry)}", entry)])
    text = f"{describe_operation(first)} and {describe_operation(second)} were both acknowledged as entry {index:,}"
    return cause(OWN_ENTRY, [operation_claim(text, second), operation_claim(", which can only be one of them", first)])


def aborted_but_applied(kind: str, operations: Sequence[Operation]) -> Cause | None:
    """Detects a transaction whose writes were seen although the state machine had rejected one of its steps."""
    if kind in ("G1a", "dirty-update"):
        for operation in operations:
            error = "" if operation.completion is None else operation.completion.error or ""
            if operation.outcome is EventType.FAIL and error.startswith("condition-failed"):
                text = f"a transaction of process {operation.process} failed a condition, but kept its earlier writes"
                return cause(ATOMIC, [operation_claim(text, operation), Claim(text=f": {INVARIANTS[ATOMIC].text}")])
    return None


def _is_same(one: Operation, other: Operation) -> bool:
    """Returns True if the operations are attempts of the same request."""
    same = (one.f, one.key, one.invoke.value) == (other.f, other.key, other.invoke.value)
    return one.invoked == other.invoked or (same and (one.f in ADDITIONS or _session(one) == _session(other)))


def _session(operation: Operation) -> str | None:
    return None if operation.completion is None else operation.completion.session


def _times(count: int) -> str:
    return TIMES.get(count, f"{count} times")


def compared_too_early(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a compare-and-set that matched a value which the same leader had already overwritten."""
    index = operation.log_index
    if operation.f != "cas" or operation.outcome is not EventType.OK or not operation.matched or index is None:
        return None
    on_key = evidence.on_key(operation.key)
    expected = operation.value[0]
    before = last_write(on_key, index - 1)
    if before is None or writes(before, expected):
        return None
    if any(other.outcome is EventType.INFO and writes(other, expected) for other in on_key):
        return None
    earlier, leader = evidence.serving_leadership(before), evidence.serving_leadership(operation)
    if earlier is None or leader is None or (earlier.node, earlier.term) != (leader.node, leader.term):
        return None
    matched = f"{leader.node} let {describe_operation(operation)} match at entry {index:,}"
    replaced = f", though {describe_operation(before)} had replaced that at entry {before.log_index:,}"
    return cause(IN_ORDER, [operation_claim(matched, operation), operation_claim(replaced, before)])
