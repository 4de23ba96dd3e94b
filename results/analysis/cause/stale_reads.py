"""Explains linearizable and lease reads that missed an earlier acknowledged write.

A leader may serve such a read only after a quorum or a lease confirms its leadership, and after it has committed an
entry of its own term (dissertation, 6.4). Followers get their read index from the leader.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import Leadership, NodeState
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.results.analysis.cause.account import event_from_side
from raftstorm.results.analysis.cause.circumstances import isolation_claim
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, operation_claim, trace_claim
from raftstorm.results.storage.claims import Cause, Claim, cause

CONFIRMED: Final = "reads-are-confirmed"
LEASE: Final = "leases-end-in-time"
OWN_COMMIT: Final = "reads-wait-for-a-commit"


class StaleRead(NamedTuple):
    """A read that missed a write acknowledged before the read was sent."""

    node: str
    """The node that served the read."""
    saw: int
    """The log index of its state."""
    missed: int
    """The highest index that had been acknowledged."""
    leadership: Leadership
    """The only leadership that can have authorized the read."""


def deposed_leader(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a read that an old leader served while another node was already leader in a later term.

    The text is like "n1 still answered by its lease as the leader of term 2 while n3 led term 3"."""
    stale = _stale_read(operation, evidence)
    if stale is None:
        return None
    old, lease = stale.leadership, operation.invoke.read == "lease"
    sent, answered = operation.span_ns
    begin, end = max(sent, old.begin), min(answered, old.end)
    newer = [each for each in evidence.leaderships if each.term > old.term and each.begin <= end and each.end >= begin]
    newer.sort(key=lambda leadership: leadership.term)
    if not newer or not (lease or _may_be_unconfirmed(old, end, evidence)):
        return None
    cut = evidence.isolation_at(old.node, begin)
    action = "still answered" if stale.node == old.node else f"still let {stale.node} answer a read"
    return cause(
        LEASE if lease else CONFIRMED,
        [
            trace_claim(old.node, old.elected),
            *([isolation_claim(old.node, cut, begin), Claim(text=",")] if cut else []),
            operation_claim(f" {action}{' by its lease' if lease else ''}", operation),
            trace_claim(f" as the leader of term {old.term}", old.elected),
            trace_claim(f" while {newer[-1].node} led term {newer[-1].term}", newer[-1].elected),
            *(_wrong_clock(old, newer[0].begin, end, evidence) if lease else []),
        ],
    )


def _wrong_clock(leadership: Leadership, begin: int, end: int, evidence: Evidence) -> list[Claim]:
    """Names a clock fault between the next election and the read. A lease depends on the leader's clock most of all."""
    skews = [fault for fault in evidence.during(begin, end) if Effect.SKEWS_CLOCK in fault.effects]
    skews.sort(key=lambda fault: -fault.from_ns)  # an offset that is older than the lease does not extend it
    events = [event_from_side(fault, [leadership.node], evidence) for fault in skews]
    events.sort(key=lambda event: event.node != leadership.node)
    return [replace(event, text=f". {event.as_sentence()}") for event in events[:1]]


def _may_be_unconfirmed(leadership: Leadership, time: int, evidence: Evidence) -> bool:
    """Returns False if the leader's trace shows that a quorum confirmed every read."""
    later = evidence.timelines[leadership.node].after(time)
    return later is None or later.unconfirmed != 0  # a count of unconfirmed reads, or None if it is not recorded


def new_leader(operation: Operation, evidence: Evidence) -> Cause | None:
    """Detects a read at a new leader that did not know yet which of its entries were committed.

    The text is like "n2 answered a read 5 ms after it was elected, before it knew 3 entries that had been committed".
    """
    stale = _stale_read(operation, evidence)
    most_committed = evidence.committed_by(operation.invoke.time)  # the state of the node with the highest commit index
    if stale is None or most_committed is None or most_committed.commit < stale.missed:
        return None
    elected = stale.leadership.elected
    if elected.last_index < most_committed.commit:
        return None  # it lacked the entries, which the trace checkers report
    begin, end = operation.span_ns
    timeline = evidence.timelines[stale.leadership.node]
    if not timeline.is_traced or any(state.commit >= stale.missed for state in timeline.within(elected.time, begin)):
        return None  # the leader knew, or may have known, that the missed entry was committed
    if any(leadership.term > stale.leadership.term and leadership.begin <= end for leadership in evidence.leaderships):
        return None  # the leader had already been deposed
    answered = "answered a read" if stale.node == elected.node else f"let {stale.node} answer a read"
    claims = [
        operation_claim(f"{elected.node} {answered}", operation),
        trace_claim(f" {format_duration(end - elected.time)} after it was elected", elected),
    ]
    if unconfirmed := _unconfirmed_read(stale.leadership, begin, end, evidence):
        claims.append(trace_claim(", without asking anybody", unconfirmed))
    joiner = " and" if unconfirmed else ","
    entries = f"{plural(most_committed.commit - stale.saw, 'entry')} that had been committed"
    claims.append(trace_claim(f"{joiner} before it knew {entries}", most_committed))
    return cause(CONFIRMED if unconfirmed else OWN_COMMIT, claims)


def _unconfirmed_read(leadership: Leadership, begin: int, end: int, evidence: Evidence) -> NodeState | None:
    """Returns the trace record that shows an unconfirmed read in this period, if any."""
    before, later = evidence.timelines[leadership.node].at(begin), evidence.timelines[leadership.node].after(end)
    if later is None or before is None or not later.unconfirmed:
        return None
    counted_before = (before.unconfirmed or 0) if before.pid == later.pid else 0
    return later if later.unconfirmed > counted_before else None


def _stale_read(operation: Operation, evidence: Evidence) -> StaleRead | None:
    """Returns None unless the read missed a write, and exactly one leader can have served it."""
    node, index = operation.node, operation.log_index
    is_read = operation.f in OBSERVING and operation.outcome is EventType.OK
    if not is_read or operation.invoke.read not in (None, "linearizable", "lease") or node is None or index is None:
        return None
    newest = evidence.newest_before(operation.invoked)
    missed = None if newest is None else newest.log_index
    if missed is None or missed <= index:
        return None
    leadership = evidence.serving_leadership(operation)
    return None if leadership is None else StaleRead(node, index, missed, leadership)
