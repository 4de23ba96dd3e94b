"""The operations of a large history as numpy columns, one row per operation.

A million `Operation` objects take seconds and hundreds of megabytes to create, yet a checker needs only a few fields of
each. Large histories are therefore paired in columns, and objects are created on demand. `pair` in history.py is the
reference implementation, and reports the error if pairing fails.

After a stable sort by process, events must alternate between invocation and completion, so each completion directly
follows its invocation.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from math import ceil
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeVar, overload

import numpy as np
import numpy.typing as npt

from raftstorm.checkers.derived import KeepsDerived
from raftstorm.checkers.events import MAX_TIME_NS, NEMESIS, Event
from raftstorm.checkers.operations.event_columns import (
    ABSENT,
    CHUNK_EVENTS,
    FAIL,
    INFO,
    INVOKE,
    NULL,
    OK,
    OTHER,
    SCALAR,
    Column,
    EventColumns,
    Interner,
    Mask,
    Values,
    codes,
    is_null_first_pair,
)
from raftstorm.checkers.operations.lazy_events import LazyEvents
from raftstorm.checkers.operations.operation import (
    PENDING,
    QUERIES,
    READS,
    Operation,
    Predicate,
    Question,
    Table,
    has_same_steps,
    is_about_request,
    is_irregular,
    operation,
)

__all__ = [
    "FAIL",
    "INFO",
    "INVOKE",
    "NONE",
    "OK",
    "Column",
    "Interner",
    "Mask",
    "NonIntegerValue",
    "Operations",
    "PairingError",
]

_F, _KEY, _OUTCOME, _INVOKED, _RETURNED = map(attrgetter, ("f", "key", "outcome", "invoked", "returned"))
_F_AND_READ: Final = attrgetter("f", "invoke.read")
H = TypeVar("H", bound=Hashable)
NONE: Final = -1
"""Marks a row without a value."""
INT16_LIMIT: Final = 1 << 15
"""Numbers below this fit in int16, which numpy sorts several times faster."""


class PairingError(Exception):
    """The events cannot be paired. `pair` reports the line and the reason."""


class NonIntegerValue(Exception):
    """Some value is not an integer, null, or a pair of these."""


class _Columns(NamedTuple):
    """The columns of all operations of a source. `Operations` describes them."""

    f: Column
    key: Column
    outcome: Column
    invoked: Column
    returned: Column
    fs: Interner
    keys: Interner


class Operations(Table, KeepsDerived):
    """A columnar table of operations in invocation order, whose Operation objects are created on demand.

    `f` and `key` are indexes into `fs` and `keys`; `outcome` is OK, FAIL or INFO; `invoked` and `returned` are event
    indexes. An operation's *position* is its row in the table of the whole history, which is what the source knows.
    """

    def __init__(self, source: _Source, positions: Column | None = None) -> None:
        """`positions` selects some of the source's operations. Their columns are copied on first use."""
        self._source = source
        self._rows = positions
        self.fs, self.keys = source.whole.fs, source.whole.keys

    @cached_property
    def f(self) -> Column:
        return self._own(self._source.whole.f)

    @cached_property
    def key(self) -> Column:
        return self._own(self._source.whole.key)

    @cached_property
    def outcome(self) -> Column:
        return self._own(self._source.whole.outcome)

    @cached_property
    def invoked(self) -> Column:
        return self._own(self._source.whole.invoked)

    @cached_property
    def returned(self) -> Column:
        return self._own(self._source.whole.returned)

    def _own(self, column: Column) -> Column:
        return column if self._rows is None else column[self._rows]

    @classmethod
    def paired(cls, events: Sequence[Event]) -> Operations:
        """Pairs invocations with completions. Raises PairingError if they do not match."""
        columns = events.columns if isinstance(events, LazyEvents) else EventColumns.of(events)
        invoke, completion = _pairs(columns)
        f, key, has = columns.f, columns.key, completion != NONE
        if np.any(f[invoke[has]] != f[completion[has]]) or np.any(key[invoke[has]] != key[completion[has]]):
            raise PairingError
        outcome = np.where(has, columns.type[completion], INFO)
        returned = np.where(outcome == INFO, PENDING, columns.index[completion])
        whole = _Columns(
            f=f[invoke].astype(np.int64),
            key=key[invoke].astype(np.int64),
            outcome=outcome.astype(np.int64),
            invoked=columns.index[invoke],
            returned=returned,
            fs=columns.fs,
            keys=columns.keys,
        )
        return cls(_Events(whole, events, columns, invoke, completion))

    @classmethod
    def of(cls, operations: Sequence[Operation]) -> Operations:
        """Converts existing operations to columns."""
        if isinstance(operations, Operations):
            return operations
        fs, keys = Interner(), Interner()
        whole = _Columns(
            f=fs.numbers(map(_F, operations)),
            key=keys.numbers(map(_KEY, operations)),
            outcome=codes(map(_OUTCOME, operations), len(operations)),
            invoked=np.fromiter(map(_INVOKED, operations), np.int64, len(operations)),
            returned=np.fromiter(map(_RETURNED, operations), np.int64, len(operations)),
            fs=fs,
            keys=keys,
        )
        return cls(_Objects(whole, operations))

    def take(self, rows: Column) -> Operations:
        """Selects the given rows, which must be distinct. Searching by index or time needs them in order."""
        return Operations(self._source, self._positions(rows))

    @cached_property
    def called(self) -> Column:
        """The time of each invocation."""
        return self._source.called(self._all_positions())

    @cached_property
    def done(self) -> Column:
        """`Operation.done_ns` for each row."""
        return self._source.done(self._all_positions())

    def last_event(self) -> int:
        """Returns the highest index of an invocation or a completion, or NONE."""
        return self._source.last_event(self._all_positions())

    def position_of_index(self, index: int) -> int:
        return int(self.invoked.searchsorted(min(index, PENDING)))

    def position_of_time(self, time_ns: float) -> int:
        # numpy would convert the whole column in order to compare it with a float.
        return int(self.called.searchsorted(ceil(min(time_ns, MAX_TIME_NS + 1))))

    def timed_values(self) -> Iterable[tuple[int, object]]:
        return zip(self.called.tolist(), self.values(np.arange(len(self))), strict=True)

    def in_flight(self, begin_ns: float, end_ns: float) -> Operations:
        return self.where((self.called <= end_ns) & (self.done >= begin_ns))

    def answers(self, question: Question[object], dtype: npt.DTypeLike = np.bool_) -> npt.NDArray[Any]:
        """Returns a question's answer for each row."""
        return self._answers(question, self._source.by_shape, dtype)

    def matches(self, predicate: Predicate) -> Mask:
        """Returns a mask of the rows for which any function is true."""
        if is_about_request(predicate):
            return self._answers(predicate, self._source.by_request, np.bool_)
        return np.fromiter(map(predicate, self), np.bool_, len(self))

    def _answers(self, question: Question[object], groups: _Groups, dtype: npt.DTypeLike) -> npt.NDArray[Any]:
        group = groups.group[self._all_positions()]
        present = np.flatnonzero(np.bincount(group))
        by_group = np.zeros(len(groups.example), dtype)
        by_group[present] = np.fromiter(map(question, self._source.operations(groups.example[present])), dtype)
        return by_group[group]

    def select(self, question: Question[object]) -> Operations:
        return self.where(self.answers(question))

    def matching(self, predicate: Predicate) -> Operations:
        return self.where(self.matches(predicate))

    def where(self, mask: Mask) -> Operations:
        return self if mask.all() else self.take(np.flatnonzero(mask))

    def last_of_each_key(self) -> Operations:
        last_rows = len(self) - 1 - _first_rows(self.key[::-1])[self.key]
        return self.where((last_rows == np.arange(len(self))) | self.with_f("txn"))

    def tally(self, question: Question[H]) -> Counter[H]:
        groups = self._source.by_shape
        group = groups.group[self._all_positions()]
        present = _in_order_of_first_use(group)
        sizes = np.bincount(group)[present].tolist()
        counts: Counter[H] = Counter()
        for example, size in zip(self._source.operations(groups.example[present]), sizes, strict=True):
            counts[question(example)] += size
        return counts

    def by_key(self) -> dict[str | None, Operations]:
        if not len(self):
            return {}
        names = self.key_names()
        if len(names) == 1:
            return {next(iter(names.values())): self}
        order = np.argsort(self.key, kind="stable")
        key = self.key[order]
        parts = np.split(order, np.flatnonzero(key[1:] != key[:-1]) + 1)
        found = {int(self.key[part[0]]): part for part in parts}
        return {name: self.take(found[number]) for number, name in names.items()}

    def key_names(self) -> dict[int, str | None]:
        """Maps key numbers to names, in order of first use."""
        names = self.keys.all()
        numbers = _in_order_of_first_use(self.key).tolist()
        return {number: name if isinstance(name := names[number], str) else None for number in numbers}

    def distinct_keys(self) -> set[str | None]:
        return set(self.key_names().values())

    def functions(self) -> set[str]:
        names = self.fs.all()
        return {str(names[number]) for number in np.flatnonzero(np.bincount(self.f)).tolist()}

    def irregular(self) -> Iterator[Operation]:
        rows = np.flatnonzero(self.outcome == OK)
        positions = self._positions(rows)
        if isinstance(self._source, _Events):
            query, cas, txn = (self.with_f(*names)[rows] for names in (QUERIES, ["cas"], ["txn"]))
            positions = positions[self._source.irregular(positions, query, cas, txn)]
        return filter(is_irregular, self._source.operations(positions))

    def durations_ns(self) -> Mapping[tuple[str, str | None], Column]:
        done = self.where(self.outcome == OK)
        kinds = {kind: number for number, kind in enumerate(done.tally(_F_AND_READ))}
        kind = done.answers(lambda op: kinds[_F_AND_READ(op)], np.int64)
        durations = done.done - done.called
        return {name: durations[kind == number] for name, number in kinds.items()}

    def with_f(self, *names: str) -> Mask:
        """Returns a mask of the operations with one of these names."""
        wanted = [name in names for name in self.fs.all()]
        return np.array(wanted, np.bool_)[self.f] if wanted else np.zeros(len(self), np.bool_)

    def values(self, rows: Column) -> list[Any]:
        """Returns `Operation.value` for each row."""
        return self._source.values(self._positions(rows), self.outcome[rows] == OK, self.with_f(*READS)[rows])

    def actuals(self, rows: Column) -> list[Any]:
        """Returns `Event.actual` for each row, which must have a completion."""
        return self._source.actuals(self._positions(rows))

    def integer_values(self, rows: Column) -> tuple[Column, Column]:
        """Like `values`, but returns the two arrays of `Values`. Raises NonIntegerValue."""
        return self._source.integer_values(self._positions(rows), self.outcome[rows] == OK, self.with_f(*READS)[rows])

    def integer_actuals(self, rows: Column) -> tuple[Column, Column]:
        """Like `actuals`, but returns the two arrays of `Values`. Raises NonIntegerValue."""
        return self._source.integer_actuals(self._positions(rows))

    def has_null_first_argument(self) -> Mask:
        """Returns a mask of the operations whose argument is a pair that starts with null."""
        return self._source.has_null_first_argument(self._all_positions())

    def processes(self, rows: Column) -> list[int]:
        """Returns `Operation.process` for each row."""
        return self._source.processes(self._positions(rows))

    def log_indexes(self) -> list[Any]:
        """Returns `Operation.log_index` for each row."""
        return self._source.log_indexes(self._all_positions())

    def __len__(self) -> int:
        return len(self.invoked if self._rows is None else self._rows)

    def __reversed__(self) -> Iterator[Operation]:
        return reversed(self._source.operations(self._all_positions()))

    def __iter__(self) -> Iterator[Operation]:
        return iter(self._source.operations(self._all_positions()))

    @overload
    def __getitem__(self, at: int) -> Operation: ...

    @overload
    def __getitem__(self, at: slice) -> Sequence[Operation]: ...

    def __getitem__(self, at: int | slice) -> Operation | Sequence[Operation]:
        if isinstance(at, slice):
            return self.take(np.arange(*at.indices(len(self)))) if (at.step or 1) > 0 else tuple(self)[at]
        return self._source.operation(range(len(self))[at] if self._rows is None else int(self._rows[at]))

    def _positions(self, rows: Column) -> Column:
        return rows if self._rows is None else self._rows[rows]

    def _all_positions(self) -> Column:
        return np.arange(len(self)) if self._rows is None else self._rows


def _first_rows(numbers: Column) -> Column:
    """Returns the row in which each number from 0 to the highest first occurs, or NONE."""
    first = np.full(numbers.max(initial=NONE) + 1, NONE)
    first[numbers[::-1]] = np.arange(len(numbers))[::-1]
    return first


def _in_order_of_first_use(numbers: Column) -> Column:
    first = _first_rows(numbers)
    present = np.flatnonzero(first != NONE)
    return present[np.argsort(first[present])]


class _Groups(NamedTuple):
    """A partition of all operations into those that are alike in some respect."""

    group: Column
    """For each position, the number of its group."""
    example: Column
    """For each group, the position of its first operation."""

    @classmethod
    def of(cls, labels: Column) -> _Groups:
        group = np.unique(labels).searchsorted(labels)
        return cls(group, _first_rows(group))


class _Events:
    """Operations that are created from events on demand. Each is created once, so they can be compared by identity."""

    def __init__(
        self, whole: _Columns, events: Sequence[Event], columns: EventColumns, invoke: Column, completion: Column
    ) -> None:
        self.whole = whole
        self._events = events
        self._columns = columns
        self._invoke = invoke
        self._completion = completion
        self._operations = np.empty(len(invoke), object)
        self._is_created = np.zeros(len(invoke), np.bool_)

    def operation(self, position: int) -> Operation:
        if not self._is_created[position]:
            ended = self._completion[position]
            completion = None if ended == NONE else self._events[ended]
            self._operations[position] = operation(self._events[self._invoke[position]], completion)
            self._is_created[position] = True
        found: Operation = self._operations[position]
        return found

    def operations(self, positions: Column) -> list[Operation]:
        missing = positions[~self._is_created[positions]]
        for start in range(0, len(missing), CHUNK_EVENTS):
            self._create(missing[start : start + CHUNK_EVENTS])
        found: list[Operation] = self._operations[positions].tolist()
        return found

    def _create(self, positions: Column) -> None:
        ended = self._completion[positions]
        events = self._events_at(np.append(self._invoke[positions], ended[ended != NONE]))
        invokes = events[: len(positions)]
        completions = np.empty(len(positions), object)
        completions[ended != NONE] = np.fromiter(events[len(positions) :], object)
        self._operations[positions] = np.fromiter(map(operation, invokes, completions.tolist()), object)
        self._is_created[positions] = True

    def _events_at(self, rows: Column) -> list[Event]:
        if isinstance(self._events, LazyEvents):
            return self._events.at(rows)
        return [*map(self._events.__getitem__, rows.tolist())]

    @cached_property
    def by_shape(self) -> _Groups:
        shape, shapes = self._columns.shape, len(self._columns.shapes)
        of_completion = np.where(self._completion == NONE, shapes, shape[self._completion])
        labels = shape[self._invoke].astype(np.int64) * (shapes + 1) + of_completion
        labels[self._transactions] = self._transactions - len(labels)  # negative and distinct
        return _Groups.of(labels)

    @cached_property
    def by_request(self) -> _Groups:
        columns, invoke = self._columns, self._invoke
        key = columns.key[invoke].astype(np.int64)
        keyless = self._transactions[np.isin(key[self._transactions], columns.keys.known([None]))]
        first_keys = Interner()
        key[keyless] = len(columns.keys) + first_keys.numbers(map(_first_key, columns.values.at(invoke[keyless])))
        sizes = len(columns.keys) + len(first_keys), len(columns.fs), len(columns.reads)
        return _Groups.of(np.ravel_multi_index((key, columns.f[invoke], columns.read[invoke]), sizes))

    @cached_property
    def _transactions(self) -> Column:
        return np.flatnonzero(np.isin(self._columns.f[self._invoke], self._columns.fs.known(["txn"])))

    def called(self, positions: Column) -> Column:
        return self._columns.time[self._invoke[positions]]

    def done(self, positions: Column) -> Column:
        ended = self._completion[positions]
        return self._columns.time[np.where(ended == NONE, self._invoke[positions], ended)]

    def last_event(self, positions: Column) -> int:
        rows = np.maximum(self._invoke[positions], self._completion[positions])
        return int(self._columns.index[rows].max(initial=NONE))

    def irregular(self, positions: Column, query: Mask, cas: Mask, txn: Mask) -> Mask:
        values, invoke, completion = self._columns.values, self._invoke[positions], self._completion[positions]
        no_response = values.is_null(completion)
        mask = np.where(query, ~values.is_null(invoke) | no_response, ~no_response & ~values.equal(invoke, completion))
        mask[txn] = [not same for same in map(has_same_steps, values.at(invoke[txn]), values.at(completion[txn]))]
        mask |= ~cas & (self._columns.actuals.first[completion] != ABSENT)
        return mask

    def values(self, positions: Column, ok: Mask, read: Mask) -> list[Any]:
        values = self._columns.values
        found = values.at(np.where(ok, self._completion[positions], self._invoke[positions]))
        no_response = [row for row in np.flatnonzero(ok & ~read).tolist() if found[row] is None]
        for row, value in zip(no_response, values.at(self._invoke[positions[no_response]]), strict=True):
            found[row] = value
        return found

    def actuals(self, positions: Column) -> list[Any]:
        return self._columns.actuals.at(self._completion[positions])

    def integer_values(self, positions: Column, ok: Mask, read: Mask) -> tuple[Column, Column]:
        values = self._columns.values
        events = np.where(ok, self._completion[positions], self._invoke[positions])
        no_response = np.flatnonzero(ok & ~read & (values.first[events] == NULL) & (values.second[events] == SCALAR))
        events[no_response] = self._invoke[positions[no_response]]
        return _integers(values, events)

    def integer_actuals(self, positions: Column) -> tuple[Column, Column]:
        return _integers(self._columns.actuals, self._completion[positions])

    def has_null_first_argument(self, positions: Column) -> Mask:
        return self._columns.values.null_first_pairs(self._invoke[positions])

    def processes(self, positions: Column) -> list[Any]:
        names = self._columns.processes.all()
        return list(map(names.__getitem__, self._columns.process[self._invoke[positions]].tolist()))

    def log_indexes(self, positions: Column) -> list[Any]:
        ended = self._completion[positions]
        column = np.where(ended == NONE, NULL, self._columns.log_index[ended])
        found: list[Any] = [None if index == NULL else index for index in column.tolist()]
        for row in np.flatnonzero(column == OTHER).tolist():
            found[row] = self._events[ended[row]].log_index
        return found


def _first_key(steps: Any) -> str | None:
    match steps:
        case [[_, key, *_], *_]:
            return repr(key)
    return None


def _integers(values: Values, rows: Column) -> tuple[Column, Column]:
    first = values.first[rows]
    if (first == OTHER).any():
        raise NonIntegerValue
    return first, values.second[rows]


class _Objects:
    """A table backed by existing Operation objects."""

    def __init__(self, whole: _Columns, operations: Sequence[Operation]) -> None:
        self.whole = whole
        self._operations = operations
        self.operation: Callable[[int], Operation] = operations.__getitem__
        self.by_shape = self.by_request = _Groups(np.arange(len(operations)), np.arange(len(operations)))

    def operations(self, positions: Column) -> list[Operation]:
        return [*map(self.operation, positions.tolist())]

    def called(self, positions: Column) -> Column:
        return np.array([op.invoke.time for op in self.operations(positions)], np.int64)

    def done(self, positions: Column) -> Column:
        return np.array([op.done_ns for op in self.operations(positions)], np.int64)

    def last_event(self, positions: Column) -> int:
        return max(((op.completion or op.invoke).index for op in self.operations(positions)), default=NONE)

    def values(self, positions: Column, ok: Mask, read: Mask) -> list[Any]:
        return [self._operations[at].value for at in positions.tolist()]

    def actuals(self, positions: Column) -> list[Any]:
        completions = (self._operations[at].completion for at in positions.tolist())
        return [completion.actual for completion in completions if completion is not None]

    def integer_values(self, positions: Column, ok: Mask, read: Mask) -> tuple[Column, Column]:
        raise NonIntegerValue

    def integer_actuals(self, positions: Column) -> tuple[Column, Column]:
        raise NonIntegerValue

    def has_null_first_argument(self, positions: Column) -> Mask:
        return np.fromiter(
            (is_null_first_pair(each.invoke.value) for each in self.operations(positions)), np.bool_, len(positions)
        )

    def processes(self, positions: Column) -> list[int]:
        return [self._operations[at].process for at in positions.tolist()]

    def log_indexes(self, positions: Column) -> list[Any]:
        return [op.log_index for op in self.operations(positions)]


_Source = _Events | _Objects


def _pairs(columns: EventColumns) -> tuple[Column, Column]:
    """Returns the positions of all invocations and of their completions (NONE if there is none)."""
    names, process, types = columns.processes.all(), columns.process, columns.type
    client = np.array([isinstance(name, int) for name in names], np.bool_)
    if any(not isinstance(name, int) and name != NEMESIS for name in names):
        raise PairingError
    position = np.flatnonzero(client[process]) if len(client) else np.zeros(0, np.int64)
    process = process[position].astype(np.int16 if len(names) < INT16_LIMIT else np.int32)
    order = np.argsort(process, kind="stable")
    position, process = position[order], process[order]
    begins = types[position] == INVOKE
    follows = np.zeros(len(order), np.bool_)
    follows[1:] = process[1:] == process[:-1]
    after_invoke = follows.copy()
    after_invoke[1:] &= begins[:-1]
    if np.any(begins & after_invoke) or np.any(~begins & ~after_invoke):
        raise PairingError
    at = np.flatnonzero(begins)
    completion = np.full(len(at), NONE, np.int64)
    has = np.zeros(len(at), np.bool_)
    inside = at + 1 < len(order)
    has[inside] = after_invoke[at[inside] + 1]
    completion[has] = position[at[has] + 1]
    invoke = position[at]
    order = np.argsort(invoke, kind="stable")
    return invoke[order], completion[order]
