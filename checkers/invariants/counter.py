"""Checks that each read of a counter lies between the lowest and the highest value that it can have had.

For a read from event i to event r, every add that was acknowledged before i counts. Each other add that was invoked
before r and did not certainly fail may count or not: it was under way, or it got no response, and then it may count
late or never. So with a(i) the sum of the additions acknowledged before i, A(r) the sum of those invoked before r, and
s(i), S(r) the same for subtractions (which are negative):

    a(i) + S(r)  <=  what is read  <=  A(r) + s(i)

These are running sums, so one pass suffices. Reads are checked individually; the linearizability checker compares them
with each other.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import MAX_LISTED, Description, Findings
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "A read includes every add acknowledged before it began, and none invoked after it ended."


class Bounds(NamedTuple):
    """The lowest and highest values that one counter read may return, given the starting value `initial`."""

    read: Operation
    initial: int
    least: int
    most: int


@dataclass(frozen=True)
class CounterBounds:
    initial: int = 0
    name: str = "counter-bounds"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        checked, widest = 0, 0
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            for bound in bounds(operations, self.initial):
                checked += 1
                widest = max(widest, bound.most - bound.least)
                seen = bound.read.value
                if type(seen) is not int or not bound.least <= seen <= bound.most:
                    _out_of_bounds(findings, key, bound, operations)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=checked,
            unknown=None if checked else "no counter was read",
            reads=checked,
            widest_bounds=widest,
        )


def bounds(operations: Iterable[Operation], initial: int) -> list[Bounds]:
    """Returns the bounds of each successful read, in completion order."""
    up_sent = up_acknowledged = down_sent = down_acknowledged = 0  # A, a, S and s in the module's docstring
    before: dict[int, tuple[int, int]] = {}  # a(i) and s(i) for each read in progress
    found = []
    for _, returned, op in _endpoints(operations):
        if op.f == "add":
            up, down = max(op.value, 0), min(op.value, 0)
            if returned:
                up_acknowledged, down_acknowledged = up_acknowledged + up, down_acknowledged + down
            else:
                up_sent, down_sent = up_sent + up, down_sent + down
        elif returned:
            up_then, down_then = before.pop(op.invoked)
            found.append(Bounds(op, initial, initial + up_then + down_sent, initial + up_sent + down_then))
        else:
            before[op.invoked] = up_acknowledged, down_acknowledged
    return found


def _endpoints(operations: Iterable[Operation]) -> list[tuple[int, bool, Operation]]:
    """Returns the invocations and acknowledgements in history order, as (event index, is a response, operation)."""
    endpoints = []
    for op in operations:
        if op.outcome is EventType.FAIL or op.f not in ("add", "read"):
            continue
        if op.outcome is EventType.OK:
            endpoints.append((op.returned, True, op))
        elif op.f == "read":
            continue
        endpoints.append((op.invoked, False, op))
    endpoints.sort(key=lambda endpoint: endpoint[0])
    return endpoints


def _out_of_bounds(findings: Findings, key: str | None, bound: Bounds, operations: Sequence[Operation]) -> None:
    def describe() -> Description:
        read = bound.read
        text = (
            f"process {read.process} read {value(read.value)} {at(read.done_ns)}, where the adds acknowledged "
            f"before it began, and those that may have counted by its end, leave {bound.least:,} to {bound.most:,}"
        )
        return text, [read, *_counterexample(bound, operations)]

    details = {"read": bound.read.value, "least": bound.least, "most": bound.most}
    findings.add(_kind(bound), describe, key=key, **details)


def _kind(bound: Bounds) -> str:
    if type(bound.read.value) is not int:
        return "not-a-number"
    return "counter-too-low" if bound.read.value < bound.least else "counter-too-high"


def _counterexample(bound: Bounds, operations: Sequence[Operation]) -> list[Operation]:
    """Returns the fewest acknowledged adds that move the counter past the value read, plus all adds that may have moved
    it back. The result is empty if there are too many to show.
    """
    read, kind = bound.read, _kind(bound)
    if kind == "not-a-number":
        return []
    sign = 1 if kind == "counter-too-low" else -1
    adds = [op for op in operations if op.f == "add" and op.outcome is not EventType.FAIL]
    backward = [op for op in adds if op.value * sign < 0 and op.invoked < read.returned]
    forward = [op for op in adds if op.value * sign > 0 and op.returned < read.invoked]
    distance = sign * (read.value - bound.initial) - sum(sign * op.value for op in backward)
    needed: list[Operation] = []
    for op in sorted(forward, key=lambda op: -sign * op.value):  # largest first
        if distance < 0:
            break
        needed.append(op)
        distance -= sign * op.value
    return [*backward, *needed] if len(backward) + len(needed) < MAX_LISTED else []
