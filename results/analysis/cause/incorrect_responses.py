"""Explains anomalies by responses that came too early or contradict the node's own state.

A write is acknowledged once it is committed and applied (Raft paper, 5.3). A process's commit index never decreases, so
every later trace record must cover that write.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.results.analysis.cause.disruptions import may_be_lost_unseen
from raftstorm.results.analysis.cause.evidence import Evidence, last_write, writes
from raftstorm.results.analysis.cause.formatting import describe_operation, format_time, operation_claim, trace_claim
from raftstorm.results.storage.claims import Cause, cause

ANSWERED: Final = "answers-wait-for-commit"
APPLIED: Final = "only-committed-is-applied"
CLIENTS_INDEX: Final = "clients-never-go-back"
NAMED_INDEX: Final = "reads-tell-their-index"


def acknowledged_before_commit(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a leader that acknowledged an entry before it knew that the entry was committed."""
    index = operation.log_index
    if operation.outcome is not EventType.OK or operation.f in OBSERVING or index is None:
        return None
    leadership = evidence.serving_leadership(operation)
    _, end = operation.span_ns
    if leadership is None:
        return None
    later = evidence.timelines[leadership.node].after(end)
    if later is None or later.line is None or later.commit >= index:  # only a trace record has a line
        return None
    applied = later.applied >= index
    verb = "applied and acknowledged" if applied else "acknowledged"
    action = f"{leadership.node} {verb} {describe_operation(operation)}, entry {index:,}"
    known = f", though at {format_time(later.time, 3)} it knew only {later.commit:,} to be committed"
    return cause(APPLIED if applied else ANSWERED, [operation_claim(action, operation), trace_claim(known, later)])


def read_behind_client(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a sequential read from a state that is older than the log index that its client had already seen."""
    completion, index = operation.completion, operation.log_index
    if operation.invoke.read != "sequential" or operation.outcome is not EventType.OK or completion is None:
        return None
    if index is None or completion.min_index is None or index >= completion.min_index:
        return None
    answered = f"{operation.node or 'a node'} answered a read from entry {index:,}"
    asked = f", though the client had asked for entry {completion.min_index:,} or later"
    return cause(CLIENTS_INDEX, [operation_claim(answered + asked, operation)])


def read_index_ahead_of_state(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a read that reported an index but returned the value from before that entry."""
    index, node = operation.log_index, operation.node
    if operation.f not in READS or operation.outcome is not EventType.OK or index is None or node is None:
        return None
    on_key = evidence.on_key(operation.key)
    if any(other.outcome is EventType.INFO and writes(other, operation.value) for other in on_key):
        return None  # an indefinite write may have restored the value
    last = last_write(on_key, index)
    if last is None or last.invoked > operation.returned or writes(last, operation.value):
        return None
    if may_be_lost_unseen(last, operation, evidence):
        return None
    # The write was not lost if the same node showed it later.
    later = (other for other in on_key if other.invoked > operation.returned and other.node == node)
    if not any(_is_after(other, last, on_key) for other in later):
        return None
    answered = operation_claim(f"{node} answered a read from the state before entry {last.log_index:,}", operation)
    reported = operation_claim(f" and reported that it had applied entry {index:,}", operation)
    return cause(NAMED_INDEX, [answered, operation_claim(f", {describe_operation(last)},", last), reported])


def _is_after(read: Operation, write: Operation, on_key: Sequence[Operation]) -> bool:
    """Returns True if both the read's value and its log index reflect the given write."""
    index = read.log_index
    seen = read.f in READS and read.outcome is EventType.OK and writes(write, read.value)
    return seen and index is not None and last_write(on_key, index) == write
