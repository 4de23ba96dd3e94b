"""Formats values, times and operations for anomaly descriptions."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from itertools import accumulate
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.operation import PUTS, REGISTER_UPDATES, REMOVALS

MAX_VALUE_LENGTH: Final = 60
"""The maximum number of characters shown for a value."""
_REGISTER_UPDATES: Final = (*REGISTER_UPDATES, "append")
_PAST_TENSE: Final = {
    **dict.fromkeys(READS, "read {}"),
    **dict.fromkeys(PUTS, "wrote {}"),
    "append": "appended {}",
    "enqueue": "enqueued {}",
    "dequeue": "dequeued {}",
    "push": "pushed {}",
    "pop": "popped {}",
    "drain": "drained {}",
    "add": "added {}",
    "remove": "removed {}",
    "acquire": "acquired the lock",
    "release": "released the lock",
    "renew": "renewed the lease with the token {}",
}
_NOUNS: Final = {name: name for name in ("acquire", "release", "dequeue", "pop", "drain")} | {"txn": "transaction"}


def value(any_value: Any) -> str:
    """Formats a value as JSON. A long list has its first elements and a count of the others; other values are cut."""
    text = msgspec.json.encode(any_value).decode()
    if len(text) > MAX_VALUE_LENGTH and isinstance(any_value, list):
        elements = [msgspec.json.encode(each).decode() for each in any_value[:MAX_VALUE_LENGTH]]
        shown = sum(width < MAX_VALUE_LENGTH - 20 for width in accumulate(len(each) + 1 for each in elements))
        if shown:
            return f"[{','.join(elements[:shown])} and {len(any_value) - shown:,} more]"
    return text if len(text) <= MAX_VALUE_LENGTH else text[: MAX_VALUE_LENGTH - 3] + "..."


def with_sorted_set(read: Operation) -> Operation:
    """Sorts the numbers that a read of a set returned. A server may list them in any order."""
    if read.f in READS and isinstance(read.value, list) and all(type(each) in (int, float) for each in read.value):
        return msgspec.structs.replace(read, value=sorted(read.value))
    return read


def argument(any_value: Any) -> str:
    """Formats a JSON value as a shell argument."""
    return shlex.quote(msgspec.json.encode(any_value).decode())


def fault_label(fault: str) -> str:
    """Formats the id of a scheduled fault as "#3" instead of "f3", which is also the name of a key."""
    return re.sub(r"^f(?=\d)", "#", fault)


def decimals_for(times_ns: Iterable[int]) -> int:
    """Returns the decimals of a second with which different times look different: 3, 6 or 9."""
    times = {*times_ns}
    for decimals in (3, 6):
        rounded = {f"{time / 1e9:.{decimals}f}" for time in times}
        truncated = {time // 10 ** (9 - decimals) for time in times}
        if len(rounded) == len(truncated) == len(times):
            return decimals
    return 9


def seconds(time_ns: int, decimals: int | None = None) -> str:
    """By default, it has milliseconds, or as many more digits as it takes not to look like zero."""
    return f"{time_ns / 1e9:.{decimals or decimals_for([0, time_ns])}f} s"


def at(time_ns: int) -> str:
    return f"at {seconds(time_ns)}"


def when(op: Operation) -> str:
    """Formats the time of a successful operation's completion, or else of its invocation."""
    return at((op.completion if op.completion is not None and op.outcome is EventType.OK else op.invoke).time)


def interval(op: Operation) -> str:
    """Formats an operation's time interval, such as '(12.010 s to 12.020 s)' or '(from 12.010 s, indeterminate)'."""
    if op.outcome is EventType.OK and op.completion is not None:
        return f"({seconds(op.invoke.time)} to {seconds(op.completion.time)})"
    return f"(from {seconds(op.invoke.time)}, indeterminate)"


def observed_value(op: Operation) -> Any:
    """Returns the value that a successful read or compare-and-set observed."""
    if op.f != "cas":
        return op.value
    return op.value[0] if op.completion is None or op.matched else op.completion.actual


def is_observation(op: Operation) -> bool:
    """Returns True for a read, or a compare-and-set that did not match."""
    return op.f in READS or (op.f == "cas" and op.outcome is EventType.OK and not op.matched)


def is_delete(op: Operation) -> bool:
    """A delete is recorded as a write of null."""
    return op.f == "write" and op.invoke.value is None and op.value is None


def verb_phrase(op: Operation) -> str:
    """Describes what an operation did, such as 'dequeued 7' or 'acquired the lock (token 5)'."""
    if op.is_refusal:
        return f"found something other than {value(op.value[0])}"
    if op.f == "cas" and is_observation(op):
        return f"found {value(observed_value(op))} instead of {value(op.value[0])}"
    if op.f == "cas":
        return f"replaced {value(op.value[0])} by {value(op.value[1])}"
    if op.reports_effect and op.value:
        return f"{_PAST_TENSE[op.f].format(value(op.invoke.value))}, which changed the set"
    if op.reports_effect:
        return f"found {value(op.invoke.value)} {'already present' if op.f == 'add' else 'absent'}"
    if is_delete(op):
        return "deleted the value"
    if op.f in REMOVALS and op.value is None:
        return f"found the {'queue' if op.f == 'dequeue' else 'stack'} empty"
    if op.f == "contains":
        return f"{'saw' if op.value[1] else 'missed'} {value(op.value[0])}"
    if op.f == "txn":
        return ", ".join(f"{'read' if f in ('r', 'read') else 'wrote'} {key} = {value(v)}" for f, key, v in op.value)
    token = f" (token {value(op.value)})" if op.f in ("acquire", "release") and op.value is not None else ""
    return _PAST_TENSE.get(op.f, f"did {op.f} {{}}").format(value(op.value)) + token


def noun_phrase(op: Operation) -> str:
    """Names an operation, such as "process 3's write of 52"."""
    if op.f == "cas":
        return f"process {op.process}'s compare-and-set from {value(op.value[0])} to {value(op.value[1])}"
    if is_delete(op):
        return f"process {op.process}'s delete"
    shown = op.value if op.f in READS or op.f in _REGISTER_UPDATES else op.invoke.value
    return f"process {op.process}'s {_NOUNS.get(op.f) or f'{op.f} of {value(shown)}'}"


def past_tense(op: Operation) -> str:
    """Describes an operation in the past tense, such as 'process 7 read 41 at 12.310 s'."""
    return f"process {op.process} {verb_phrase(op)} {when(op)}"


def past_perfect(op: Operation) -> str:
    """Describes an earlier operation, such as "process 7 had read 41 at 12.310 s"."""
    if is_observation(op):
        return f"process {op.process} had {verb_phrase(op)} {when(op)}"
    return f"{noun_phrase(op)} {acknowledgement(op)}"


def acknowledgement(op: Operation) -> str:
    """Describes when an operation was acknowledged, such as 'had been acknowledged at 12.020 s'."""
    return f"had been {'acknowledged' if op.outcome is EventType.OK else 'sent'} {when(op)}"


def sent(op: Operation) -> str:
    """Describes an invocation, such as "process 3's enqueue of 7 was sent at 0.001 s"."""
    return f"{noun_phrase(op)} was sent {at(op.invoke.time)}"


def with_interval(op: Operation) -> str:
    """Describes an operation with its interval, such as "process 3 dequeued 7 (0.004 s to 0.005 s)"."""
    has_result = is_observation(op) or (op.outcome is EventType.OK and op.f not in _REGISTER_UPDATES)
    return f"{f'process {op.process} {verb_phrase(op)}' if has_result else noun_phrase(op)} {interval(op)}"


def keyed_effect(op: Operation) -> str:
    """Describes what a register operation did, such as "read 41 from x"."""
    if op.f == "cas" and not is_observation(op):
        return f"set {'the value' if op.key is None else op.key} from {value(op.value[0])} to {value(op.value[1])}"
    preposition = "from" if op.f in READS else "in" if op.f == "cas" else "to"
    return verb_phrase(op) + ("" if op.key is None else f" {preposition} {op.key}")


def with_key(op: Operation, *, node: bool = False) -> str:
    """Describes a register operation, such as "process 7 read 41 from x at 12.310 s". `node` adds the serving node."""
    effect = keyed_effect(op)
    if node and op.node:
        effect += f" on {op.node}"
    time = when(op) if op.outcome is EventType.OK else f"(sent {when(op)}, indeterminate)"
    return f"process {op.process} {effect} {time}"
