"""Checks that all reads of a log agree on one order, which respects real time.

- **orders differ**: neither of two reads is a prefix of the other. Each read is compared with the longest.
- **reordered**: a message appears after one that was sent only after it had been acknowledged.

`ExactlyOnce` checks for lost and duplicated messages.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.operations.canonical_json import canonical, canonical_list
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "All readers see the same messages in the same order, which respects real time."


@dataclass
class _Sent:
    """The send attempts of one message, and the range of events within which it was appended."""

    first: int = PENDING
    known: int = PENDING
    sends: list[Operation] = field(default_factory=list)


@dataclass(frozen=True)
class LogOrder:
    """Checks that all reads of a log agree on one order that respects real time.

    `request` and `read` are operation names.
    """

    request: str = "send"
    read: str = "read"
    name: str = "one-order"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        read_all = 0
        for key, operations in by_key(recording.history.operations).items():
            reads = [op for op in operations if op.f == self.read and op.outcome is EventType.OK]
            read_all += len(reads)
            if not reads:
                continue
            longest = max(reads, key=lambda op: len(op.value))
            order = canonical_list(longest.value)
            for op in reads:
                budget.spend()
                if op is not longest:
                    _compare(key, op, longest, order, findings)
            _check_times(key, longest, order, self._sent(operations), findings)
        unknown = None if read_all else "nothing was read"
        return findings.result(self.name, GUARANTEE, operations=read_all, unknown=unknown)

    def _sent(self, operations: Sequence[Operation]) -> Mapping[Hashable, _Sent]:
        sent: defaultdict[Hashable, _Sent] = defaultdict(_Sent)
        for op in operations:
            if op.f == self.request:
                one = sent[canonical(op.invoke.value)]
                one.first = min(one.first, op.invoked)
                one.known = min(one.known, op.returned if op.outcome is EventType.OK else PENDING)
                one.sends.append(op)
        return sent


def _compare(key: str | None, op: Operation, longest: Operation, order: list[Hashable], findings: Findings) -> None:
    own = canonical_list(op.value)
    if own == order[: len(own)]:
        return
    position = next(position for position, (one, other) in enumerate(zip(own, order, strict=False)) if one != other)

    text = (
        f"at position {position + 1}, process {op.process} read {value(op.value[position])} "
        f"{at(op.done_ns)}, and "
        f"process {longest.process} read {value(longest.value[position])} {at(longest.done_ns)}"
    )
    findings.report("orders-differ", text, op, longest, key=key)


def _check_times(
    key: str | None, read: Operation, order: list[Hashable], sent: Mapping[Hashable, _Sent], findings: Findings
) -> None:
    """Scans backwards for a later message that was acknowledged before an earlier one was sent.

    Only the first copy of a message counts, since a resent one may arrive at any time."""
    earliest: _Sent | None = None
    for name in reversed(dict.fromkeys(order)):
        one = sent.get(name)
        if one is None:  # which is checked elsewhere
            continue
        if earliest is not None and earliest.known < one.first:
            _reordered(key, read, earliest, one, findings)
        if earliest is None or one.known < earliest.known:
            earliest = one


def _reordered(key: str | None, read: Operation, late: _Sent, early: _Sent, findings: Findings) -> None:
    acknowledged = next(op for op in late.sends if op.outcome is EventType.OK and op.returned == late.known)
    first = next(op for op in early.sends if op.invoked == early.first)
    text = (
        f"{value(acknowledged.invoke.value)} was acknowledged {at(acknowledged.done_ns)}, "
        f"before {value(first.invoke.value)} was sent {at(first.invoke.time)}, and yet comes after it"
    )
    findings.report("reordered", text, acknowledged, first, read, key=key)
