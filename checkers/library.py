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
from functools import partial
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
) -> Result:
    """Checks a history against a model.

    `expect` is the isolation level for transactions; the default is strict serializability. Without a `budget` there is
    no time limit. `clock` returns seconds and is used only for `Result.seconds`. Notes on how the file was interpreted
    are in `details["remark"]`, and its mapping in `details["map"]`. For a pass, `details["checked"]` says how many
    operations of each kind were checked and left out.

    Raises UnknownModel, UnknownLevel, BadInitial and HistoryError."""
    result, *others = check_all(history, resolve_model(model), initial, expect, lambda: budget or Budget(), clock)
    for other in others:
        result = _combine(result, other)
    if result.verdict is Verdict.VALID:
        result.details["checked"] = describe_checked(history)
    if history.mapping:
        result.details["map"] = history.mapping
    if history.remark:
        result.details["remark"] = f"{history.remark} {result.details.get('remark', '')}".strip()
    return result


def check_all(
    history: History,
    model: Model,
    initial: Any,
    expect: str | None,
    budget: Callable[[], Budget],
    clock: Callable[[], float],
) -> list[Result]:
    """Like `check`, but returns a separate result for reads in weaker modes (see catalog/read_modes.py)."""
    checker = checker_for(model, initial=initial, expect=expect)
    zero = None  # 0 or "", if a register's reads return that for a missing key
    if history.readings and model.ignore_nil_reads and initial is DEFAULT:
        zero = history.readings.zero
    initial = model.initial if initial is DEFAULT else initial
    _reject_unsupported(history, model)
    if model.functions:  # a custom model interprets the input itself
        validate_transactions(history)
    uses_booleans = model.boolean_checker is not None and has_false_response(history, model.booleans)
    if model.boolean_checker is not None and uses_booleans:
        checker = model.boolean_checker(initial)
    model_budget = budget()  # shared by all interpretations of an ambiguous file

    def check_once(candidate: History) -> list[Result]:
        """Checks one interpretation of the file. Reads in weak modes are split off, and get their own result."""
        strong = _normalize(_zero_as_nil(candidate, zero), model, uses_booleans)
        weak = None
        if not STRONG_READS.issuperset(strong.read_modes):
            from raftstorm.checkers.catalog.read_modes import split_by_read_mode, weak_read_checker  # slow to import

            split = split_by_read_mode(strong, model.name)
            strong, weak = split.strong, split.weaker
        try:
            result = run_checker(checker, Recording(strong), model_budget, clock, reraise=(ModelMismatch,))
        except ModelMismatch as error:
            reason = f"{error.reason} (checked as {model.name})" + (f"; {WAY_OUT}" if history.readings else "")
            raise HistoryError(candidate.line_of(error.event), reason) from error
        results = [require_success(result, candidate)]
        if weak is not None:
            results.append(run_checker(weak_read_checker(initial), Recording(weak), budget(), clock))
        return results

    results = check_every_reading(history, _handling_empty_results(model, initial, check_once))
    remarks = unused_input_remarks(history) if model.functions else []
    if zero is not None:
        remarks.append(f"Nothing wrote {zero!r}, so a read of it counts as a read of a missing key.")
    if remarks:
        results[0].details["remark"] = " ".join([results[0].details.get("remark", ""), *remarks]).strip()
    return results


def _handling_empty_results(model: Model, initial: Any, check: Check) -> Check:
    """Wraps a check so that it tries each meaning that an empty result, such as a read of nil, may have."""
    if any(f in REMOVALS for f in model.functions):
        return partial(_check_container, model, initial, check)
    if _has_reads(model):
        return partial(check_both_meanings, initial=initial if model.ignore_nil_reads else None, check=check)
    return check


def _check_container(model: Model, initial: Any, check: Check, history: History) -> list[Result]:
    """Checks a queue or a stack. The verdict is unknown if many elements may have been lost to timed-out removals."""
    from raftstorm.checkers.catalog.empty_results import check_empty_results
    from raftstorm.checkers.invariants.total_queue import doubt_excuses  # slow to import

    def check_with_excuses(candidate: History) -> list[Result]:
        first, *others = check(candidate)
        return [doubt_excuses(first, candidate), *others]

    redelivers = "abandon-delivery" in model.functions
    return check_empty_results(history, initial, check if redelivers else check_with_excuses, redelivers=redelivers)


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


def _has_reads(model: Model) -> bool:
    return model.ignore_nil_reads or any(f in READS for f in model.functions)


def _normalize(history: History, model: Model, keep_booleans: bool) -> History:
    if not model.raw_responses:
        history = normalize_responses(history, empty=model.empty, booleans=model.booleans, keep_booleans=keep_booleans)
    if history.functions.isdisjoint(model.rewrites):
        return history
    events = [event for event in history.events if event.f in model.rewrites]
    for event in events:
        if "value" in model.rewrites[event.f] and event.type is EventType.INVOKE and event.value not in (None, ""):
            raise HistoryError(history.line_of(event.index), f"{event.f} takes no argument; a key belongs in 'key'")
    return history.with_events(msgspec.structs.replace(event, **model.rewrites[event.f]) for event in events)


def _reject_unsupported(history: History, model: Model) -> None:
    if model.functions and (unknown := history.functions.difference(model.functions, model.rewrites)):
        to_report = unknown.intersection(model.unsupported) or unknown  # prefer those that have specific advice
        first = next(operation for operation in history.operations if operation.f in to_report)
        why = f"the {model.name} model has no operation {first.f!r}, only {', '.join(model.functions)}"
        advice = model.unsupported.get(first.f, "if it is one of those, rename it with --map f.OPERATION=NAME")
        raise HistoryError(history.line_of(first.invoked), f"{why}: {advice}")
    if model.ordered_results and history.unordered_line:
        why = f"the result is a set, which has no order, but the {model.name} model needs a list"
        raise HistoryError(history.unordered_line, why)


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
    if ignore_nil and model.functions and not _has_reads(model):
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
    entry = None if model is None else resolve_model(model)
    if entry is not None:
        validate_nil_reads(entry, ignore_nil_reads)
    is_custom = entry is not None and not entry.functions
    return read(
        data,
        format,
        order=order,
        map=map,
        ignore_nil_reads=ignore_nil_reads,
        keyed=keyed,
        elle_conventions=not is_custom and entry is not MODELS["multi-register"],
        strings=None if entry is None else entry is MODELS["kv"],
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
) -> Result:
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
