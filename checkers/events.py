"""The event type: one line of a history.

A history is a list of events in the order in which the harness recorded them, and that order (the `index`) is the only
precedence that checkers may use: an invocation is recorded before its request leaves, a completion after its response
has arrived. Times are nanoseconds since the run began.

The three completions are all that a client can know:

- `ok`: it happened, with this result.
- `fail`: it certainly did not happen.
- `info`: unknown. It may have happened, may still happen at any later time, or never.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Any, Final

import msgspec

NEMESIS: Final = "nemesis"
"""The `process` of events about faults."""
LOAD: Final = "load"
"""A nemesis event that sets the total request rate to `value["per_second"]`; null means unlimited."""
FINAL_RESTART: Final = "final-restart"
"""A nemesis event for the crash and restart of all nodes after the final reads. It is not a fault."""
NOTE: Final = "note"
"""A nemesis event that carries a user's note in `value["text"]`."""
OTHER_SESSION: Final = "acquired-in-another-session"
"""Replaces "not-held" if the session's name has changed since the acquire, because it may identify the holder."""
NOT_LEADER: Final = "not-leader"
"""The error code with which a node rejects a request that only the leader serves."""


MAX_TIME_NS: Final = 1 << 62
"""146 years, which leaves room for arithmetic in 64-bit integers."""


class EventType(StrEnum):
    INVOKE = "invoke"
    OK = "ok"
    FAIL = "fail"
    INFO = "info"


class Event(msgspec.Struct, kw_only=True, omit_defaults=True, frozen=True, gc=False):
    """One line of history.jsonl. Optional fields without a value are omitted."""

    index: int
    """Position in the history, from 0, without gaps."""
    time: Annotated[int, msgspec.Meta(le=MAX_TIME_NS)]
    """Nanoseconds since the run began, never decreasing."""
    process: int | str
    """A client process, or NEMESIS."""
    type: EventType
    f: str
    """The operation (read, write, cas, txn, ...), or the kind of fault."""
    key: str | None = None
    value: Any
    """The argument or result: the written value, [expected, new] for a cas, or the value that a read returned.
    docs/internals/history-format.md lists all operations.
    """
    actual: Any = msgspec.UNSET
    """The value that a completed cas saw if it did not match; it may be null. Unset if the cas matched."""
    node: str | None = None
    """The node that the client talked to."""
    error: str | None = None
    """The reason for a fail or info, as "kebab-case-code" or "code: details"."""
    log_index: int | None = None
    """write, cas: the log index of the entry; reads: the log index of the state that was read."""
    min_index: int | None = None
    """Sequential reads, on completion: the highest log index the client had seen, as sent with the request."""
    session: str | None = None
    read: str | None = None
    """Reads, on invoke and completion: the requested mode: linearizable, lease, sequential, stale or eventual."""
    final: bool = False
    """Marks a read that tests convergence after healing. If it is repeated, the last one through each node counts."""
    fault: str | None = None
    """Nemesis: the id that pairs a fault's begin with its end ("f1", "f2", ...)."""
    evidence: Any = None
    """On nemesis completions, the evidence collected from the fault's target."""
    effects: Any = None
    """Nemesis: the names of the effects that the fault declared. `fault_effects.effects_of` interprets them."""
    served_by: str | None = None
    """The node or service to which the client sent the request, if that is known and is not `node`."""
    refused: bool = False
    """On a `fail`: the system processed the request and rejected it, with an error that is not a standard one."""
    probe: bool = False
    """Marks a request that the run sent to find out whether the system works. It is not part of the load."""


class Request(msgspec.Struct, omit_defaults=True, gc=False):
    """A command or statement that a client sent for an operation. Its times are on the history's clock."""

    time: int
    text: str
    response: str | None = None
    response_time: int | None = None
    failed: bool = False
    part: int = 0
    """The number of its transaction's step, from 1. What precedes and what follows the steps is a part too."""
    forms: tuple[str, ...] = ()
    """The forms, other than plain ones, that were chosen since the previous request."""


class EventWithRequests(Event, kw_only=True, omit_defaults=True, frozen=True, gc=False):
    """A completion as history.jsonl has it. Checkers need neither field, so a history in memory leaves them out."""

    forms: tuple[str, ...] = ()
    requests: tuple[Request, ...] = ()
