"""Checks that every enqueued element is dequeued once, in any order, like Jepsen's total-queue.

- **Unexpected**: a dequeued element had not been enqueued.
- **Duplicated**: an element was dequeued more often than it can have been enqueued.
- **Lost**: an acknowledged element was never dequeued, although a later operation found the queue empty: a dequeue that
  returned nothing, or a drain. Without such an operation it may still be in the queue, and the verdict is unknown.

**Indeterminate operations.** Such an enqueue need never take effect. Such a dequeue may have removed one element
unobserved, and such a drain any number. A missing element is therefore *excused* if it can be assigned its own
indeterminate dequeue that was invoked before the queue was found empty. That is no evidence of delivery, so excused
elements are always reported. The verdict is unknown if there are more than a few, or if only a drain can excuse one.

**Redelivery.** Some queues hide an element until its consumer acknowledges it, and otherwise deliver it again. With
`at_least_once`, duplicates are therefore counted but allowed, and only a drain shows that the queue is empty. One node
may lack a working replica, so a drain that returns nothing counts only if the other nodes found the queue empty too. A
dequeue whose acknowledgement got no response excuses only the element that it received. An abandoned delivery, which
was not acknowledged on purpose, excuses none.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import asdict, dataclass, field
from itertools import accumulate
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.coverage.stats import count
from raftstorm.checkers.events import NOT_LEADER, EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import PENDING, History, Operation
from raftstorm.checkers.invariants.findings import Description, Findings, times
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import BATCH, REMOVALS
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result, Verdict

GUARANTEE: Final = "Every enqueued element is dequeued exactly once, and nothing else is."
AT_LEAST_ONCE: Final = "Every enqueued element is dequeued at least once, and nothing else is."
MAX_EXCUSED_SHARE: Final = 0.05
FEW_EXCUSED: Final = 2
"""This many excused elements are tolerated however short the history is."""


@dataclass
class _Tally:
    """Numbers of elements over all queues, as they are stored in the result's details."""

    enqueued: int = 0
    dequeued: int = 0
    recovered: int = 0
    """Dequeued, although their enqueue was indeterminate."""
    excused: int = 0
    excused_by_drains: int = 0
    unacknowledged: int = 0
    """Received only by a dequeue whose acknowledgement got no response."""
    unsettled: int = 0
    """Never dequeued, but possibly still in the queue."""


class Missing(NamedTuple):
    """An acknowledged enqueue that was never dequeued, and the first later operation that found the queue empty."""

    enqueue: Operation
    empty: Operation


@dataclass
class Queue:
    """The operations of one queue."""

    enqueues: dict[Hashable, list[Operation]] = field(default_factory=lambda: defaultdict(list))
    """For each element, the enqueues that did not certainly fail, in order of invocation."""
    taken: dict[Hashable, list[Operation]] = field(default_factory=lambda: defaultdict(list))
    """For each element, the dequeues and drains that returned it, once for each time, in order of response."""
    empty: list[Operation] = field(default_factory=list)
    """The operations that found the queue empty."""
    unknown_dequeues: list[Operation] = field(default_factory=list)
    unknown_drains: list[Operation] = field(default_factory=list)
    """The indeterminate operations that may have removed one element, and those that may have removed any number."""
    unacknowledged: dict[Hashable, Operation] = field(default_factory=dict)
    """The elements that were received, and whose acknowledgement got no response."""
    abandoned: dict[Hashable, list[Operation]] = field(default_factory=lambda: defaultdict(list))
    """For each element, the deliveries that were not acknowledged on purpose."""
    confirmed_until: int = PENDING
    """Only the elements whose enqueue returned before this event can be called lost."""


@dataclass(frozen=True)
class TotalQueue:
    name: str = "total-queue"
    at_least_once: bool = False
    last_dequeue_drains: bool = False
    """True if a queue without a drain counts as drained when its last operation found it empty."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings, tally = Findings(), _Tally()
        checked = redelivered = 0
        undecided_key = None  # the first queue in which elements may remain
        lost: list[tuple[Queue, Missing]] = []
        nodes = {_node(op) for op in recording.history.operations if op.outcome is EventType.OK}
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            queue = read_queue(operations)
            deliveries = sum(map(len, queue.taken.values()))
            checked += sum(map(len, queue.enqueues.values())) + deliveries
            redelivered += deliveries - len(queue.taken)
            if self.at_least_once:
                queue.confirmed_until = _confirmed_until(queue, operations, nodes)
                queue.empty = self._drains(queue, last=operations[-1])
            _check_dequeues(key, queue, findings, allow_duplicates=self.at_least_once)
            lost += [(queue, missing) for missing in _find_lost(queue, tally)]
            if tally.unsettled and undecided_key is None:
                undecided_key = key
        lost_by_key = Counter(missing.enqueue.key for _, missing in lost)
        for queue, missing in lost:
            _report_lost(findings, queue, missing, lost_by_key, tally.enqueued)

        guarantee = AT_LEAST_ONCE if self.at_least_once else GUARANTEE
        unknown = _unknown_reason(tally)
        result = findings.result(self.name, guarantee, operations=checked, unknown=unknown, **asdict(tally))
        if self.at_least_once and recording.history.operations:
            result.details["again"] = redelivered
        if undecided_key is not None:
            result.details["undecided_key"] = undecided_key
        if warnings := [f"{text}." for text in _excuses(tally) if text != result.reason]:
            result.details["warnings"] = warnings
        return result

    def _drains(self, queue: Queue, last: Operation) -> list[Operation]:
        """Returns the operations that prove a queue with redelivery empty. `last` is its last operation."""
        drains = [op for op in queue.empty if op.f == "drain"]
        if self.last_dequeue_drains and not drains and not queue.abandoned:
            return [op for op in queue.empty if op.invoked == last.invoked]
        return drains


def doubt_excuses(result: Result, history: History) -> Result:
    """Applies the limit on excused elements to a valid result of linearizability, which tolerates any number."""
    timed_out = {f for f, outcomes in count(history.operations).items() if outcomes["info"]}
    if result.verdict is not Verdict.VALID or timed_out.isdisjoint((*REMOVALS, "drain")):
        return result
    tally = _Tally()
    for operations in by_key(history.operations).values():
        _find_lost(read_queue(operations), tally)
    if "drain" not in timed_out:  # nobody tried to remove the elements that remain
        tally.unsettled = 0
    if tally.enqueued and (reason := _unknown_reason(tally)):
        result.verdict, result.reason = Verdict.UNKNOWN, reason
    elif warnings := _excuses(tally):
        result.details["warnings"] = [f"{text}." for text in warnings]
    return result


def _node(op: Operation) -> str | None:
    return (op.completion or op.invoke).node


def _confirmed_until(queue: Queue, operations: Iterable[Operation], nodes: Iterable[str | None]) -> int:
    """Returns the index of the last event after which the queue was certainly emptied.

    That takes a drain that returned elements, or else an empty result or a `not-leader` from every node."""
    rejected = [op for op in operations if op.completion and (op.completion.error or "").startswith(NOT_LEADER)]
    latest: dict[str | None, int] = {}  # for each node, the invocation of its last empty result or rejection
    for op in (*queue.empty, *rejected):
        latest[_node(op)] = max(op.invoked, latest.get(_node(op), -1))
    by_every_node = min((latest.get(node, -1) for node in nodes), default=-1)
    return max([by_every_node, *(op.invoked for op in queue.empty if op.value)])


def _excuses(tally: _Tally) -> list[str]:
    texts = []
    if tally.excused:
        takers = "drains or dequeues" if tally.excused_by_drains else "dequeues"
        texts.append(
            f"{tally.excused:,} of {plural(tally.enqueued, 'acknowledged element')} never came out: either lost, "
            f"or removed by {takers} that got no response"
        )
    if number := tally.unacknowledged:
        texts.append(f"{plural(number, 'received element')} counted as dequeued after an unanswered acknowledgement")
    return texts


def _unknown_reason(tally: _Tally) -> str | None:
    if not tally.enqueued and not tally.dequeued:
        return "no enqueue was acknowledged and nothing was dequeued"
    if tally.unsettled:
        remaining = plural(tally.unsettled, "acknowledged element")
        return f"{remaining} may remain: the queue was not emptied through every node since"
    if tally.excused_by_drains or tally.excused > max(FEW_EXCUSED, MAX_EXCUSED_SHARE * tally.enqueued):
        return _excuses(tally)[0]
    return None


def read_queue(operations: Iterable[Operation]) -> Queue:
    queue = Queue()
    for op in operations:
        if op.outcome is EventType.FAIL:
            continue
        if op.f in ("enqueue", "push"):
            queue.enqueues[canonical(op.value)].append(op)
        elif op.f in (*REMOVALS, BATCH, "drain"):
            _take(queue, op)
        elif op.f == "abandon-delivery" and op.value is not None:
            queue.abandoned[canonical(op.value)].append(op)
    for takers in queue.taken.values():
        takers.sort(key=lambda op: op.returned)
    return queue


def _take(queue: Queue, op: Operation) -> None:
    """Adds a dequeue, a batch of dequeues or a drain to the queue's operations."""
    if op.outcome is EventType.INFO:
        if op.f not in REMOVALS:  # a batch or a drain
            queue.unknown_drains.append(op)
            received = op.completion.value if op.completion and isinstance(op.completion.value, list) else []
            queue.unacknowledged |= dict.fromkeys(map(canonical, received), op)
        elif op.completion is not None and op.completion.value is not None:
            queue.unacknowledged[canonical(op.completion.value)] = op
        else:
            queue.unknown_dequeues.append(op)
        return
    if op.f == "drain" and not isinstance(op.value, list | tuple):
        raise ModelMismatch(op.invoked, "a drain must return a list of elements")
    elements: Sequence[Any] = []
    if op.value is not None:
        elements = [op.value] if op.f in REMOVALS else op.value
    for element in elements:
        queue.taken[canonical(element)].append(op)
    if op.f == "drain" or not elements:
        queue.empty.append(op)


def _check_dequeues(key: str | None, queue: Queue, findings: Findings, *, allow_duplicates: bool) -> None:
    """Reports the elements that came out without having been enqueued, or too often."""
    abandoned = {element: deliveries[-1] for element, deliveries in queue.abandoned.items()}
    for element, receiver in (abandoned | queue.unacknowledged).items():
        if element not in queue.taken:
            _check_taken(key, queue.enqueues.get(element, []), [receiver], findings)
    for element, takers in queue.taken.items():
        _check_taken(key, queue.enqueues.get(element, []), takers[:1] if allow_duplicates else takers, findings)


def _find_lost(queue: Queue, tally: _Tally) -> list[Missing]:
    """Returns the missing elements that nothing excuses, and adds all elements to the tally."""
    # Each list is a part of the previous one.
    missing = _find_missing(queue, tally)
    not_excused_by_dequeues = _without_dequeue(missing, queue)
    first_unknown_drain = min((op.invoked for op in queue.unknown_drains), default=PENDING)
    not_excused = [one for one in not_excused_by_dequeues if one.empty.returned < first_unknown_drain]
    lost = [one for one in not_excused if one.enqueue.returned < queue.confirmed_until]
    tally.excused += len(missing) - len(not_excused)
    tally.excused_by_drains += len(not_excused_by_dequeues) - len(not_excused)
    tally.unsettled += len(not_excused) - len(lost)
    return lost


def _find_missing(queue: Queue, tally: _Tally) -> list[Missing]:
    """Returns the elements that never came out although the queue was found empty, and adds all to the tally."""
    missing = []
    empties = _EmptyObservations(queue.empty)
    for element, enqueues in queue.enqueues.items():
        acknowledged = [op for op in enqueues if op.outcome is EventType.OK]
        dequeued = len(queue.taken.get(element, ()))
        if not dequeued and element in queue.unacknowledged:
            tally.unacknowledged += 1
            dequeued = 1
        tally.enqueued += len(acknowledged)
        tally.dequeued += dequeued
        tally.recovered += max(0, min(dequeued, len(enqueues)) - len(acknowledged))
        # If an element was enqueued several times, the last enqueues count as missing. They are the easiest to excuse,
        # so this may overlook a loss but never invents one.
        for enqueue in sorted(acknowledged, key=lambda op: op.returned)[dequeued:]:
            empty = empties.first_after(enqueue.returned)
            if empty is None:
                tally.unsettled += 1
            else:
                missing.append(Missing(enqueue, empty))
    return missing


def _check_taken(
    key: str | None, enqueues: Sequence[Operation], takers: Sequence[Operation], findings: Findings
) -> None:
    """Checks that an element's n-th dequeue does not precede its n-th enqueue. Both lists are sorted."""
    for number, taker in enumerate(takers):
        if number < len(enqueues) and enqueues[number].invoked < taker.returned:
            continue
        sent = [op for op in enqueues if op.invoked < taker.returned]
        _report_extra_dequeue(findings, key, sent, takers[: number + 1])


class _EmptyObservations:
    """Finds the earliest-ending operation that began after a given event and found the queue empty."""

    def __init__(self, empty: Sequence[Operation]) -> None:
        self._latest_first = sorted(empty, key=lambda op: -op.invoked)
        self._first_to_end = list(accumulate(self._latest_first, _first_to_return))
        """At position i, the one that ended first among the i + 1 that began last."""

    def first_after(self, index: int) -> Operation | None:
        later_count = bisect_left(self._latest_first, -index, key=lambda op: -op.invoked)
        return self._first_to_end[later_count - 1] if later_count else None


def _first_to_return(one: Operation, other: Operation) -> Operation:
    return other if other.returned < one.returned else one


def _without_dequeue(missing: Sequence[Missing], queue: Queue) -> list[Missing]:
    """Returns the missing elements that no indeterminate dequeue can have removed.

    Any such dequeue suits an element if it was invoked before the queue was found empty. These sets are nested, so
    serving the elements with the earliest deadline first excuses as many as possible (Hall's theorem)."""
    invoked = sorted(op.invoked for op in queue.unknown_dequeues)
    assigned, unexplained = 0, []
    for one in sorted(missing, key=lambda one: one.empty.returned):
        if assigned < len(invoked) and invoked[assigned] < one.empty.returned:
            assigned += 1
        else:
            unexplained.append(one)
    return unexplained


def _report_lost(findings: Findings, queue: Queue, missing: Missing, lost: Counter[str | None], enqueued: int) -> None:
    """`lost` counts the lost elements by key, and `enqueued` the acknowledged elements of all queues."""
    enqueue, empty = missing

    def describe() -> Description:
        sent = f"process {enqueue.process}'s enqueue of {value(enqueue.value)} was acknowledged {at(enqueue.done_ns)}"
        emptied = "drained the queue" if empty.value else "found the queue empty"
        end = f"process {empty.process} {emptied} {at(empty.done_ns)}{_loss_count(queue, enqueue.key, lost, enqueued)}"
        deliveries = queue.abandoned.get(canonical(enqueue.value))
        if not deliveries:
            return f"{sent}, the element was never dequeued, and {end}", (enqueue, empty)
        last = deliveries[-1]
        last_to = "last to" if len(deliveries) > 1 else "to"
        delivered = f"{times(len(deliveries))}, {last_to} process {last.process} {at(last.done_ns)}"
        text = f"{sent}. It was delivered {delivered}, never acknowledged, and never delivered again, although {end}"
        return text, (enqueue, last, empty)

    findings.add("lost", describe, key=enqueue.key, element=enqueue.value)


def _loss_count(queue: Queue, key: str | None, lost: Counter[str | None], enqueued: int) -> str:
    """Returns a clause such as "; q1 lost 3 of its 50 acknowledged elements", or "" if only one element was lost."""
    if lost.total() == 1:
        return ""
    total = sum(op.outcome is EventType.OK for enqueues in queue.enqueues.values() for op in enqueues)
    overall = f" ({lost.total():,} of {enqueued:,} in all queues)" if len(lost) > 1 else ""
    return f"; {key or 'the queue'} lost {lost[key]:,} of its {plural(total, 'acknowledged element')}{overall}"


def _report_extra_dequeue(
    findings: Findings, key: str | None, sent: Sequence[Operation], takers: Sequence[Operation]
) -> None:
    last = takers[-1]
    if not sent:
        text = f"process {last.process} dequeued an element {at(last.done_ns)} that was never enqueued"
        findings.report("unexpected", text, last, key=key)
        return
    text = (
        f"{value(sent[0].value)} was enqueued at most {times(len(sent))} but dequeued {times(len(takers))}, "
        f"last by process {last.process} {at(last.done_ns)}"
    )
    findings.report("duplicated", text, *sent, *takers, key=key)
