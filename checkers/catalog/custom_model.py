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
from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, Protocol, cast

import msgspec

from raftstorm.checkers.checker import Budget, ModelMismatch, OutOfTime, Recording
from raftstorm.checkers.counterexample import NOT_LINEARIZABLE, Linearizable, Violation
from raftstorm.checkers.events import EventType
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.formatting.operation_text import interval, value
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.models.model import Action, Call, Model, State, read_actions
from raftstorm.checkers.models.snapshot import Snapshot
from raftstorm.checkers.models.unknown_output import UnknownOutput, for_every_output
from raftstorm.checkers.objects.algorithm_selection import SEARCH
from raftstorm.checkers.objects.search import search
from raftstorm.checkers.objects.shrink import shrink
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import KeyResult, merge_key_results
from raftstorm.checkers.shrinking import CheckCounter
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

_HERE: Final = __file__.removesuffix("catalog/custom_model.py")
MAX_SHRUNK: Final = 100
"""The longest failing prefix that is minimized. A step function offers no way to skip the beginning of a history."""
SHRINK_STEPS: Final = 100_000
MAX_DESCRIBED: Final = 6
"""The number of operations that the text of a counterexample lists."""


class Op(NamedTuple):
    """An operation as a step function sees it. Failed operations are never passed to it."""

    f: str
    input: Any
    output: Any
    """The value of the completion. If `unknown` is set, a placeholder: each comparison is tried both ways."""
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
    """Formats an exception from a user's model, with the innermost file and line outside this package."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(_HERE)]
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
        """Checks the recording against the model. Raises ModelMismatch if the model raises an exception."""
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
                raise ModelMismatch(op.invoked, f"partition() raised {describe_exception(error)}") from error
        return partitions

    def _check_partition(self, operations: Sequence[Operation], budget: Budget) -> KeyResult:
        try:
            initial = self.model.initial if self.initial is msgspec.UNSET else self.initial
            model = _Adapter(self.model, initial() if callable(initial) else initial)
        except Exception as error:
            raise ModelMismatch(
                operations[0].invoked, f"the initial state raised {describe_exception(error)}"
            ) from error
        actions = read_actions(model, operations)
        outcome = search(model, actions, budget)
        why = "the model is a step function"
        if isinstance(outcome, Linearizable):
            return KeyResult(Verdict.VALID, SEARCH, why, len(actions), [each.invoked for each in outcome.witness])
        describe = partial(_explain, model, {op.invoked: op for op in operations}, actions, outcome, budget)
        anomaly = explained(describe, NOT_LINEARIZABLE, outcome.actions)
        return KeyResult(Verdict.INVALID, SEARCH, why, len(actions), anomalies=[anomaly])


class _UnknownOp(Op):
    """An indeterminate operation, which notes whether the model looks at its output."""

    __slots__ = ()

    @property
    def output(self) -> Any:
        output = self[2]
        if isinstance(output, UnknownOutput):
            output.used = True
        return output


def _to_op(op: Operation) -> Op:
    if op.outcome is not EventType.OK or op.completion is None:
        return Op(op.f, op.invoke.value, UnknownOutput(), op.key, op.process, True)
    return Op(op.f, op.invoke.value, op.completion.value, op.key, op.process, False, op.completion.actual)


class _Adapter(Model):
    """An adapter that lets the linearizability search use a step function. Calls refer to operations by event index."""

    name: Final = "custom"
    functions: Final = ()

    def __init__(self, model: StepModel, initial: Any) -> None:
        self._model = model
        self.steps = 0
        self._start = Snapshot(initial)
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
            if op.unknown:
                results = for_every_output(lambda output: self._step(state, _UnknownOp(*op._replace(output=output))))
            else:
                results = [self._step(state, op)]
            malformed = [each for each in results if not _is_step_result(each)]
            after = {Snapshot(each[1]): None for each in results if not malformed and each[0]}
        except (Exception, SystemExit) as error:
            hint = "; this operation has no response, so test op.unknown first" if op.unknown else ""
            raise ModelMismatch(event, f"step() raised {describe_exception(error)}{hint}") from error
        if malformed:
            why = f"step() must return (True or False, state), not {malformed[0]!r:.60}, for {op.f!r}"
            raise ModelMismatch(event, why)
        if self.observes(call) and any(each != state for each in after):
            raise ModelMismatch(event, f"{op.f!r} is listed in read_only, but step() changed the state")
        return after

    def _step(self, state: State, op: Op) -> Any:
        return self._model.step(cast(Snapshot, state).copy(), op)


def _is_step_result(result: Any) -> bool:
    return isinstance(result, tuple) and len(result) == 2 and isinstance(result[0], bool)


def _explain(
    model: _Adapter,
    operations: Mapping[int, Operation],
    actions: Sequence[Action],
    outcome: Violation[Action],
    budget: Budget,
) -> Anomaly:
    """Returns a minimized counterexample or, if that is too costly, the rejected operation with its neighbors."""
    rejected = max(outcome.actions, key=lambda action: action.returned)
    before = [action for action in outcome.actions if action.returned < rejected.invoked]
    concurrent = [a for a in actions if a.certain and a.invoked < rejected.returned and a.returned > rejected.invoked]
    core, minimal, size = [*before[-MAX_DESCRIBED:], *concurrent], False, len(before) + len(concurrent)
    if len(outcome.actions) <= MAX_SHRUNK:
        limit = model.steps + SHRINK_STEPS
        limited = Budget(seconds_left=lambda: budget.seconds_left() if model.steps < limit else 0.0)
        shrunk = shrink(model, actions, outcome, CheckCounter(budget), limited)
        if shrunk.minimal or len(shrunk.core) < len(core):
            core, minimal, size = [*shrunk.core], shrunk.minimal, len(shrunk.core)
    text = f"the model rejects {_describe(operations[rejected.invoked])} in every order"
    if others := [operations[a.invoked] for a in core if a.invoked != rejected.invoked][-MAX_DESCRIBED:]:
        omitted = size - 1 - len(others)
        earlier = f"{omitted:,} earlier operations; " if omitted > 0 else ""
        text += f", given {earlier}{'; '.join(map(_describe, others))}"
    if minimal and len(core) < len(before) + len(concurrent):
        text += " (whether or not the other operations took effect)"
    with suppress(OutOfTime):
        text += f"; a possible state at that point is {_state_before(model, actions, rejected, budget)!r:.200}"
    return Anomaly(
        kind=NOT_LINEARIZABLE,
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
    outcome, states = search(model, prefix, budget), [model.start]
    assert isinstance(outcome, Linearizable)
    for action in outcome.witness:
        budget.spend()
        states = list(dict.fromkeys(after for state in states for after in model.step(state, action.call)))
    return cast(Snapshot, states[0]).copy()


def _describe(op: Operation) -> str:
    argument, response = op.invoke.value, _to_op(op).output
    has_result = op.outcome is EventType.OK and response is not None and canonical(response) != canonical(argument)
    result = f" → {value(response)}" if has_result or argument is None else ""
    return f"process {op.process}'s {op.f}({'' if argument is None else value(argument)}){result} {interval(op)}"
