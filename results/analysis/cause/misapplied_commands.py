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
from raftstorm.checkers.raft.catalog import INVARIANTS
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
    """Detects a read that shows the value of a retried request more than once.

    The text is like "request 7 of set0 was sent twice and took effect twice, as entries 12 and 15"."""
    if operation.f != "read" or operation.outcome is not EventType.OK or not isinstance(operation.value, list):
        return None
    counts = Counter(canonical(value) for value in operation.value)
    value = next((each for each in operation.value if counts[canonical(each)] > 1), None)
    if value is None:
        return None
    attempts = [
        other
        for other in evidence.on_key(operation.key)
        if other.f in ADDITIONS
        and canonical(other.invoke.value) == canonical(value)
        and other.invoked < operation.returned
        and other.outcome is not EventType.FAIL
    ]
    effects = counts[canonical(value)]
    if effects > len(attempts):  # retries do not explain more effects than there were attempts
        return None
    indexes = sorted({other.log_index for other in attempts if other.log_index is not None})
    where = f", as entries {join_and([f'{index:,}' for index in indexes])}" if len(indexes) == effects else ""
    key = "" if operation.key is None else f" of {plain(operation.key, 40)}"
    request = operation_claim(f"request {plain(value, 40)}{key} was sent {_times(len(attempts))}", attempts[0])
    return cause(ONCE, [request, operation_claim(f" and took effect {_times(effects)}{where}", operation)])


def conflicting_retry_responses(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects two attempts of one request that were acknowledged with different log indexes."""
    index, session, value = operation.log_index, _session(operation), operation.invoke.value
    if operation.f not in ADDITIONS or operation.outcome is not EventType.OK or index is None or session is None:
        return None
    for other in evidence.on_key(operation.key):
        is_same_request = (other.f, other.invoke.value, _session(other)) == (operation.f, value, session)
        has_other_index = other.outcome is EventType.OK and other.log_index not in (None, index)
        if is_same_request and has_other_index:
            first, second = sorted((operation, other), key=lambda attempt: attempt.log_index or 0)
            if may_be_lost_unseen(first, second, evidence):  # if the first was lost, the retry rightly took effect
                continue
            name = f"request {plain(value, 40)} of {plain(operation.key, 40)}"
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
    for command, other in ((first, second), (second, first)):
        if command.f == "cas" and not command.matched:
            return _refused_outside_log(command, other, index)
    text = f"{describe_operation(first)} and {describe_operation(second)} were both acknowledged as entry {index:,}"
    return cause(OWN_ENTRY, [operation_claim(text, second), operation_claim(", which can only be one of them", first)])


def _refused_outside_log(cas: Operation, owner: Operation, index: int) -> Cause:
    """Explains a compare-and-set that did not match, and that reported the log index of the command `owner`.

    The leader evidently compared the value without appending an entry, and so not in log order."""
    text = f"{describe_operation(cas)} was answered without an entry of its own: entry {index:,}, which it named, is"
    return cause(IN_ORDER, [operation_claim(text, cas), operation_claim(f" {describe_operation(owner)}", owner)])


def aborted_but_applied(kind: str, operations: Sequence[Operation]) -> Cause | None:
    """Detects a transaction whose writes were seen although the state machine had rejected one of its steps."""
    if kind in ("G1a", "dirty-update"):  # the anomalies in which an aborted transaction's write is read or built on
        for operation in operations:
            error = "" if operation.completion is None else operation.completion.error or ""
            if operation.outcome is EventType.FAIL and error.startswith("condition-failed"):
                text = f"a transaction of process {operation.process} failed a condition, but kept its earlier writes"
                return cause(ATOMIC, [operation_claim(text, operation), Claim(text=f": {INVARIANTS[ATOMIC].text}")])
    return None


def _is_same(one: Operation, other: Operation) -> bool:
    """Returns True if the operations are attempts of the same request."""
    if one.invoked == other.invoked:
        return True
    if (one.f, one.key, one.invoke.value) != (other.f, other.key, other.invoke.value):
        return False
    # An added value identifies its request. Other commands can be equal by chance, unless they share a session.
    return one.f in ADDITIONS or _session(one) == _session(other)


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
    overwrite = last_write(on_key, index - 1)
    if overwrite is None or writes(overwrite, expected):
        return None
    if any(other.outcome is EventType.INFO and writes(other, expected) for other in on_key):
        return None  # an indeterminate write may have restored the expected value
    writer, leader = evidence.serving_leadership(overwrite), evidence.serving_leadership(operation)
    if writer is None or leader is None or (writer.node, writer.term) != (leader.node, leader.term):
        return None
    matched = f"{leader.node} let {describe_operation(operation)} match at entry {index:,}"
    replaced = f", though {describe_operation(overwrite)} had replaced that at entry {overwrite.log_index:,}"
    return cause(IN_ORDER, [operation_claim(matched, operation), operation_claim(replaced, overwrite)])
