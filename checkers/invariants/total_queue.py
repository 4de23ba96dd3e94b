"""Checks that every enqueued element is dequeued once, in any order, like Jepsen's total-queue.

`read_queue` sorts each queue's operations by element. `_check_dequeues` then reports an element as *unexpected* if it
had not been enqueued, and as *duplicated* if it came out too often.

Finally, `_classify_undelivered` puts each acknowledged element that never came out into the first case that applies:

1. No later operation found the queue empty. The element may still be there (*unsettled*), so the verdict is unknown.
2. An indeterminate dequeue may have removed it (*excused*). A few such elements are a warning; more give unknown.
3. An indeterminate drain may have removed it. That could excuse any number of elements, so the verdict is unknown.
4. The queue redelivers, and only some nodes found it empty. They may lack a working replica, so it is unsettled.
5. Otherwise the element is *lost*.

For example, "a" and "b" are enqueued, a dequeue times out, and a drain returns []. Then "a" is excused, and "b" lost.

A queue that redelivers (`at_least_once`) hides an element until its consumer acknowledges it, and otherwise delivers it
again. Duplicates are then allowed, and only a drain shows that the queue is empty.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.coverage.stats import count
from raftstorm.checkers.events import NOT_LEADER, EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import PENDING, History, Operation
from raftstorm.checkers.invariants.findings import Description, Findings, times
from raftstorm.checkers.invariants.range_queries import SuffixMin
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
    """Only the elements whose enqueue returned before this event can be lost. Later ones may still be on some node."""

    def times_dequeued(self, element: Hashable) -> int:
        if element in self.taken:
            return len(self.taken[element])
        return 1 if element in self.unacknowledged else 0


class Missing(NamedTuple):
    """An acknowledged enqueue that was never dequeued, and the first later operation that found the queue empty."""

    enqueue: Operation
    empty: Operation


@dataclass
class _Undelivered:
    """What became of the acknowledged elements that never came out of one queue."""

    unsettled: int = 0
    excused_by_dequeues: int = 0
    excused_by_drains: int = 0
    lost: list[Missing] = field(default_factory=list)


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

    def add(self, queue: Queue, undelivered: _Undelivered) -> None:
        for element, enqueues in queue.enqueues.items():
            acknowledged = sum(op.outcome is EventType.OK for op in enqueues)
            dequeued = queue.times_dequeued(element)
            self.enqueued += acknowledged
            self.dequeued += dequeued
            self.recovered += max(0, min(dequeued, len(enqueues)) - acknowledged)
            if element in queue.unacknowledged and element not in queue.taken:
                self.unacknowledged += 1
        self.excused += undelivered.excused_by_dequeues + undelivered.excused_by_drains
        self.excused_by_drains += undelivered.excused_by_drains
        self.unsettled += undelivered.unsettled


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
            if self.at_least_once:  # a dequeue may find nothing while elements are only hidden
                confirmed_until = _confirmed_until(queue, operations, nodes)
                queue = replace(queue, empty=self._drains(queue, operations[-1]), confirmed_until=confirmed_until)
            deliveries = sum(map(len, queue.taken.values()))
            checked += sum(map(len, queue.enqueues.values())) + deliveries
            redelivered += deliveries - len(queue.taken)
            _check_dequeues(key, queue, findings, allow_duplicates=self.at_least_once)
            undelivered = _classify_undelivered(queue)
            tally.add(queue, undelivered)
            lost += [(queue, missing) for missing in undelivered.lost]
            if tally.unsettled and undecided_key is None:
                undecided_key = key
        _report_losses(findings, lost, tally.enqueued)

        guarantee = AT_LEAST_ONCE if self.at_least_once else GUARANTEE
        unknown = _unknown_reason(tally)
        result = findings.result(self.name, guarantee, operations=checked, unknown=unknown, **asdict(tally))
        if self.at_least_once and recording.history.operations:
            result.details["again"] = redelivered
        if undecided_key is not None:
            result.details["undecided_key"] = undecided_key
        if warnings := [f"{text}." for text in _warnings(tally) if text != result.reason]:
            result.details["warnings"] = warnings
        return result

    def _drains(self, queue: Queue, last_operation: Operation) -> list[Operation]:
        drains = [op for op in queue.empty if op.f == "drain"]
        if self.last_dequeue_drains and not drains and not queue.abandoned:
            return [op for op in queue.empty if op.invoked == last_operation.invoked]
        return drains


def read_queue(operations: Iterable[Operation]) -> Queue:
    """Each of the REMOVALS returns one element or None. A BATCH returns a list, and a drain all that remained."""
    queue = Queue()
    for op in operations:
        if op.outcome is EventType.FAIL:
            continue
        if op.f in ("enqueue", "push"):
            queue.enqueues[canonical(op.value)].append(op)
        elif op.f in (*REMOVALS, BATCH, "drain"):
            if op.outcome is EventType.INFO:
                _add_indeterminate_removal(queue, op)
            else:
                _add_removal(queue, op)
        elif op.f == "abandon-delivery" and op.value is not None:
            queue.abandoned[canonical(op.value)].append(op)
    for takers in queue.taken.values():
        takers.sort(key=lambda op: op.returned)
    return queue


def _add_indeterminate_removal(queue: Queue, op: Operation) -> None:
    received = op.completion.value if op.completion else None
    if op.f in (BATCH, "drain"):
        queue.unknown_drains.append(op)
        if isinstance(received, list):
            queue.unacknowledged |= dict.fromkeys(map(canonical, received), op)
    elif received is None:
        queue.unknown_dequeues.append(op)
    else:  # only the acknowledgement got no response, so the dequeue cannot have removed another element
        queue.unacknowledged[canonical(received)] = op


def _add_removal(queue: Queue, op: Operation) -> None:
    if op.f == "drain" and not isinstance(op.value, list | tuple):
        raise ModelMismatch(op.invoked, "a drain must return a list of elements")
    elements: Sequence[Any] = []
    if op.value is not None:
        elements = [op.value] if op.f in REMOVALS else op.value
    for element in elements:
        queue.taken[canonical(element)].append(op)
    if op.f == "drain" or not elements:
        queue.empty.append(op)


def _confirmed_until(queue: Queue, operations: Iterable[Operation], nodes: Iterable[str | None]) -> int:
    """Returns the index of the last event after which the queue was certainly emptied.

    That takes a drain that returned elements, or else an empty result or a `not-leader` from every node."""
    rejected = [op for op in operations if op.completion and (op.completion.error or "").startswith(NOT_LEADER)]
    latest: dict[str | None, int] = {}  # for each node, the invocation of its last empty result or rejection
    for op in (*queue.empty, *rejected):
        latest[_node(op)] = max(op.invoked, latest.get(_node(op), -1))
    by_every_node = min((latest.get(node, -1) for node in nodes), default=-1)
    by_drain_with_elements = max((op.invoked for op in queue.empty if op.value), default=-1)
    return max(by_every_node, by_drain_with_elements)


def _node(op: Operation) -> str | None:
    return (op.completion or op.invoke).node


def _check_dequeues(key: str | None, queue: Queue, findings: Findings, *, allow_duplicates: bool) -> None:
    """Reports the elements that came out without having been enqueued, or too often."""
    abandoned = {element: deliveries[-1] for element, deliveries in queue.abandoned.items()}
    for element, receiver in (abandoned | queue.unacknowledged).items():
        if element not in queue.taken:
            _check_taken(key, queue.enqueues.get(element, []), [receiver], findings)
    for element, takers in queue.taken.items():
        checked_takers = [takers[0]] if allow_duplicates else takers
        _check_taken(key, queue.enqueues.get(element, []), checked_takers, findings)


def _check_taken(
    key: str | None, enqueues: Sequence[Operation], takers: Sequence[Operation], findings: Findings
) -> None:
    """Checks that an element's n-th dequeue does not precede its n-th enqueue. Both lists are sorted."""
    for number, taker in enumerate(takers):
        if number < len(enqueues) and enqueues[number].invoked < taker.returned:
            continue
        sent = [op for op in enqueues if op.invoked < taker.returned]
        _report_extra_dequeue(findings, key, sent, takers[: number + 1])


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


def _classify_undelivered(queue: Queue) -> _Undelivered:
    undelivered = _Undelivered()
    first_empty = SuffixMin(queue.empty, order_by=lambda op: op.invoked, minimize=lambda op: op.returned)
    missing_elements = []
    for enqueue in _undelivered_enqueues(queue):
        if empty := first_empty.after(enqueue.returned):  # the first to return, of those invoked after the enqueue
            missing_elements.append(Missing(enqueue, empty))
        else:
            undelivered.unsettled += 1

    spare_dequeues = deque(sorted(op.invoked for op in queue.unknown_dequeues))
    first_unknown_drain = min((op.invoked for op in queue.unknown_drains), default=PENDING)
    # Each dequeue excuses one element. Taking the earliest deadline first excuses as many as possible.
    for missing in sorted(missing_elements, key=lambda missing: missing.empty.returned):
        deadline = missing.empty.returned
        if spare_dequeues and spare_dequeues[0] < deadline:
            spare_dequeues.popleft()
            undelivered.excused_by_dequeues += 1
        elif first_unknown_drain <= deadline:
            undelivered.excused_by_drains += 1
        elif missing.enqueue.returned >= queue.confirmed_until:  # only some nodes have found the queue empty since
            undelivered.unsettled += 1
        else:
            undelivered.lost.append(missing)
    return undelivered


def _undelivered_enqueues(queue: Queue) -> Iterable[Operation]:
    for element, enqueues in queue.enqueues.items():
        acknowledged = [op for op in enqueues if op.outcome is EventType.OK]
        # If an element was enqueued several times, the last enqueues count as missing. They are the easiest to excuse,
        # so this may overlook a loss but never invents one.
        yield from sorted(acknowledged, key=lambda op: op.returned)[queue.times_dequeued(element) :]


def _report_losses(findings: Findings, lost: Sequence[tuple[Queue, Missing]], enqueued: int) -> None:
    lost_by_key = Counter(missing.enqueue.key for _, missing in lost)
    for queue, missing in lost:
        describe = partial(_describe_loss, queue, missing, lost_by_key, enqueued)
        findings.add("lost", describe, key=missing.enqueue.key, element=missing.enqueue.value)


def _describe_loss(queue: Queue, missing: Missing, lost_by_key: Counter[str | None], enqueued: int) -> Description:
    """`enqueued` counts the acknowledged elements of all queues."""
    enqueue, empty = missing
    sent = f"process {enqueue.process}'s enqueue of {value(enqueue.value)} was acknowledged {at(enqueue.done_ns)}"
    emptied = "drained the queue" if empty.value else "found the queue empty"
    totals = _loss_count(queue, enqueue.key, lost_by_key, enqueued)
    end = f"process {empty.process} {emptied} {at(empty.done_ns)}{totals}"
    deliveries = queue.abandoned.get(canonical(enqueue.value))
    if not deliveries:
        return f"{sent}, the element was never dequeued, and {end}", (enqueue, empty)
    last = deliveries[-1]
    last_to = "last to" if len(deliveries) > 1 else "to"
    delivered = f"{times(len(deliveries))}, {last_to} process {last.process} {at(last.done_ns)}"
    text = f"{sent}. It was delivered {delivered}, never acknowledged, and never delivered again, although {end}"
    return text, (enqueue, last, empty)


def _loss_count(queue: Queue, key: str | None, lost: Counter[str | None], enqueued: int) -> str:
    """Returns a clause such as "; q1 lost 3 of its 50 acknowledged elements", or "" if only one element was lost."""
    if lost.total() == 1:
        return ""
    total = sum(op.outcome is EventType.OK for enqueues in queue.enqueues.values() for op in enqueues)
    overall = f" ({lost.total():,} of {enqueued:,} in all queues)" if len(lost) > 1 else ""
    return f"; {key or 'the queue'} lost {lost[key]:,} of its {plural(total, 'acknowledged element')}{overall}"


def _unknown_reason(tally: _Tally) -> str | None:
    if not tally.enqueued and not tally.dequeued:
        return "no enqueue was acknowledged and nothing was dequeued"
    if tally.unsettled:
        remaining = plural(tally.unsettled, "acknowledged element")
        return f"{remaining} may remain: the queue was not emptied through every node since"
    if tally.excused_by_drains or tally.excused > max(FEW_EXCUSED, MAX_EXCUSED_SHARE * tally.enqueued):
        return _describe_excused(tally)
    return None


def _warnings(tally: _Tally) -> list[str]:
    texts = [_describe_excused(tally)] if tally.excused else []
    if number := tally.unacknowledged:
        texts.append(f"{plural(number, 'received element')} counted as dequeued after an unanswered acknowledgement")
    return texts


def _describe_excused(tally: _Tally) -> str:
    takers = "drains or dequeues" if tally.excused_by_drains else "dequeues"
    return (
        f"{tally.excused:,} of {plural(tally.enqueued, 'acknowledged element')} never came out: either lost, "
        f"or removed by {takers} that got no response"
    )


def doubt_excuses(result: Result, history: History) -> Result:
    """Applies the limit on excused elements to a valid result of linearizability, which tolerates any number."""
    timed_out = {f for f, outcomes in count(history.operations).items() if outcomes["info"]}
    if result.verdict is not Verdict.VALID or timed_out.isdisjoint((*REMOVALS, "drain")):
        return result
    tally = _Tally()
    for operations in by_key(history.operations).values():
        queue = read_queue(operations)
        tally.add(queue, _classify_undelivered(queue))
    if "drain" not in timed_out:  # nobody tried to remove the elements that remain
        tally.unsettled = 0
    if tally.enqueued and (reason := _unknown_reason(tally)):
        result.verdict, result.reason = Verdict.UNKNOWN, reason
    elif warnings := _warnings(tally):
        result.details["warnings"] = [f"{text}." for text in warnings]
    return result
