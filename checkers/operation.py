"""An operation: an invocation and its completion."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType

PENDING: Final = 1 << 62
"""`Operation.returned` of an operation that may take effect at any later time: after every event."""


READS: Final = ("read", "get")
"""The f of operations whose value is their answer."""


class Operation(msgspec.Struct, frozen=True, gc=False):
    """An invocation and its completion.

    `invoked` < `returned` are event indexes; an operation with outcome info (or with no completion at all) has
    `returned` == PENDING and outcome INFO.
    """

    process: int
    f: str
    key: str | None
    value: Any
    """What the operation was about, as far as is known: an ok operation's answer (docs/reference/history-format.md,
    operations), or its input if the answer has no value; otherwise its input. A read that is not ok has None."""
    outcome: EventType
    invoked: int
    returned: int
    invoke: Event
    completion: Event | None

    @property
    def matched(self) -> bool:
        """cas that is ok: whether it matched."""
        return self.completion is not None and self.completion.actual is msgspec.UNSET


def operation(invoke: Event, completion: Event | None) -> Operation:
    process = invoke.process
    assert isinstance(process, int)
    f, key, began = invoke.f, invoke.key, invoke.index
    if completion is None or completion.type is EventType.INFO:
        return Operation(process, f, key, invoke.value, EventType.INFO, began, PENDING, invoke, completion)
    outcome = completion.type
    answered = outcome is EventType.OK and (f in READS or completion.value is not None)
    value = completion.value if answered else invoke.value
    return Operation(process, f, key, value, outcome, began, completion.index, invoke, completion)


def is_irregular(op: Operation) -> bool:
    """Returns True for a successful operation that is neither a plain read of a value nor a plainly acknowledged
    update.

    Only these can need the attention of responses.py and nil_reads.py. Transactions always count."""
    if op.outcome is not EventType.OK or op.completion is None:
        return False
    argument, response = op.invoke.value, op.completion.value
    if op.f == "txn" or (op.f != "cas" and op.completion.actual is not msgspec.UNSET):
        return True
    if op.f in READS:
        return argument is not None or response is None
    return response is not None and (type(response) is not type(argument) or response != argument)


class Table(Sequence[Operation]):
    """Operations of a long history, with summaries that do not need them one by one. The only implementation is in
    columns.py, which needs numpy; short histories do without it."""

    @abstractmethod
    def by_key(self) -> Mapping[str | None, Sequence[Operation]]:
        """Each key's operations, in the order of the keys' first operations."""

    @abstractmethod
    def functions(self) -> Collection[str]:
        """Every f that there is."""

    @abstractmethod
    def irregular(self) -> Iterable[Operation]:
        """Returns the operations for which `is_irregular` holds."""

    @abstractmethod
    def outcomes(self) -> Mapping[EventType, int]:
        """How many of each."""

    @abstractmethod
    def durations_ns(self) -> Mapping[tuple[str, str | None], Any]:
        """Of ok operations, by f and read mode: how long each took, in an array."""
