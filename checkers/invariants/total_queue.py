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

Some queues redeliver an element that its consumer has not acknowledged, and hide it until then. With `at_least_once`,
duplicates are therefore counted but allowed, and only a drain shows that the queue is empty.

If an element was put in several times, as many dequeues as possible are assigned to the enqueues with the strictest
conditions, which may excuse a loss but never invents one.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Description, Findings, completed_ns, times
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Every enqueued element is dequeued exactly once, and nothing else is."
AT_LEAST_ONCE: Final = "Every enqueued element is dequeued at least once, and nothing else is."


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


@dataclass(frozen=True)
class TotalQueue:
    name: str = "total-queue"
    at_least_once: bool = False

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        tally = dict.fromkeys(("enqueued", "dequeued", "recovered", "excused", "unsettled"), 0)
        checked = 0
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            queue = read_queue(operations)
            checked += sum(map(len, queue.enqueues.values())) + sum(map(len, queue.taken.values()))
            if self.at_least_once:
                queue.empty = [op for op in queue.empty if op.f == "drain"]
                tally["again"] = tally.get("again", 0) + sum(len(takers) - 1 for takers in queue.taken.values())
            _check(key, queue, findings, tally, allow_duplicates=self.at_least_once)
        guarantee = AT_LEAST_ONCE if self.at_least_once else GUARANTEE
        return findings.result(self.name, guarantee, operations=checked, unknown=_unknown_reason(tally), **tally)


def _unknown_reason(tally: dict[str, int]) -> str | None:
    if not tally["enqueued"] + tally["dequeued"]:
        return "no enqueue was acknowledged and nothing was dequeued"
    if tally["unsettled"]:
        count = tally["unsettled"]
        return f"{plural(count, 'acknowledged element')} may remain: the queue was not seen empty since"
    return None


def read_queue(operations: Iterable[Operation]) -> Queue:
    queue = Queue()
    for op in operations:
        if op.outcome is EventType.FAIL:
            continue
        if op.f == "enqueue":
            queue.enqueues[canonical(op.value)].append(op)
        elif op.f in ("dequeue", "drain"):
            _take(queue, op)
    for takers in queue.taken.values():
        takers.sort(key=lambda op: op.returned)
    return queue


def _take(queue: Queue, op: Operation) -> None:
    if op.outcome is EventType.INFO:
        (queue.unknown_dequeues if op.f == "dequeue" else queue.unknown_drains).append(op)
        return
    elements: Sequence[Any] = op.value if op.f == "drain" else [op.value] if op.value is not None else []
    for element in elements:
        queue.taken[canonical(element)].append(op)
    if op.f == "drain" or not elements:
        queue.empty.append(op)


def _check(key: str | None, queue: Queue, findings: Findings, tally: dict[str, int], *, allow_duplicates: bool) -> None:
    for element, takers in queue.taken.items():
        _check_taken(key, queue.enqueues.get(element, []), takers[:1] if allow_duplicates else takers, findings)
    missing = []
    empties = _EmptyObservations(queue.empty)
    for element, enqueues in queue.enqueues.items():
        known = [op for op in enqueues if op.outcome is EventType.OK]
        out = len(queue.taken.get(element, ()))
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
    lost = list(_certainly_lost(missing, queue))
    tally["excused"] += len(missing) - len(lost)
    for one in lost:
        _report_lost(findings, key, one)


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
        count = bisect_left(self._by_start, -index, key=lambda op: -op.invoked)
        return self._first[count - 1] if count else None


def _certainly_lost(missing: Sequence[Missing], queue: Queue) -> Iterator[Missing]:
    """Yields the missing elements that no indeterminate dequeue or drain can have removed."""
    drained_from = min((op.invoked for op in queue.unknown_drains), default=PENDING)
    invoked = sorted(op.invoked for op in queue.unknown_dequeues)
    given = 0
    for one in sorted(missing, key=lambda one: one.empty.returned):
        deadline = one.empty.returned
        if drained_from < deadline:
            return  # and so for all later deadlines
        if given < len(invoked) and invoked[given] < deadline:
            given += 1
        else:
            yield one


def _report_lost(findings: Findings, key: str | None, one: Missing) -> None:
    def describe() -> Description:
        put, saw = one.enqueue, one.empty
        emptied = "drained the queue" if saw.f == "drain" else "found the queue empty"
        text = (
            f"process {put.process}'s enqueue of {value(put.value)} was acknowledged {at(completed_ns(put))}, the "
            f"element was never dequeued, and process {saw.process} {emptied} {at(completed_ns(saw))}"
        )
        return text, (put, saw)

    findings.add("lost", describe, key=key, element=one.enqueue.value)


def _report_extra_dequeue(
    findings: Findings, key: str | None, sent: Sequence[Operation], takers: Sequence[Operation]
) -> None:
    last = takers[-1]
    element = next((op.value for op in sent), None)

    def describe() -> Description:
        if not sent:
            return f"process {last.process} dequeued an element {at(completed_ns(last))} that was never enqueued", (
                last,
            )
        text = (
            f"{value(element)} was enqueued at most {times(len(sent))} but dequeued {times(len(takers))}, "
            f"last by process {last.process} {at(completed_ns(last))}"
        )
        return text, (*sent, *takers)

    findings.add("duplicated" if sent else "unexpected", describe, key=key)
