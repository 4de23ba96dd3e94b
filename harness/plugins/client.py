"""The interface of workload clients, which turn invocations into requests and responses into outcomes.

An operation is `fail` only if it certainly had no effect. A write that timed out, or whose connection broke after
sending, is `info`; a read without a response is `fail`. Clients never retry a write. Cancellation is not an outcome.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.operations.operation import is_read_only as is_read_only
from raftstorm.harness.world import World


class Part(NamedTuple):
    """Says when a scripted operation sends the requests of one `Request.part`, and in which forms."""

    turns: tuple[int, ...] = ()
    forms: tuple[str, ...] = ()


class Invocation(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """An operation for a process to perform. The generator fills in `process` and the earliest start `time`."""

    f: str
    key: str | None = None
    value: Any = None
    read: str | None = None
    time: int = 0
    process: int | str = 0
    node: str | None = None
    """The node to send it to. By default, the client chooses."""
    final: bool = False
    """Marks a read that tests convergence."""
    timeout_s: float | None = None
    """Marks a read that goes to the process's own node, gives up after this time, and hardly backs off."""
    parts: tuple[Part, ...] = ()
    wait_for_turn: Callable[[int], None] | None = None
    may_avoid_node: bool = False
    """Lets the client choose after all, if all other clients are waiting for `node`."""


class Completion(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The outcome of an operation, as far as the client knows it."""

    type: EventType
    value: Any = None
    actual: Any = msgspec.UNSET
    error: str | None = None
    node: str | None = None
    log_index: int | None = None
    min_index: int | None = None
    session: str | None = None
    served_by: str | None = None
    refused: bool = False
    back_off_s: float = 0.0
    """How long the process waits before its next operation."""


NULL: Final = object()
"""The value of a response or completion whose result is null. With None, the history repeats the argument."""
READ_MODES: Final = ("linearizable", "lease", "sequential", "stale", "eventual")
"""From the strongest guarantee to the weakest."""
STRONG_MODES, SEQUENTIAL = READ_MODES[:2], READ_MODES[2]


def keys_of(f: str, key: str | None, value: Any) -> Sequence[str]:
    """Returns the operation's key, or all keys that a transaction touches."""
    if key is not None:
        return (key,)
    return tuple(dict.fromkeys(step[1] for step in value)) if f == "txn" else ()


class Client(Protocol):
    """The client of one process, which performs one invocation at a time.

    After an `info` outcome, the interpreter closes it and creates a new one for the successor process.
    """

    async def invoke(self, invocation: Invocation) -> Completion: ...

    async def close(self) -> None: ...


ClientFactory = Callable[[World, int], Client]
"""Creates the client for a process number. Clients connect on first use."""
