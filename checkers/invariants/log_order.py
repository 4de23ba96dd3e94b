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

    first_invoked: int = PENDING
    first_acknowledged: int = PENDING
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
        read_count = 0
        for key, operations in by_key(recording.history.operations).items():
            reads = [op for op in operations if op.f == self.read and op.outcome is EventType.OK]
            read_count += len(reads)
            if not reads:
                continue
            longest = max(reads, key=lambda op: len(op.value))
            order = canonical_list(longest.value)
            for op in reads:
                budget.spend()
                if op is not longest:
                    _compare(key, op, longest, order, findings)
            _check_times(key, longest, order, self._sent(operations), findings)
        unknown = None if read_count else "nothing was read"
        return findings.result(self.name, GUARANTEE, operations=read_count, unknown=unknown)

    def _sent(self, operations: Sequence[Operation]) -> Mapping[Hashable, _Sent]:
        sent: defaultdict[Hashable, _Sent] = defaultdict(_Sent)
        for op in operations:
            if op.f == self.request:
                message = sent[canonical(op.invoke.value)]
                message.sends.append(op)
                message.first_invoked = min(message.first_invoked, op.invoked)
                if op.outcome is EventType.OK:
                    message.first_acknowledged = min(message.first_acknowledged, op.returned)
        return sent


def _compare(key: str | None, op: Operation, longest: Operation, order: list[Hashable], findings: Findings) -> None:
    """Reports a read that is not a prefix of `order`, which holds the messages of the longest read."""
    messages = canonical_list(op.value)
    if messages == order[: len(messages)]:
        return
    position = next(index for index, message in enumerate(messages) if message != order[index])
    text = (
        f"at position {position + 1}, process {op.process} read {value(op.value[position])} {at(op.done_ns)}, and "
        f"process {longest.process} read {value(longest.value[position])} {at(longest.done_ns)}"
    )
    findings.report("orders-differ", text, op, longest, key=key)


def _check_times(
    key: str | None, read: Operation, order: list[Hashable], sent: Mapping[Hashable, _Sent], findings: Findings
) -> None:
    """Reports each message that was sent only after one of its successors in the log had been acknowledged.

    Only the first copy of a message counts, since a resent one may arrive at any time."""
    successor: _Sent | None = None  # of the messages further on in the log, the one that was acknowledged first
    for name in reversed(dict.fromkeys(order)):
        message = sent.get(name)
        if message is None:  # `ExactlyOnce` reports a message that was never sent
            continue
        if successor is not None and successor.first_acknowledged < message.first_invoked:
            _report_reordered(key, read, message, successor, findings)
        if successor is None or message.first_acknowledged < successor.first_acknowledged:
            successor = message


def _report_reordered(key: str | None, read: Operation, message: _Sent, successor: _Sent, findings: Findings) -> None:
    successful = (op for op in successor.sends if op.outcome is EventType.OK)
    acknowledged = next(op for op in successful if op.returned == successor.first_acknowledged)
    send = next(op for op in message.sends if op.invoked == message.first_invoked)
    text = (
        f"{value(acknowledged.invoke.value)} was acknowledged {at(acknowledged.done_ns)}, "
        f"before {value(send.invoke.value)} was sent {at(send.invoke.time)}, and yet comes after it"
    )
    findings.report("reordered", text, acknowledged, send, read, key=key)
