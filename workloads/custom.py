"""The workload and the checkers that a client class declares with `operation`, `model` and `check`.

All of a class's operations form one keyed workload. Read-only operations carry a read mode in the history, which is how
checkers and final reads recognise them without the client's file. One without arguments shows the whole state of a key.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from inspect import Parameter, signature
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, TypeVar, overload

import msgspec

from raftstorm.checkers import library
from raftstorm.checkers.catalog.custom_check import FunctionChecker
from raftstorm.checkers.catalog.model_catalog import Model, UnknownModel
from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.operations.key_access import FULL_READS
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.checking.history_source import load_model
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import NULL, READ_MODES, Invocation
from raftstorm.harness.plugins.declarations import DECLARATION, DeclaredOperation, declared_operations, members
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.guarantees import is_strong
from raftstorm.workloads.objects import KeyedWorkload, halves

F = TypeVar("F", bound=Callable[..., Any])

NAME: Final = "custom"
RESERVED: Final = ("cas", "txn", "contains", "watch", "connect", "close", "status")
"""Names whose arguments or results have a fixed form."""


@overload
def operation(method: F, /) -> F: ...
@overload
def operation(*, weight: float = 1, read_only: bool = False, **arguments: Any) -> Callable[[F], F]: ...
def operation(method: Any = None, /, *, weight: float = 1, read_only: bool = False, **arguments: Any) -> Any:
    """Makes a method `(self, key, ...)` of a client an operation. Its result must be a JSON value.

    Each keyword chooses the argument of that name: from a sequence, or with a function of a seeded `random.Random`.
    Other arguments without a default are integers that are unique for the key. Half of the clients only read, and
    `weight` is the frequency relative to the other reads, or to the other updates."""
    if method is None:
        return partial(operation, weight=weight, read_only=read_only, **arguments)
    name = method.__name__
    _, *parameters = signature(method).parameters.values()
    named = [each for each in parameters[1:] if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)]
    takes_mode = read_only and "mode" not in arguments and any(each.name == "mode" for each in named)
    needed = [each.name for each in named if each.default is Parameter.empty or each.name in arguments]
    draws = {each: _draw(name, each, arguments) for each in needed if not (takes_mode and each == "mode")}
    unknown = arguments.keys() - draws.keys()
    for is_wrong, reason in (
        (not parameters or parameters[0].name != "key", "must take (self, key, ...)"),
        (unknown, f"has no argument named {min(unknown, default='')}"),
        (not isinstance(weight, int | float) or not weight > 0, f"needs a weight above 0, not {weight!r}"),
        (name in RESERVED, "has a name with a fixed meaning: rename it"),
        (name in FULL_READS and draws, "has the name of a read of the whole key, which takes no arguments: rename it"),
    ):
        if is_wrong:
            raise BadInput(f"The operation {name}() {reason}.")
    setattr(method, DECLARATION, DeclaredOperation(draws, weight, read_only or name in ("read", "get"), takes_mode))
    method.contribute = _contribute_workload
    return method


def _draw(method: str, name: str, arguments: Mapping[str, Any]) -> Callable[[int, Any], Any]:
    if name not in arguments:
        return lambda unique, rng: unique
    source, what = arguments[name], f"the argument {name} of {method}()"
    if callable(source):
        return lambda unique, rng: _require_json(source(rng), what)
    if not isinstance(source, Sequence) or isinstance(source, str | bytes) or not source:
        raise BadInput(f"Give {what} a list or range to choose from, or a function of `rng`, not {source!r:.60}.")
    return lambda unique, rng: _require_json(source[rng.below(len(source))], what)


def _require_json(value: Any, what: str) -> Any:
    if isinstance(value, list | tuple | dict):
        for item in [*value, *value.values()] if isinstance(value, dict) else value:
            _require_json(item, what)
    elif value is not None and not isinstance(value, int | float | str):
        raise TypeError(f"{what} must consist of None, numbers, strings, lists and dicts, not {value!r:.60}")
    return value


def check(function: F) -> F:
    """Makes a function in a client class a checker. It takes the run's operations, and returns or yields anomalies.

    An anomaly is a sentence, or a tuple of a sentence and operations. `self`, if it is taken, is not connected."""

    def contribute(client: type[Any]) -> Iterator[tuple[str, Checker]]:
        checker = FunctionChecker.of(function)
        takes_self = len(signature(function).parameters) > 1
        yield "checker", replace(checker, function=partial(function, client())) if takes_self else checker

    vars(function).update(contribute=contribute, is_check=True)
    return function


def _contribute_workload(client: type[Any]) -> Iterator[tuple[str, KeyedWorkload]]:
    yield "workload", declared_workload(client)


def declared_workload(client: type[Any]) -> CustomWorkload:
    """Returns the workload of a class's operations. It calls them through the `call` method of a session."""
    has_checks = any(hasattr(member, "is_check") for member in members(client).values())
    strongest_mode = min(client.read_modes, key=READ_MODES.index)
    declared = _Declared(declared_operations(client), _load_model(client), has_checks, strongest_mode)
    return CustomWorkload(
        name=NAME,
        prefix=NAME,
        needs=(),
        call=declared.call,
        operations=declared.generate,
        checkers=declared.checkers,
        minimum=dict.fromkeys(declared.operations, 1),
        final_operations=declared.final_reads,
        samples=declared.samples,
    )


@dataclass(frozen=True, kw_only=True)
class CustomWorkload(KeyedWorkload):
    samples: Callable[[], Sequence[Invocation]]
    """Returns a short sequence with every operation, for `doctor`."""


def _load_model(client: type[Any]) -> Model | None:
    model = getattr(client, "model", None)
    if isinstance(model, str) and model.endswith(".py"):
        model = Path(getattr(sys.modules.get(client.__module__), "__file__", "")).parent / model
    elif isinstance(model, type) and callable(step := getattr(model, "step", None)):
        model = model() if len(signature(step).parameters) > 2 else model
    if hasattr(model, "initial") and hasattr(model, "step") and not hasattr(model, "read_only"):
        reads = {name for name, each in declared_operations(client).items() if each.read_only}
        parts = {name: getattr(model, name) for name in ("initial", "step", "partition") if hasattr(model, name)}
        model = SimpleNamespace(**parts, read_only=reads, __name__=f"{client.__name__}.model")
    try:
        return None if model is None else load_model(model)
    except UnknownModel as error:
        raise BadInput(f"{client.__name__}.model is not valid. {error}") from error


@dataclass(frozen=True)
class _Declared:
    operations: Mapping[str, DeclaredOperation]
    model: Model | None
    has_checks: bool
    strongest_mode: str

    def generate(self, options: WorkloadOptions, processes: int) -> gen.Source:
        """Lets half of the processes update and the others read.

        An isolated leader blocks one kind of request. If every process sent both, it would soon get neither."""
        updates, reads = self._names(read_only=False), self._names(read_only=True)
        if processes == 1 or not updates or not reads:
            return self._choose(list(self.operations), options)
        return halves(self._choose(updates, options), self._choose(reads, options), options, processes)

    def _names(self, *, read_only: bool) -> list[str]:
        return [name for name, each in self.operations.items() if each.read_only == read_only]

    def _choose(self, names: Sequence[str], options: WorkloadOptions) -> gen.Generator:
        weights = [self.operations[name].weight for name in names]

        def choose(number: int, context: gen.Context) -> Invocation:
            return self._invocation(context.rng.choices(names, weights)[0], number, context.rng, options.read_mode)

        return gen.numbered(choose)

    def _invocation(self, name: str, number: int, rng: gen.Rng, mode: str | None = None) -> Invocation:
        declared = self.operations[name]
        widest = max(len(each.arguments) for each in self.operations.values())
        read = (mode if declared.takes_mode and mode else self.strongest_mode) if declared.read_only else None
        return Invocation(f=name, value=declared.choose_input(number * widest + 1, rng), read=read)

    def final_reads(self, options: WorkloadOptions, keys: Sequence[str]) -> gen.Source:
        names = [name for name, each in self.operations.items() if each.reads_everything]
        reads = [Invocation(f=name, key=key, read=self.strongest_mode) for key in keys for name in names]
        return [*reads, gen.each_process(reads[-options.keys * len(names) :])]

    def samples(self) -> Sequence[Invocation]:
        updates, reads = self._names(read_only=False), self._names(read_only=True)
        chosen = (self._invocation(name, n, gen.Rng(0, n)) for n, name in enumerate([*reads, *updates * 2, *reads]))
        return [msgspec.structs.replace(invocation, key=f"{NAME}0") for invocation in chosen]

    async def call(self, session: Any, invocation: Invocation, min_index: int) -> Response:
        name = invocation.f
        if name not in self.operations:  # a schedule may name any
            raise BadInput(f"The client has no operation {name!r}.")
        keywords = self.operations[name].keywords(invocation.value, invocation.read or self.strongest_mode)
        result = await session.call(name, invocation.key, **keywords)
        response = result if isinstance(result, Response) else Response(value=result)
        _require_json(response.value, f"the result of {name}()")
        return msgspec.structs.replace(response, value=NULL) if response.value is None else response

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        warnings = []
        if not any(each.reads_everything for each in self.operations.values()):
            warnings.append(
                "The custom operations had no final reads, so the loss of the last writes would go unnoticed. Add "
                "an @operation(read_only=True) that takes only the key."
            )
        coverage = _Coverage(self.model is not None or self.has_checks or bool(options.extra_checkers), warnings)
        return [*([] if self.model is None else [_ModelChecker(self.model, options.check_reads_as)]), coverage]


@dataclass(frozen=True)
class _Coverage:
    is_checked: bool
    warnings: Sequence[str]
    name: str = "coverage"

    def check(self, recording: Recording, budget: Budget) -> Result:
        reason = None if self.is_checked else "nothing checks these operations: give the client a `model` or a @check"
        verdict = Verdict.UNKNOWN if reason else Verdict.VALID
        return Result(checker=self.name, verdict=verdict, reason=reason, details={"warnings": list(self.warnings)})


@dataclass(frozen=True)
class _ModelChecker:
    """Checks as `raftstorm check --model` does, without the reads that do not claim to be linearizable."""

    model: Model
    check_reads_as: str | None
    name: str = "linearizable"

    def check(self, recording: Recording, budget: Budget) -> Result:
        events = recording.history.events
        strong = [
            event if event.read is None else msgspec.structs.replace(event, read=None)
            for event in events
            if event.read is None or is_strong(self.check_reads_as or event.read)
        ]
        try:
            result = library.check(replace(recording.history, events=strong), self.model, budget=budget)
        except HistoryError as error:
            return Result(checker=self.name, verdict=Verdict.UNKNOWN, reason=f"the model failed at history {error}")
        if len(strong) < len(events):
            result.details["warnings"] = ["The model did not check weak reads: add --check-reads-as linearizable."]
        return result
