"""Checks that all reads of a log agree on one order, which respects real time.

- **orders differ**: neither of two reads is a prefix of the other. Each read is compared with the longest.
- **reordered**: a message appears after one that was sent only after it had been acknowledged.

`ExactlyOnce` checks for lost and duplicated messages.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.operations.canonical_json import canonical, canonical_list
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "All readers see the same messages in the same order, which respects real time."


@dataclass
class _Sent:
    """Among the attempts to send one message, the first to be invoked and the first to be acknowledged."""

    first_attempt: Operation
    first_acknowledged: Operation | None = None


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
                    _check_prefix(key, op, longest, order, findings)
            _check_times(key, longest, order, self._sends_by_message(operations), findings)
        unknown = None if read_count else "nothing was read"
        return findings.result(self.name, GUARANTEE, operations=read_count, unknown=unknown)

    def _sends_by_message(self, operations: Sequence[Operation]) -> Mapping[Hashable, _Sent]:
        messages: dict[Hashable, _Sent] = {}
        for op in operations:
            if op.f == self.request:
                sent = messages.setdefault(canonical(op.invoke.value), _Sent(op))
                if op.outcome is EventType.OK:
                    sent.first_acknowledged = _first_to_return(sent.first_acknowledged, op)
        return messages


def _check_prefix(
    key: str | None, op: Operation, longest: Operation, order: list[Hashable], findings: Findings
) -> None:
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
    key: str | None, read: Operation, order: list[Hashable], sends: Mapping[Hashable, _Sent], findings: Findings
) -> None:
    """Reports each message that was sent only after one of its successors in the log had been acknowledged."""
    first_copies = dict.fromkeys(order)  # a resent copy may arrive at any time
    successor: Operation | None = None  # the first acknowledged send among the messages further on in the log
    for message in reversed(first_copies):
        sent = sends.get(message)
        if sent is None:  # `ExactlyOnce` reports a message that was never sent
            continue
        send = sent.first_attempt
        if successor is not None and successor.returned < send.invoked:
            text = (
                f"{value(successor.invoke.value)} was acknowledged {at(successor.done_ns)}, "
                f"before {value(send.invoke.value)} was sent {at(send.invoke.time)}, and yet comes after it"
            )
            findings.report("reordered", text, successor, send, read, key=key)
        if sent.first_acknowledged is not None:
            successor = _first_to_return(successor, sent.first_acknowledged)


def _first_to_return(earliest: Operation | None, op: Operation) -> Operation:
    return op if earliest is None or op.returned < earliest.returned else earliest
