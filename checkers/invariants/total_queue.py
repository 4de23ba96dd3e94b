"""Checks that every enqueued element is dequeued once, in any order, like Jepsen's total-queue.

- **Unexpected**: a dequeued element had not been enqueued.
- **Duplicated**: an element was dequeued more often than it can have been enqueued.
- **Lost**: an acknowledged element was never dequeued, although an operation that began afterwards found
  the queue empty: a dequeue that returned nothing, or a drain. Without such an operation the element may still be in
  the queue, and the verdict is unknown.

An indeterminate enqueue may have put its element in, or may do so later, or never: it is no loss if the element does
not appear. An indeterminate dequeue may have removed one element unobserved, and an indeterminate drain
any number. So missing elements are excused as far as each can be assigned its own indeterminate dequeue that was
invoked before the queue was found empty. Each missing element has a deadline, the end of the first operation that found
the queue empty and began after its enqueue was acknowledged; every indeterminate dequeue invoked before that deadline
is suitable. These sets are nested, so assigning them by deadline, earliest first, excuses as many as possible (Hall's
theorem). If an element gets none, one of those with deadlines up to its own is certainly lost.

An excuse is no evidence that the element was delivered. So excused elements are always reported, and the verdict is
unknown if there are more than a few, or if any needs a drain as its excuse.

Some queues redeliver an element that its consumer has not acknowledged, and hide it until then. With `at_least_once`,
duplicates are therefore counted but allowed, and only a drain shows that the queue is empty. One node may lack a
working replica, so a drain that returns nothing counts only if the other nodes found the queue empty too. An
indeterminate dequeue that names its element, whose acknowledgement got no response, accounts for that element alone. An
abandoned delivery accounts for none.

If an element was put in several times, as many dequeues as possible are assigned to the enqueues with the strictest
conditions, which may excuse a loss but never invents one.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.coverage.stats import count
from raftstorm.checkers.events import NOT_LEADER, EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import PENDING, History, Operation
from raftstorm.checkers.invariants.findings import Description, Findings, completed_ns, times
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import BATCH, REMOVALS
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result, Verdict

GUARANTEE: Final = "Every enqueued element is dequeued exactly once, and nothing else is."
AT_LEAST_ONCE: Final = "Every enqueued element is dequeued at least once, and nothing else is."
MAX_EXCUSED_SHARE: Final = 0.05
FEW_EXCUSED: Final = 2
"""This many excused elements are tolerated however short the history is."""
_COUNTS: Final = ("enqueued", "dequeued", "recovered", "excused", "excused_by_drains", "unacknowledged", "unsettled")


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
    unacknowledged: dict[Hashable, Operation] = field(default_factory=dict)
    """The elements that were received, and whose acknowledgement got no response."""
    abandoned: dict[Hashable, list[Operation]] = field(default_factory=lambda: defaultdict(list))
    confirmed_until: int = PENDING
    """Only the elements that were acknowledged before this event can be called lost."""


@dataclass(frozen=True)
class TotalQueue:
    name: str = "total-queue"
    at_least_once: bool = False
    last_dequeue_drains: bool = False
    """True if a queue without a drain counts as drained when its last operation found it empty."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        tally = dict.fromkeys(_COUNTS, 0)
        undecided_key = None
        checked = 0
        lost: list[tuple[Queue, Missing]] = []
        nodes = {_node(op) for op in recording.history.operations if op.outcome is EventType.OK}
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            queue = read_queue(operations)
            checked += sum(map(len, queue.enqueues.values())) + sum(map(len, queue.taken.values()))
            if self.at_least_once:
                queue.confirmed_until = _confirmed_until(queue, operations, nodes)
                drains = [op for op in queue.empty if op.f == "drain"]
                if self.last_dequeue_drains and not drains and not queue.abandoned:
                    drains = [op for op in queue.empty if op.invoked == operations[-1].invoked]
                queue.empty = drains
                tally["again"] = tally.get("again", 0) + sum(len(takers) - 1 for takers in queue.taken.values())
            lost += [(queue, one) for one in _check(key, queue, findings, tally, allow_duplicates=self.at_least_once)]
            if tally["unsettled"] and undecided_key is None:
                undecided_key = key
        lost_by_key = Counter(one.enqueue.key for _, one in lost)
        for queue, one in lost:
            _report_lost(findings, queue, one, lost_by_key, tally["enqueued"])
        guarantee = AT_LEAST_ONCE if self.at_least_once else GUARANTEE
        result = findings.result(self.name, guarantee, operations=checked, unknown=_unknown_reason(tally), **tally)
        if undecided_key is not None:
            result.details["undecided_key"] = undecided_key
        if warnings := [f"{text}." for text in _excuses(tally) if text != result.reason]:
            result.details["warnings"] = warnings
        return result


def doubt_excuses(result: Result, history: History) -> Result:
    """Adds the excused losses to a pass of linearizability, for which any number of timeouts may hide them."""
    timed_out = {f for f, outcomes in count(history.operations).items() if outcomes["info"]}
    if result.verdict is not Verdict.VALID or timed_out.isdisjoint((*REMOVALS, "drain")):
        return result
    tally = dict.fromkeys(_COUNTS, 0)
    for key, operations in by_key(history.operations).items():
        _check(key, read_queue(operations), Findings(), tally, allow_duplicates=False)
    if "drain" not in timed_out:  # nobody tried to remove the elements that remain
        tally["unsettled"] = 0
    if tally["enqueued"] and (reason := _unknown_reason(tally)):
        result.verdict, result.reason = Verdict.UNKNOWN, reason
    elif warnings := _excuses(tally):
        result.details["warnings"] = [f"{text}." for text in warnings]
    return result


def _node(op: Operation) -> str | None:
    return (op.completion or op.invoke).node


def _confirmed_until(queue: Queue, operations: Iterable[Operation], nodes: Iterable[str | None]) -> int:
    """Returns the last event after which a drain returned elements, or every node that serves found the queue empty."""
    rejected = [op for op in operations if op.completion and (op.completion.error or "").startswith(NOT_LEADER)]
    latest = {_node(op): op.invoked for op in sorted([*queue.empty, *rejected], key=lambda op: op.invoked)}
    by_every_node = min((latest.get(node, -1) for node in nodes), default=-1)
    return max([by_every_node, *(op.invoked for op in queue.empty if op.value)])


def _excuses(tally: dict[str, int]) -> list[str]:
    texts = []
    if tally["excused"]:
        takers = "drains or dequeues" if tally["excused_by_drains"] else "dequeues"
        texts.append(
            f"{tally['excused']:,} of {plural(tally['enqueued'], 'acknowledged element')} never came out: either lost, "
            f"or removed by {takers} that got no response"
        )
    if number := tally["unacknowledged"]:
        texts.append(f"{plural(number, 'received element')} counted as dequeued after an unanswered acknowledgement")
    return texts


def _unknown_reason(tally: dict[str, int]) -> str | None:
    if not tally["enqueued"] + tally["dequeued"]:
        return "no enqueue was acknowledged and nothing was dequeued"
    if tally["unsettled"]:
        remaining = plural(tally["unsettled"], "acknowledged element")
        return f"{remaining} may remain: the queue was not emptied through every node since"
    if tally["excused_by_drains"] or tally["excused"] > max(FEW_EXCUSED, MAX_EXCUSED_SHARE * tally["enqueued"]):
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
    if op.outcome is EventType.INFO:
        if op.f not in REMOVALS:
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


def _check(
    key: str | None, queue: Queue, findings: Findings, tally: dict[str, int], *, allow_duplicates: bool
) -> list[Missing]:
    """Reports the elements that came out too often, and returns those that are lost."""
    abandoned = {element: deliveries[-1] for element, deliveries in queue.abandoned.items()}
    for element, receiver in (abandoned | queue.unacknowledged).items():
        if element not in queue.taken:
            _check_taken(key, queue.enqueues.get(element, []), [receiver], findings)
    for element, takers in queue.taken.items():
        _check_taken(key, queue.enqueues.get(element, []), takers[:1] if allow_duplicates else takers, findings)
    missing = []
    empties = _EmptyObservations(queue.empty)
    for element, enqueues in queue.enqueues.items():
        known = [op for op in enqueues if op.outcome is EventType.OK]
        out = len(queue.taken.get(element, ()))
        if not out and element in queue.unacknowledged:
            tally["unacknowledged"] += 1
            out = 1
        tally["enqueued"] += len(known)
        tally["dequeued"] += out
        tally["recovered"] += max(0, min(out, len(enqueues)) - len(known))
        # Count the last acknowledged enqueues as missing, since they constrain the least.
        for enqueue in sorted(known, key=lambda op: op.returned)[out:]:
            empty = empties.first_after(enqueue.returned)
            if empty is None:
                tally["unsettled"] += 1
            else:
                missing.append(Missing(enqueue, empty))
    unexplained = _without_dequeue(missing, queue)
    drained_from = min((op.invoked for op in queue.unknown_drains), default=PENDING)
    lost = [one for one in unexplained if one.empty.returned < drained_from]
    tally["excused"] += len(missing) - len(lost)
    tally["excused_by_drains"] += len(unexplained) - len(lost)
    confirmed = [one for one in lost if one.enqueue.returned < queue.confirmed_until]
    tally["unsettled"] += len(lost) - len(confirmed)
    return confirmed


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
        self._by_start = sorted(empty, key=lambda op: -op.invoked)
        self._first: list[Operation] = []
        for op in self._by_start:
            best = self._first[-1] if self._first else op
            self._first.append(min(best, op, key=lambda one: one.returned))

    def first_after(self, index: int) -> Operation | None:
        later = bisect_left(self._by_start, -index, key=lambda op: -op.invoked)
        return self._first[later - 1] if later else None


def _without_dequeue(missing: Sequence[Missing], queue: Queue) -> list[Missing]:
    """Returns the missing elements that no indeterminate dequeue can have removed."""
    invoked = sorted(op.invoked for op in queue.unknown_dequeues)
    given, unexplained = 0, []
    for one in sorted(missing, key=lambda one: one.empty.returned):
        if given < len(invoked) and invoked[given] < one.empty.returned:
            given += 1
        else:
            unexplained.append(one)
    return unexplained


def _report_lost(findings: Findings, queue: Queue, one: Missing, lost: Counter[str | None], enqueued: int) -> None:
    """`lost` counts the lost elements by key, and `enqueued` the acknowledged ones of all queues."""
    put, saw = one

    def describe() -> Description:
        sent = f"process {put.process}'s enqueue of {value(put.value)} was acknowledged {at(completed_ns(put))}"
        emptied = "drained the queue" if saw.value else "found the queue empty"
        end = f"process {saw.process} {emptied} {at(completed_ns(saw))}{_loss_count(queue, put.key, lost, enqueued)}"
        deliveries = queue.abandoned.get(canonical(put.value))
        if not deliveries:
            return f"{sent}, the element was never dequeued, and {end}", (put, saw)
        last = deliveries[-1]
        last_to = "last to" if len(deliveries) > 1 else "to"
        delivered = f"{times(len(deliveries))}, {last_to} process {last.process}"
        fate = "never acknowledged, and never delivered again"
        return f"{sent}. It was delivered {delivered} {at(last.done_ns)}, {fate}, although {end}", (put, last, saw)

    findings.add("lost", describe, key=put.key, element=put.value)


def _loss_count(queue: Queue, key: str | None, lost: Counter[str | None], enqueued: int) -> str:
    if lost.total() == 1:
        return ""
    own = sum(op.outcome is EventType.OK for enqueues in queue.enqueues.values() for op in enqueues)
    overall = f" ({lost.total():,} of {enqueued:,} in all queues)" if len(lost) > 1 else ""
    return f"; {key or 'the queue'} lost {lost[key]:,} of its {plural(own, 'acknowledged element')}{overall}"


def _report_extra_dequeue(
    findings: Findings, key: str | None, sent: Sequence[Operation], takers: Sequence[Operation]
) -> None:
    last = takers[-1]
    element = next((op.value for op in sent), None)

    def describe() -> Description:
        if not sent:
            text = f"process {last.process} dequeued an element {at(completed_ns(last))} that was never enqueued"
            return text, (last,)
        text = (
            f"{value(element)} was enqueued at most {times(len(sent))} but dequeued {times(len(takers))}, "
            f"last by process {last.process} {at(completed_ns(last))}"
        )
        return text, (*sent, *takers)

    findings.add("duplicated" if sent else "unexpected", describe, key=key)
