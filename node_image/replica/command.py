"""Commands: the msgpack data of log entries.

A command is encoded once, by the node that receives the request; the leader appends forwarded bytes unchanged. A value
is anything that both JSON and msgpack can represent, so integers have at most 64 bits. Values are compared as JSON: 1
equals 1.0 but not true, and the order of an object's members is irrelevant.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, Final, NamedTuple

import msgpack

MAX_DEPTH: Final = 64
"""The maximum nesting of lists and objects, well below Python's recursion limit."""
_STEPS_DEPTH: Final = 2
"""The extra nesting of a transaction, whose values are inside a list of steps."""


class Operation(IntEnum):
    WRITE = 1
    CAS = 2
    EXPIRE = 3
    """Proposed only by leaders (see `expiry`)."""
    SET_ADD = 4
    SET_REMOVE = 5
    COUNTER_ADD = 6
    ENQUEUE = 7
    DEQUEUE = 8
    DRAIN = 9
    ACQUIRE = 10
    RELEASE = 11
    GENERATE = 12
    TRANSACT = 13


class Command(NamedTuple):
    """A state machine command.

    Outside a client session, `session` is "" and `seq` is 0, and a retry counts as a new command.
    """

    operation: int
    session: str
    seq: int
    opened: int
    """The log index that the client knew when it opened its session, or -1 if not given (see `session`)."""
    key: str
    """Empty for GENERATE and TRANSACT."""
    value: Any
    """The operand: the token for RELEASE, the index of the entry that set the TTL for EXPIRE, the steps for TRANSACT,
    and otherwise the value to write or add."""
    second: Any = None
    """The expected value for CAS, or the optional TTL in milliseconds for WRITE and ACQUIRE."""


def encode(command: Command) -> bytes:
    """Encodes a command as msgpack.

    Raises ValueError for an integer over 64 bits, a lone surrogate, or a value that is nested too deeply.
    """
    depth = MAX_DEPTH + _STEPS_DEPTH if command.operation == Operation.TRANSACT else MAX_DEPTH
    if not (_fits(command.value, depth) and _fits(command.second, MAX_DEPTH)):
        raise ValueError(f"lists and objects may be nested at most {MAX_DEPTH} deep")
    try:
        packed: bytes = msgpack.packb(command)
    except OverflowError as error:
        raise ValueError(str(error)) from None
    return packed


def decode(data: bytes) -> Command:
    return Command(*msgpack.unpackb(data))


def _fits(value: Any, depth: int) -> bool:
    if isinstance(value, dict):
        value = list(value.values())
    return not isinstance(value, list) or (depth > 0 and all(_fits(part, depth - 1) for part in value))


def same(left: Any, right: Any) -> bool:
    """Compares two values by JSON equality."""
    if isinstance(left, bool) or isinstance(right, bool):
        return left is right
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(same(left[name], right[name]) for name in left)
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(same, left, right))
    return bool(left == right)
