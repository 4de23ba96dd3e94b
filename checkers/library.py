"""The Python API for checking a history against a model.

    from raftstorm.checkers.library import check, check_bytes

    result = check(history, "cas-register")
    result = check_bytes(data, MyModel(), format="csv")
    print(result.verdict, result.algorithm, [anomaly.text for anomaly in result.anomalies])

A model is a name from `MODELS`, or an object with an initial state and a step function (catalog/custom_model.py).

Invalid arguments raise a subclass of ValueError with a one-sentence message:

    UnknownModel, UnknownFormat   no model or format has that name
    UnknownLevel                  no isolation level has that name, or the model has no levels
    BadInitial                    the model cannot start with that value
    BadOption                     the option does not apply to this model or format
    HistoryError                  the data is not a history or does not fit the model; names the line

If a checker runs out of time or memory, or crashes, or if no operation succeeded, the verdict is unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import reduce
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import msgspec

from raftstorm.checkers.catalog.model_catalog import (
    MODELS,
    Model,
    UnknownModel,
    infer_model,
    model_named,
    resolve_model,
)
from raftstorm.checkers.catalog.nil_reads import check_both_meanings
from raftstorm.checkers.catalog.response_validation import (
    has_false_response,
    normalize_responses,
    unused_input_remarks,
    validate_transactions,
)
from raftstorm.checkers.checker import Budget, Checker, ModelMismatch, Recording
from raftstorm.checkers.coverage.stats import require_success
from raftstorm.checkers.errors import BadOption, suggest
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formats import AUTO, UnknownFormat, read
from raftstorm.checkers.formats.field_map import MapOption
from raftstorm.checkers.formats.layouts import Converter
from raftstorm.checkers.history import READS, History, HistoryError
from raftstorm.checkers.isolation_levels import ALIASES, WEAKER_LEVELS, canonical_model
from raftstorm.checkers.operations.operation import REMOVALS
from raftstorm.checkers.operations.timestamp_order import Check
from raftstorm.checkers.readings import WAY_OUT, check_every_reading, describe_checked
from raftstorm.checkers.runner import run_checker
from raftstorm.checkers.verdict import Result, Verdict, merge

if TYPE_CHECKING:
    from raftstorm.checkers.catalog.custom_model import StepModel

AnyModel: TypeAlias = "str | Model | StepModel"
DEFAULT: Final = msgspec.UNSET
"""Selects the model's default initial value. None cannot, because null is a valid one."""
STRONG_READS: Final = frozenset(("linearizable", "lease"))
"""The read modes that guarantee linearizability."""


class BadInitial(BadOption):
    """The given initial value is not valid for the model."""


class UnknownLevel(BadOption):
    """The isolation level does not exist, or the model has no levels."""


class CheckResult(Result, kw_only=True):
    """It is true only if the history is valid, so that `assert check(...)` cannot pass by mistake."""

    def __bool__(self) -> bool:
        return self.verdict is Verdict.VALID


def checker_for(model: AnyModel, *, initial: Any = DEFAULT, expect: str | None = None) -> Checker:
    """Creates a model's checker. Raises UnknownModel, UnknownLevel and BadInitial."""
    model = resolve_model(model)
    if initial is DEFAULT:
        initial = model.initial
    else:
        try:
            model.accept(initial)
        except ValueError as error:
            text = msgspec.json.encode(initial).decode()
            raise BadInitial(f"The {model.name} model cannot start with {text}: --initial must be {error}.") from error
    return model.checker(initial) if expect is None else _checker_for_level(model, expect, initial)


def _checker_for_level(model: Model, level: str, initial: Any) -> Checker:
    if model.checker_for_level is None:
        names = " and ".join(name for name, each in MODELS.items() if each.checker_for_level is not None)
        raise UnknownLevel(f"--guarantee applies only to {names}: the {model.name} model has no isolation level.")
    try:
        if initial == model.initial:
            return model.checker_for_level(canonical_model(level))
        return model.checker_for_level(canonical_model(level), initial)
    except ValueError as error:
        hint = suggest(level, (*WEAKER_LEVELS, *ALIASES))
        raise UnknownLevel(f"There is no isolation level named {level!r}: {hint}") from error


def check(
    history: History,
    model: AnyModel,
    *,
    initial: Any = DEFAULT,
    expect: str | None = None,
    budget: Budget | None = None,
    clock: Callable[[], float] = lambda: 0.0,
) -> CheckResult:
    """Checks a history against a model.

    `expect` is the isolation level for transactions; the default is strict serializability. Without a `budget` there is
    no time limit. `clock` returns seconds and is used only for `Result.seconds`. Notes on how the file was interpreted
    are in `details["remark"]`, and its mapping in `details["map"]`. For a pass, `details["checked"]` says how many
    operations of each kind were checked and left out.

    Raises UnknownModel, UnknownLevel, BadInitial and HistoryError."""
    results = check_all(history, resolve_model(model), initial, expect, lambda: budget or Budget(), clock)
    result = reduce(_combine, results)
    if result.verdict is Verdict.VALID:
        result.details["checked"] = describe_checked(history)
    if history.mapping:
        result.details["map"] = history.mapping
    if history.remark:
        result.details["remark"] = f"{history.remark} {result.details.get('remark', '')}".strip()
    return CheckResult(**msgspec.structs.asdict(result))


def check_all(
    history: History,
    model: Model,
    initial: Any,
    expect: str | None,
    budget: Callable[[], Budget],
    clock: Callable[[], float],
) -> list[Result]:
    """Like `check`, but returns a second result if there are reads in weak modes, such as stale reads.

    A file may be ambiguous, so three layers call one another:

        check_every_reading    tries each meaning of the file's fields and timestamps
        check_reading          tries each meaning of an empty result, such as a read of nil
        check_unambiguous      runs the checkers"""
    checker = checker_for(model, initial=initial, expect=expect)
    _reject_unsupported(history, model)
    initial_value = model.initial if initial is DEFAULT else initial
    is_register = model.ignore_nil_reads  # only the register models set this
    zero = None  # 0 or "", if a register's reads return that for a missing key
    if is_register and history.readings and initial is DEFAULT:
        zero = history.readings.zero
    uses_booleans = False  # whether updates respond with true or false
    if model.boolean_checker is not None and has_false_response(history, model.booleans):
        uses_booleans = True
        checker = model.boolean_checker(initial_value)
    shared_budget = budget()  # for all readings together; each check of weak reads gets a new one

    def check_reading(reading: History) -> list[Result]:
        if any(f in REMOVALS for f in model.functions):
            return _check_container(model, initial_value, check_unambiguous, with_standard_responses(reading, model))
        if _has_reads(model):
            return check_both_meanings(reading, initial=initial_value if is_register else None, check=check_unambiguous)
        return check_unambiguous(reading)

    def check_unambiguous(candidate: History) -> list[Result]:
        strong = _normalize(_zero_as_nil(candidate, zero), model, uses_booleans)
        weak = None
        if not STRONG_READS.issuperset(strong.read_modes):
            from raftstorm.checkers.catalog.read_modes import split_by_read_mode, weak_read_checker  # slow to import

            split = split_by_read_mode(strong, model.name)
            strong, weak = split.strong, split.weaker
        try:
            result = run_checker(checker, Recording(strong), shared_budget, clock, reraise=(ModelMismatch,))
        except ModelMismatch as error:
            advice = f"; {WAY_OUT}" if history.readings else ""
            reason = f"{error.reason} (checked as {model.name}){advice}"
            raise HistoryError(candidate.line_of(error.event), reason) from error
        results = [require_success(result, candidate)]
        if weak is not None:
            results.append(run_checker(weak_read_checker(initial_value), Recording(weak), budget(), clock))
        return results

    results = check_every_reading(history, check_reading)
    remarks = unused_input_remarks(history) if _is_builtin(model) else []
    if zero is not None:
        remarks.append(f"Nothing wrote {zero!r}, so a read of it counts as a read of a missing key.")
    if history.open_line and any(result.verdict is Verdict.INVALID for result in results):
        remarks.append(f"Line {history.open_line} has no line break: if the file was cut there, remove that line.")
    if remarks:
        results[0].details["remark"] = " ".join([results[0].details.get("remark", ""), *remarks]).strip()
    return results


def _is_builtin(model: Model) -> bool:
    """A custom model lists no operations, because it interprets them itself."""
    return bool(model.functions)


def _reject_unsupported(history: History, model: Model) -> None:
    unknown = history.functions.difference(model.functions, model.rewrites)
    if unknown and _is_builtin(model):
        to_report = unknown.intersection(model.unsupported) or unknown  # prefer those that have specific advice
        first = next(operation for operation in history.operations if operation.f in to_report)
        why = f"the {model.name} model has no operation {first.f!r}, only {', '.join(model.functions)}"
        advice = model.unsupported.get(first.f, "if it is one of those, rename it with --map f.OPERATION=NAME")
        raise HistoryError(history.line_of(first.invoked), f"{why}: {advice}")
    if model.ordered_results and history.unordered_line:
        why = f"the result is a set, which has no order, but the {model.name} model needs a list"
        raise HistoryError(history.unordered_line, why)
    if _is_builtin(model):
        validate_transactions(history)


def _zero_as_nil(history: History, zero: Any) -> History:
    """Replaces the zero value that a typed language returns for a missing key, in reads and in conditions."""
    if zero is None:
        return history
    changed = []
    for event in history.events:
        if event.f in READS and event.value == zero:
            changed.append(msgspec.structs.replace(event, value=None))
        elif event.f == "cas":
            expects_zero = isinstance(event.value, list) and event.value[:1] == [zero]
            value = [None, *event.value[1:]] if expects_zero else event.value
            actual = None if event.actual == zero else event.actual
            changed.append(msgspec.structs.replace(event, value=value, actual=actual))
    return history.with_events(changed)


def with_standard_responses(history: History, model: Model) -> History:
    """Returns the history with responses as the model's checker sees them, so that explanations can rely on one form.

    For example, a write that returned "OK" has its argument as its value. If the history does not fit the model, it is
    returned as it is: another reading of its file has then given the verdict."""
    if model.raw_responses:
        return history
    keep_booleans = has_false_response(history, model.booleans)
    with suppress(HistoryError):
        return normalize_responses(history, empty=None, booleans=model.booleans, keep_booleans=keep_booleans)
    return history


def _normalize(history: History, model: Model, keep_booleans: bool) -> History:
    """Gives responses their standard form, and rewrites the operations that the model defines through others."""
    if not model.raw_responses:
        history = normalize_responses(history, empty=model.empty, booleans=model.booleans, keep_booleans=keep_booleans)
    if history.functions.isdisjoint(model.rewrites):
        return history
    events = [event for event in history.events if event.f in model.rewrites]
    for event in events:
        if "value" in model.rewrites[event.f] and event.type is EventType.INVOKE and event.value not in (None, ""):
            raise HistoryError(history.line_of(event.index), f"{event.f} takes no argument; a key belongs in 'key'")
    return history.with_events(msgspec.structs.replace(event, **model.rewrites[event.f]) for event in events)


def _check_container(model: Model, initial: Any, check: Check, history: History) -> list[Result]:
    """Checks a queue or a stack. The verdict is unknown if many elements may have been lost to timed-out removals."""
    from raftstorm.checkers.catalog.empty_results import check_empty_results
    from raftstorm.checkers.invariants.total_queue import doubt_excuses  # slow to import

    def check_and_limit_losses(candidate: History) -> list[Result]:
        first, *others = check(candidate)
        return [doubt_excuses(first, candidate), *others]

    if "abandon-delivery" in model.functions:
        return check_empty_results(history, initial, check, redelivers=True)
    return check_empty_results(history, initial, check_and_limit_losses, redelivers=False)


def _has_reads(model: Model) -> bool:
    return model.ignore_nil_reads or any(f in READS for f in model.functions)  # multi-register reads within a txn


def _combine(first: Result, second: Result) -> Result:
    verdict = merge((first.verdict, second.verdict))
    return msgspec.structs.replace(
        first,
        verdict=verdict,
        anomalies=[*first.anomalies, *second.anomalies],
        reason="; ".join(filter(None, (first.reason, second.reason))) if verdict is Verdict.UNKNOWN else None,
        operations=first.operations + second.operations,
        details={**first.details, **second.details},
        seconds=first.seconds + second.seconds,
    )


def validate_nil_reads(model: Model, ignore_nil: bool | None) -> None:
    """Raises BadOption if the model cannot ignore reads of nil."""
    if ignore_nil and _is_builtin(model) and not _has_reads(model):
        raise BadOption(f"--nil-reads nothing does not apply to the {model.name} model, where nil is always a value.")


def load(
    data: bytes | Mapping[str, bytes],
    model: AnyModel | None,
    *,
    format: str | Converter = AUTO,
    ignore_nil_reads: bool | None = None,
    keyed: bool | None = None,
    order: str | None = None,
    map: MapOption | None = None,
) -> tuple[History, str]:
    """Parses a history for checking against a model, and returns it with the name of its format.

    The options are those of `formats.read`. Raises UnknownModel, UnknownFormat, BadOption and HistoryError."""
    resolved = None if model is None else resolve_model(model)
    if resolved is not None:
        validate_nil_reads(resolved, ignore_nil_reads)
    is_custom = resolved is not None and not _is_builtin(resolved)
    return read(
        data,
        format,
        order=order,
        map=map,
        ignore_nil_reads=ignore_nil_reads,
        keyed=keyed,
        elle_conventions=not is_custom and resolved is not MODELS["multi-register"],
        strings=None if resolved is None else resolved is MODELS["kv"],
        verbatim=is_custom,
    )


def check_bytes(
    data: bytes | Mapping[str, bytes],
    model: AnyModel | None = None,
    *,
    format: str | Converter = AUTO,
    ignore_nil_reads: bool | None = None,
    keyed: bool | None = None,
    order: str | None = None,
    map: MapOption | None = None,
    initial: Any = DEFAULT,
    expect: str | None = None,
    budget: Budget | None = None,
    clock: Callable[[], float] = lambda: 0.0,
) -> CheckResult:
    """Combines `load` and `check`, and infers the model if it is None. Anomalies refer to events by index, from 0."""
    history, _ = load(data, model, format=format, ignore_nil_reads=ignore_nil_reads, keyed=keyed, order=order, map=map)
    if model is None:
        model = model_named(infer_model(history))
        validate_nil_reads(model, ignore_nil_reads)
        history = history.with_remark(f"Inferred the model {model.name} from the operations.")
    return check(history, model, initial=initial, expect=expect, budget=budget, clock=clock)


__all__ = [
    "DEFAULT",
    "MODELS",
    "BadInitial",
    "BadOption",
    "CheckResult",
    "HistoryError",
    "Model",
    "UnknownFormat",
    "UnknownLevel",
    "UnknownModel",
    "check",
    "check_bytes",
    "checker_for",
    "load",
    "model_named",
]
