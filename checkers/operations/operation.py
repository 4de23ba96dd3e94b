"""An operation: an invocation and its completion."""

from __future__ import annotations

import re
from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any, Final, TypeAlias, TypeVar

import msgspec

from raftstorm.checkers.events import Event, EventType

PENDING: Final = 1 << 62
"""`Operation.returned` of an operation that may take effect at any later time: after every event."""


READS: Final = ("read", "get")
"""The operations whose value is their result, even if that is null."""


QUERIES: Final = (*READS, "dequeue", "drain", "pop", "generate")
"""The operations that take no argument and return a value."""


OBSERVING: Final = frozenset({*READS, "contains", "watch", "catch-up", "fetch-offset"})
"""The operations that create no log entry. Their index is that of the state they read."""


PUTS: Final = ("write", "put")
"""The operations that replace a register's value unconditionally."""


REGISTER_UPDATES: Final = (*PUTS, "cas")


ADDITIONS: Final = ("send", "add", "enqueue", "append")
"""The operations that add their value to a collection."""


REMOVALS: Final = ("dequeue", "pop")
"""The operations that take one element out of a queue or a stack."""


BATCH: Final = "dequeue-batch"
"""The name under which a dequeue that returns a list of elements is checked."""


BLIND_WRITES: Final = frozenset({"write", "put", "append", "add", "remove", "enqueue", "push", "send", "transfer"})
"""Their response says nothing about the state, so they are worthless without a read."""


def is_declared_read(f: str, read_mode: str | None) -> bool:
    """Returns whether an operation is marked as read-only by having a read mode, as a user's own reads are."""
    return read_mode is not None and f not in BLIND_WRITES and f not in ("cas", "txn")


REJECTIONS: Final = frozenset(
    {"mismatch", "held", "not-held", "insufficient", "stale-token", "condition-failed", "wrong-type", "out-of-range"}
)
"""The errors with which a working system rejects a request."""


_EMPTY: Final = re.compile(
    r"\W*(|nil|null|none|false|nothing|exhausted|not.?found|(\w+\W+){0,2}\w*empty\w*"
    r"|no.?(message|msg|element|item|job|data)s?)\W*"
)


def says_empty(response: Any) -> bool:
    """Returns True for a response that says, in a word or by being blank, that a queue or a log had nothing."""
    return len(text := str(response).lower()) < 100 and bool(_EMPTY.fullmatch(text))


def is_read_only(f: str, value: Any, read: str | None = None) -> bool:
    """Returns whether an operation only reads, so that it has no effect even if its response is lost."""
    return f in OBSERVING or is_declared_read(f, read) or (f == "txn" and all(step[0] == "r" for step in value or ()))


class Operation(msgspec.Struct, frozen=True, gc=False):
    """An invocation and its completion.

    `invoked` < `returned` are event indexes; an operation with outcome info (or with no completion at all) has
    `returned` == PENDING and outcome INFO.
    """

    process: int
    f: str
    key: str | None
    value: Any
    """The result of a successful operation. Without one, this is the argument, which is None for a read.
    A cas that returns true or false has its argument here too."""
    outcome: EventType
    invoked: int
    returned: int
    invoke: Event
    completion: Event | None

    @property
    def matched(self) -> bool:
        """True if a successful cas matched."""
        return self.completion is not None and self.completion.actual is msgspec.UNSET and not self.is_refusal

    @property
    def is_refusal(self) -> bool:
        """True for a cas that returned false, without the value that it saw."""
        completion = self.completion
        if completion is None or completion.value is not False:
            return False
        return self.f == "cas" and self.outcome is EventType.OK and completion.actual is msgspec.UNSET

    @property
    def reports_effect(self) -> bool:
        """True for an add or a remove whose `value` says whether it changed the set, instead of being its element."""
        return self.f in ("add", "remove") and isinstance(self.value, bool) and self.value is not self.invoke.value

    @property
    def node(self) -> str | None:
        """The node that served the operation: the one to which the client was redirected, or else the client's own."""
        last = self.completion or self.invoke
        return last.served_by or last.node or self.invoke.node

    @property
    def log_index(self) -> int | None:
        """The log index in the response."""
        return None if self.completion is None else self.completion.log_index

    @property
    def done_ns(self) -> int:
        """The time of the completion, or that of the invocation if there is none."""
        return (self.completion or self.invoke).time

    @property
    def span_ns(self) -> tuple[int, int]:
        return self.invoke.time, self.done_ns


_OK, _INFO = EventType.OK, EventType.INFO  # looking up a member for each operation is slow


def operation(invoke: Event, completion: Event | None) -> Operation:
    process = invoke.process
    assert isinstance(process, int)
    f, key, began = invoke.f, invoke.key, invoke.index
    if completion is None or completion.type is _INFO:
        return Operation(process, f, key, invoke.value, _INFO, began, PENDING, invoke, completion)
    outcome = completion.type
    has_result = outcome is _OK and (f in READS or completion.value is not None)
    value = completion.value if has_result else invoke.value
    if type(value) is bool and f == "cas":
        value = invoke.value
    return Operation(process, f, key, value, outcome, began, completion.index, invoke, completion)


def is_irregular(op: Operation) -> bool:
    """Returns True for a successful operation whose response is not a plain read result or acknowledgement.

    Only such operations need response validation or nil-read handling.
    """
    if op.outcome is not EventType.OK or op.completion is None:
        return False
    argument, response = op.invoke.value, op.completion.value
    if op.f != "cas" and op.completion.actual is not msgspec.UNSET:
        return True
    if op.f == "txn":
        return not has_same_steps(argument, response)
    if op.f in QUERIES:
        return argument is not None or response is None
    return response is not None and (type(response) is not type(argument) or response != argument)


def has_same_steps(argument: Any, response: Any) -> bool:
    """Returns True if a transaction's invocation and completion differ only in the results of their reads."""
    try:
        for sent, returned in zip(argument, response, strict=True):
            if sent != returned and not (sent[0] == returned[0] == "r" and sent[1] == returned[1]):
                return False
    except (TypeError, LookupError, ValueError):
        return False
    return True


T = TypeVar("T")
H = TypeVar("H", bound=Hashable)
Question: TypeAlias = Callable[[Operation], T]
"""A function whose answer is the same for all operations of one shape. selection.py defines that."""
Predicate: TypeAlias = Callable[[Operation], object]
"""Unlike a question, it may look at anything."""
F = TypeVar("F", bound=Callable[..., object])


def about_request(predicate: F) -> F:
    """Marks a predicate that depends on the key, the name and the read mode alone, so that a table asks it less often.

    The key of a transaction is that of its first step. A method that overrides a marked one is not marked."""
    vars(predicate)["is_about_request"] = True
    return predicate


def is_about_request(predicate: Predicate) -> bool:
    return hasattr(predicate, "is_about_request")


class Table(Sequence[Operation]):
    """The operations of a large history, with summaries that avoid creating each one.

    This interface lets small histories avoid importing numpy, which the implementation needs. The functions of
    selection.py describe its methods of the same names.
    """

    @abstractmethod
    def by_key(self) -> Mapping[str | None, Sequence[Operation]]:
        """Groups the operations by key, in order of first use."""

    @abstractmethod
    def select(self, question: Question[object]) -> Table: ...

    @abstractmethod
    def matching(self, predicate: Predicate) -> Table: ...

    @abstractmethod
    def last_of_each_key(self) -> Table: ...

    @abstractmethod
    def tally(self, question: Question[H]) -> Counter[H]: ...

    @abstractmethod
    def in_flight(self, begin_ns: float, end_ns: float) -> Table: ...

    @abstractmethod
    def timed_values(self) -> Iterable[tuple[int, object]]: ...

    @abstractmethod
    def position_of_index(self, index: int) -> int: ...

    @abstractmethod
    def position_of_time(self, time_ns: float) -> int: ...

    @abstractmethod
    def distinct_keys(self) -> Collection[str | None]:
        """Returns the keys that occur."""

    @abstractmethod
    def functions(self) -> Collection[str]:
        """Returns the distinct operation names."""

    @abstractmethod
    def irregular(self) -> Iterable[Operation]:
        """Returns the operations for which `is_irregular` holds."""

    @abstractmethod
    def durations_ns(self) -> Mapping[tuple[str, str | None], Any]:
        """Returns the latencies of successful operations, as arrays by name and read mode."""
