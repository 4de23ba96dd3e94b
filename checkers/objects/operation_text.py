"""Formats operations on queues, stacks, sets and locks for anomaly descriptions."""

from __future__ import annotations

from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability.operation_text import at, interval, value

_PAST_TENSE: Final = {
    "enqueue": "enqueued {}",
    "push": "pushed {}",
    "remove": "removed {}",
    "acquire": "acquired the lock",
    "release": "released the lock",
    "drain": "drained {}",
    "read": "read {}",
    "add": "added {}",
}
_NOUNS: Final = {name: name for name in ("acquire", "release", "dequeue", "pop", "drain")} | {"txn": "transaction"}


def past_tense(op: Operation) -> str:
    """Describes an operation in the past tense, such as 'process 3 dequeued 7 at 0.005 s'."""
    return f"process {op.process} {verb_phrase(op)} {at((op.completion or op.invoke).time)}"


def verb_phrase(op: Operation) -> str:
    """Describes an operation as a verb phrase, such as 'dequeued 7' or 'acquired the lock (token 5)'."""
    if op.f in ("dequeue", "pop"):
        object_ = "queue" if op.f == "dequeue" else "stack"
        past = "dequeued" if op.f == "dequeue" else "popped"
        return f"found the {object_} empty" if op.value is None else f"{past} {value(op.value)}"
    if op.f == "contains":
        return f"{'saw' if op.value[1] else 'missed'} {value(op.value[0])}"
    if op.f == "txn":
        return ", ".join(map(_micro, op.value))
    token = f" (token {value(op.value)})" if op.f in ("acquire", "release") and op.value is not None else ""
    return _PAST_TENSE.get(op.f, f"did {op.f} {{}}").format(value(op.value)) + token


def _micro(micro: Any) -> str:
    """Describes one step of a transaction, such as 'read x = 1' or 'wrote y = 2'."""
    return f"{'read' if micro[0] in ('r', 'read') else 'wrote'} {micro[1]} = {value(micro[2])}"


def noun_phrase(op: Operation) -> str:
    """Describes an operation as a noun phrase, such as "process 3's enqueue of 7"."""
    return f"process {op.process}'s {_NOUNS.get(op.f) or f'{op.f} of {value(argument_of(op))}'}"


def argument_of(op: Operation) -> Any:
    return op.invoke.value


def acknowledged(op: Operation) -> str:
    """Describes an acknowledgement, such as "process 3's enqueue of 7 had been acknowledged at 0.002 s"."""
    return f"{noun_phrase(op)} had been acknowledged {at((op.completion or op.invoke).time)}"


def sent(op: Operation) -> str:
    """Describes an invocation, such as "process 3's enqueue of 7 was sent at 0.001 s"."""
    return f"{noun_phrase(op)} was sent {at(op.invoke.time)}"


def with_interval(op: Operation) -> str:
    """Describes an operation with its interval, such as "process 3 dequeued 7 (0.004 s to 0.005 s)"."""
    known = op.outcome is EventType.OK and op.completion is not None
    return f"{f'process {op.process} {verb_phrase(op)}' if known else noun_phrase(op)} {interval(op)}"
