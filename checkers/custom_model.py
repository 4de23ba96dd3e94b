"""Linearizability checking for a model given as an initial state and a step function.

A model is any object or module with these attributes:

    initial              the initial state, or a function that returns it
    step(state, op)      returns (True, next state) if `op` is legal in `state`, otherwise (False, anything)
    partition(op)        optional: operations with different results are checked separately; defaults to `op.key`
    read_only            optional: the names of the operations that never change the state, which speeds up the search

`step` receives a copy of a mutable state, so it may modify it.
"""

from __future__ import annotations

import traceback
from collections import deque
from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol, cast

import msgspec

from raftstorm.checkers.canonical_json import canonical
from raftstorm.checkers.checker import Budget, NotOfModel, OutOfTime, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.linearizability.operation_text import interval, value
from raftstorm.checkers.models.model import Action, Call, Model, State, read_actions
from raftstorm.checkers.objects.algorithm_selection import SEARCH
from raftstorm.checkers.objects.outcome import Linearizable, Violation
from raftstorm.checkers.objects.search import search
from raftstorm.checkers.objects.shrink import ShrinkBudget, shrink
from raftstorm.checkers.per_key import KeyResult, merge_key_results
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MAX_SHRUNK: Final = 100
"""The longest failing prefix that is minimized. A step function offers no way to skip the beginning of a history."""
SHRINK_STEPS: Final = 100_000
MAX_DESCRIBED: Final = 6
"""The number of operations that the text of a counterexample lists."""


class _AnyOutput:
    """The output of an indeterminate operation. It equals everything, so most models need no special case for it."""

    def __eq__(self, other: object) -> bool:
        return True

    __hash__ = None  # type: ignore[assignment]

    def __bool__(self) -> bool:
        raise TypeError("the output of this operation is unknown")

    def __repr__(self) -> str:
        return "<unknown output>"


class Op(NamedTuple):
    """An operation as a step function sees it. Failed operations are never passed to it."""

    f: str
    input: Any
    output: Any
    """The value of the completion. If `unknown` is set, a placeholder that compares equal to everything."""
    key: str | None
    process: int
    unknown: bool
    """True if no response arrived. The checker also considers that the operation never happened."""
    actual: Any = msgspec.UNSET
    """The value that a compare-and-set saw, if it did not match."""


class StepModel(Protocol):
    @property
    def initial(self) -> Any: ...

    def step(self, state: Any, op: Op, /) -> tuple[bool, Any]: ...


def describe_exception(error: BaseException) -> str:
    """Formats an exception from a user's model, with the innermost file and line outside this module."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename != __file__]
    where = f" ({frames[-1].filename}, line {frames[-1].lineno})" if frames else ""
    return f"{type(error).__name__}: {error}{'' if isinstance(error, SyntaxError) else where}"


@dataclass(frozen=True)
class StepLinearizability:
    """A checker that runs a user's model on each partition of the history.

    It runs in the current process, because the model may not be picklable.
    """

    model: StepModel
    initial: Any = msgspec.UNSET
    """Overrides the model's initial state."""
    name: str = "linearizable"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the recording against the model. Raises NotOfModel if the model raises an exception."""
        partitions = self._partitions([op for op in recording.history.operations if op.outcome is not EventType.FAIL])
        as_text = str if len({*map(str, partitions)}) == len(partitions) else repr
        results: dict[str | None, KeyResult | None] = {}
        for done, (key, operations) in enumerate(partitions.items()):
            budget.report_progress(done, len(partitions))
            name = None if key is None else as_text(key)
            try:
                results[name] = self._check_partition(operations, budget)
            except OutOfTime:
                results[name] = None
        return merge_key_results(self.name, results)

    def _partitions(self, operations: list[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        partition = getattr(self.model, "partition", None)
        if partition is None and any(op.key is None for op in operations):  # it may concern every key
            return {None: operations}
        partitions: dict[Hashable, list[Operation]] = {}
        for op in operations:
            try:
                partitions.setdefault(op.key if partition is None else partition(_to_op(op)), []).append(op)
            except Exception as error:
                raise NotOfModel(op.invoked, f"partition() raised {describe_exception(error)}") from error
        return partitions

    def _check_partition(self, operations: Sequence[Operation], budget: Budget) -> KeyResult:
        try:
            initial = self.model.initial if self.initial is msgspec.UNSET else self.initial
            model = _Adapter(self.model, initial() if callable(initial) else initial)
        except Exception as error:
            raise NotOfModel(operations[0].invoked, f"the initial state raised {describe_exception(error)}") from error
        actions = read_actions(model, operations)
        outcome = search(model, actions, budget)
        why = "the model is a step function"
        if isinstance(outcome, Linearizable):
            return KeyResult(Verdict.VALID, SEARCH, why, len(actions), [each.invoked for each in outcome.witness])
        anomaly = _explain(model, {op.invoked: op for op in operations}, actions, outcome, budget)
        return KeyResult(Verdict.INVALID, SEARCH, why, len(actions), anomalies=[anomaly])


def _to_op(op: Operation) -> Op:
    if op.outcome is not EventType.OK or op.completion is None:
        return Op(op.f, op.invoke.value, _AnyOutput(), op.key, op.process, True)
    return Op(op.f, op.invoke.value, op.completion.value, op.key, op.process, False, op.completion.actual)


class _Snapshot:
    """A state of any type, made hashable and comparable by content."""

    __slots__ = ("_hash", "_key", "_state")

    def __init__(self, state: Any) -> None:
        self._state, self._key = state, _freeze(state)
        self._hash = hash(self._key)

    def copy(self) -> Any:
        return self._state if self._key is self._state else deepcopy(self._state)

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Snapshot) and self._key == other._key


def _freeze(state: Any) -> Any:
    """Returns a hashable equivalent of a model state.

    Dictionary order is significant, because models may depend on it.
    """
    if state is None or isinstance(state, int | float | str | bytes | frozenset):
        return state
    if isinstance(state, set):
        return set, frozenset(state)
    if isinstance(state, dict | list | tuple | deque):
        parts = tuple(map(_freeze, state.items() if isinstance(state, dict) else state))
        if isinstance(state, tuple) and all(part is item for part, item in zip(parts, state, strict=True)):
            return state
        return type(state), parts
    hash_method: object = type(state).__hash__
    if callable(state) or hash_method not in (None, object.__hash__) or not (fields := state.__getstate__()):
        return type(state), state
    return type(state), _freeze(fields)


class _Adapter(Model):
    """An adapter that lets the linearizability search use a step function. Calls refer to operations by event index."""

    name: Final = "custom"
    functions: Final = ()

    def __init__(self, model: StepModel, initial: Any) -> None:
        self._model = model
        self.steps = 0
        self._start = _Snapshot(initial)
        read_only = getattr(model, "read_only", ())
        self._read_only = frozenset([read_only] if isinstance(read_only, str) else read_only)
        self._ops: dict[Hashable, Op] = {}

    @property
    def start(self) -> State:
        return self._start

    def initial_calls(self, value: Any) -> Sequence[Call]:
        return ()

    def calls(self, operation: Operation) -> Call | None:
        op = self._ops[operation.invoked] = _to_op(operation)
        if op.f in self._read_only:
            return None if op.unknown else Call("observe", operation.invoked, None)
        return Call("update", operation.invoked, None)

    def observes(self, call: Call) -> bool:
        return call.f == "observe"

    def step(self, state: State, call: Call) -> Iterable[State]:
        self.steps += 1
        op, event = self._ops[call.input], cast(int, call.input)
        try:
            result: Any = self._model.step(cast(_Snapshot, state).copy(), op)
            well_formed = isinstance(result, tuple) and len(result) == 2 and isinstance(result[0], bool)
            after = (_Snapshot(result[1]),) if well_formed and result[0] else ()
        except (Exception, SystemExit) as error:
            hint = "; this operation has no response, so test op.unknown first" if op.unknown else ""
            raise NotOfModel(event, f"step() raised {describe_exception(error)}{hint}") from error
        if not well_formed:
            raise NotOfModel(event, f"step() must return (True or False, state), not {result!r:.60}, for {op.f!r}")
        if after and self.observes(call) and after[0] != state:
            raise NotOfModel(event, f"{op.f!r} is listed in read_only, but step() changed the state")
        return after


def _explain(
    model: _Adapter,
    operations: Mapping[int, Operation],
    actions: Sequence[Action],
    outcome: Violation,
    budget: Budget,
) -> Anomaly:
    """Returns a minimized counterexample or, if that is too costly, the rejected operation with its neighbors."""
    rejected = max(outcome.actions, key=lambda action: action.returned)
    before = [action for action in outcome.actions if action.returned < rejected.invoked]
    concurrent = [a for a in actions if a.certain and a.invoked < rejected.returned and a.returned > rejected.invoked]
    core, minimal, size = [*before[-MAX_DESCRIBED:], *concurrent], False, len(before) + len(concurrent)
    if len(outcome.actions) <= MAX_SHRUNK:
        limit = model.steps + SHRINK_STEPS
        shrink_budget = ShrinkBudget(Budget(seconds_left=lambda: budget.seconds_left() if model.steps < limit else 0.0))
        shrink_budget.start_shrinking()
        shrunk = shrink(model, actions, outcome, shrink_budget)
        if shrunk.minimal or len(shrunk.core) < len(core):
            core, minimal, size = [*shrunk.core], shrunk.minimal, len(shrunk.core)
    text = f"the model rejects {_describe(operations[rejected.invoked])} in every order"
    if others := [operations[a.invoked] for a in core if a.invoked != rejected.invoked][-MAX_DESCRIBED:]:
        omitted = size - 1 - len(others)
        text += f", given {f'{omitted:,} earlier operations; ' * (omitted > 0)}{'; '.join(map(_describe, others))}"
    if minimal and len(core) < len(before) + len(concurrent):
        text += " (whether or not the other operations took effect)"
    with suppress(OutOfTime):
        text += f"; a possible state at that point is {_state_before(model, actions, rejected, budget)!r:.200}"
    return Anomaly(
        kind="not-linearizable",
        text=text,
        operations=sorted(action.invoked for action in core),
        details={"minimal": minimal},
    )


def _state_before(model: _Adapter, actions: Sequence[Action], rejected: Action, budget: Budget) -> Any:
    """Replays one linearization of the longest linearizable prefix."""
    prefix = [
        action if action.returned < rejected.returned else Action(action.call, False, action.invoked, PENDING)
        for action in actions
        if action.returned < rejected.returned
        or (action.invoked < rejected.returned and not model.observes(action.call))
    ]
    outcome, state = search(model, prefix, budget), model.start
    assert isinstance(outcome, Linearizable)
    for action in outcome.witness:
        [state] = model.step(state, action.call)
    return cast(_Snapshot, state).copy()


def _describe(op: Operation) -> str:
    argument, response = op.invoke.value, _to_op(op).output
    result = "" if argument is not None and canonical(op.value) == canonical(argument) else f" → {value(response)}"
    return f"process {op.process}'s {op.f}({'' if argument is None else value(argument)}){result} {interval(op)}"
