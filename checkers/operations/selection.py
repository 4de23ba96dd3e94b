"""Selects and counts operations, without visiting each one if the history is long.

A million operations have only a few hundred *shapes*. The shape of an event is what `event_columns.shapes_of` lists:
its type, name, read mode, nodes, error and flags, and whether it has a value, an `actual` and a log index. That of an
operation is the shapes of its two events. Most questions about an operation, such as whether it was served or whether
it writes, depend on nothing else. A `Table` therefore asks a question about one operation of each shape, and applies
the answer to the others. Each rule is written once, for one operation, and serves histories of any length.

So a `Question` must not look at a key, a process, a time, an index or the content of a value. It may look at the steps
of a transaction, since no two transactions count as alike.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from operator import attrgetter
from typing import TypeVar

from raftstorm.checkers.events import EventType
from raftstorm.checkers.operations.operation import Operation, Predicate, Question, Table

H = TypeVar("H", bound=Hashable)


def select(operations: Iterable[Operation], question: Question[object]) -> Sequence[Operation]:
    """Returns the operations for which the answer is true."""
    if isinstance(operations, Table):
        return operations.select(question)
    return [*filter(question, operations)]


def matching(operations: Iterable[Operation], predicate: Predicate) -> Sequence[Operation]:
    """Like `select`, for any function, such as a plug-in's `owns`. Only one that is `about_request` is fast."""
    if isinstance(operations, Table):
        return operations.matching(predicate)
    return [*filter(predicate, operations)]


def tally(operations: Iterable[Operation], question: Question[H]) -> Counter[H]:
    """Counts the answers, in the order in which they first occur."""
    if isinstance(operations, Table):
        return operations.tally(question)
    return Counter(map(question, operations))


def successful(operations: Iterable[Operation]) -> Sequence[Operation]:
    return select(operations, lambda op: op.outcome is EventType.OK)


def last_of_each_key(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Returns the last operation on each key, and all transactions, whose keys are in their steps."""
    if isinstance(operations, Table):
        return operations.last_of_each_key()
    last = {op.key: op for op in operations}
    return [op for op in operations if op is last[op.key] or op.f == "txn"]


def timed_values(operations: Sequence[Operation]) -> Iterable[tuple[int, object]]:
    """Returns when each operation was invoked, and its value."""
    if isinstance(operations, Table):
        return operations.timed_values()
    return ((op.invoke.time, op.value) for op in operations)


def position_of_index(operations: Sequence[Operation], index: int) -> int:
    """Returns how many operations were invoked before the event with this index."""
    if isinstance(operations, Table):
        return operations.position_of_index(index)
    return bisect_left(operations, index, key=attrgetter("invoked"))


def position_of_time(operations: Sequence[Operation], time_ns: float) -> int:
    """Returns how many operations were invoked before this time."""
    if isinstance(operations, Table):
        return operations.position_of_time(time_ns)
    return bisect_left(operations, time_ns, key=attrgetter("invoke.time"))


def sent_between(operations: Sequence[Operation], begin_ns: float, end_ns: float) -> Sequence[Operation]:
    """Returns the operations that were invoked from `begin_ns` on, and before `end_ns`."""
    return operations[position_of_time(operations, begin_ns) : position_of_time(operations, end_ns)]


def in_flight(operations: Sequence[Operation], begin_ns: float, end_ns: float) -> Sequence[Operation]:
    """Returns the operations that were invoked by `end_ns`, and not done before `begin_ns`."""
    if isinstance(operations, Table):
        return operations.in_flight(begin_ns, end_ns)
    return [op for op in operations if op.invoke.time <= end_ns and op.done_ns >= begin_ns]
