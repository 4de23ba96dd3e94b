"""Validates the responses in a history before a built-in model checks it.

Built-in models expect an update to complete with its own argument or with no value, and a read to have no argument.
Anything else carries information that they would misread or drop. It is translated here, or the history is rejected.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import zip_longest
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.formats.micro_operations import READ_STEPS, is_transaction
from raftstorm.checkers.history import READS, History, HistoryError, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import QUERIES, Table
from raftstorm.checkers.operations.transaction_conditions import without_conditions

UPDATES: Final = frozenset(
    ("write", "put", "append", "delete", "cas", "add", "remove", "enqueue", "push", "broadcast", "transfer")
)
LOCKING: Final = ("acquire", "release")
ACKNOWLEDGEMENTS: Final = ("ok", "OK", "success")


def has_false_response(history: History, functions: Collection[str]) -> bool:
    """Returns True if any of the updates returned false, which shows that its boolean response is more than an
    acknowledgement.
    """
    updates = (op for op in history.irregular_operations if op.f in functions)
    return any(_response(op) is False is not op.invoke.value for op in updates)


def has_acknowledgements(history: History) -> bool:
    """Returns True if an update returned a boolean or "OK" in place of its argument, which a run never records."""
    responses = (_response(op) for op in history.irregular_operations if op.f in UPDATES)
    return any(isinstance(response, bool) or response in ACKNOWLEDGEMENTS for response in responses)


def _response(op: Operation) -> Any:
    assert op.completion is not None
    return op.completion.value


def normalize_responses(history: History, *, empty: Any, booleans: Collection[str], keep_booleans: bool) -> History:
    """Returns the history with responses in the standard form. Raises HistoryError if a response cannot be converted.

    A read of nil becomes a read of `empty`. The updates named in `booleans` may report whether they had an effect.
    """
    operations = history.irregular_operations
    _reject_query_arguments(history, operations)
    if keep_booleans:
        operations = [op for op in operations if op.f not in booleans or not (op.is_refusal or op.reports_effect)]
    elif "remove" in booleans:
        _reject_ambiguous_true(history, operations)
    return history.with_events(event for op in operations for event in _rewrite(history, op, empty))


def validate_transactions(history: History) -> None:
    """Raises HistoryError unless each completion repeats the steps that were invoked: checkers read only it."""
    if "txn" not in history.functions:
        return
    for op in history.irregular_operations:
        if op.f != "txn" or op.completion is None or not isinstance(op.invoke.value, list):
            continue
        if not is_transaction(steps := without_conditions(op.invoke.value)):
            continue
        _reject_actual(history, op)
        response, line = op.completion.value, history.line_of(op.returned)
        if response is None and any(step[0] in READ_STEPS for step in steps):
            raise HistoryError(line, "the transaction completed without the results of its reads")
        if not isinstance(response, list):
            continue
        for sent, returned in zip_longest(steps, without_conditions(response)):
            if sent is None:
                raise HistoryError(line, f"the completion has the step {_show(returned)}, which was not invoked")
            compared = 2 if sent[0] in READ_STEPS or sent[2] is None else 3
            if not isinstance(returned, list) or returned[:compared] != sent[:compared]:
                instead = "" if returned is None else f", and has {_show(returned)} in its place"
                raise HistoryError(line, f"the completion lacks the step {_show(sent)} of its invocation{instead}")


def unused_input_remarks(history: History) -> list[str]:
    """Returns notes on input that is valid but was probably not meant the way it is interpreted."""
    remarks, operations = [], history.operations
    keys = operations.distinct_keys() if isinstance(operations, Table) else {op.key for op in operations}
    if None in keys and len(keys) > 1 and any(op.key is None and op.outcome is EventType.OK for op in operations):
        remarks.append("Operations without a key were checked as a separate object.")
    if not history.functions.isdisjoint(LOCKING) and any(map(_has_lock_label, operations)):
        remarks.append("The values of acquire and release were not used: put a lock's name in 'key'.")
    return remarks


def _has_lock_label(op: Operation) -> bool:
    """Returns True for a value that is neither a fencing token nor an acknowledgement."""
    return isinstance(op.value, str | list | dict) and op.value not in ACKNOWLEDGEMENTS


def _reject_actual(history: History, op: Operation) -> None:
    if op.f != "cas" and op.completion is not None and op.completion.actual not in (msgspec.UNSET, None):
        raise HistoryError(history.line_of(op.returned), f"'actual' is valid only for cas, not for {op.f}")


def _rewrite(history: History, op: Operation, empty: Any) -> Iterator[Event]:
    completion = op.completion
    assert completion is not None
    argument, response = op.invoke.value, completion.value
    _reject_actual(history, op)
    if response is None:
        if op.f == "generate" or (op.f in QUERIES and op.f not in READS and argument is not None):
            raise HistoryError(history.line_of(op.returned), f"{op.f} must have its result in the completion")
        if op.f in READS and empty is not None:
            yield msgspec.structs.replace(completion, value=empty)
    elif op.f == "contains" and isinstance(response, bool):
        yield msgspec.structs.replace(completion, value=[argument, response])
    elif _contradicts_argument(op):
        raise _unsupported(history, op)
    elif op.f in UPDATES and canonical(argument) != canonical(response) and not _adds_metadata(op):
        if _is_acknowledgement(op):
            yield msgspec.structs.replace(completion, value=argument)
        elif argument is None and response is not False and op.f != "delete":  # the server chose the value
            yield msgspec.structs.replace(op.invoke, value=response)
        else:
            raise _unsupported(history, op)


def _is_acknowledgement(op: Operation) -> bool:
    """Returns True if the response to an update adds nothing to the rest of its completion."""
    response = _response(op)
    if response is False:
        return op.f == "cas" and not op.is_refusal  # `actual` has the value that it saw
    return response in ACKNOWLEDGEMENTS or (response is True and op.f != "delete")


def _contradicts_argument(op: Operation) -> bool:
    """Returns True if a lock operation was refused, or a response is about something other than the argument."""
    match op.f, op.invoke.value, op.value:
        case "acquire" | "release", _, False:
            return True
        case "release", int(token), int(response):
            return response is not True and response != token
        case "contains", argument, [element, bool()]:
            return argument not in (None, element, [element, None])
    return False


def _adds_metadata(op: Operation) -> bool:
    """Returns True if the response is the argument plus a version or extra fields."""
    match op.invoke.value, op.value:
        case [None, argument], [int(), response]:
            return bool(argument == response)
        case dict(argument), dict(response):
            return op.f == "transfer" and argument.items() <= response.items()
    return False


def _unsupported(history: History, op: Operation) -> HistoryError:
    advice = "record it as fail if it had no effect" if _response(op) is False else "remove the response"
    return HistoryError(
        history.line_of(op.returned),
        f"{op.f} of {_show(op.invoke.value)} returned {_show(_response(op))}, which this model cannot check: {advice}, "
        "or use a custom model (--model FILE.py)",
    )


def _reject_ambiguous_true(history: History, operations: Sequence[Operation]) -> None:
    """Rejects set updates whose response `true` could mean either "acknowledged" or "changed the set".

    The meanings agree only for an element's sole add.
    """
    acknowledged = [op for op in operations if op.f in UPDATES and op.value is True is not op.invoke.value]
    if acknowledged:
        adds = Counter((op.key, canonical(op.invoke.value)) for op in history.operations if op.f == "add")
        for op in acknowledged:
            if op.f == "remove" or adds[op.key, canonical(op.invoke.value)] > 1:
                raise HistoryError(
                    history.line_of(op.returned),
                    f"{op.f} returned true and nothing returned false, so it is unclear whether true means that the "
                    "set changed: remove the responses, or use a custom model (--model FILE.py)",
                )


def _reject_query_arguments(history: History, operations: Sequence[Operation]) -> None:
    """Rejects queries with an argument, which is probably a misplaced key.

    A constant placeholder or a copy of the result is allowed.
    """
    placeholders: dict[str | None, Any] = {}
    for op in operations:
        argument = op.invoke.value
        if op.f not in QUERIES or argument in (None, op.value) or (isinstance(argument, list) and None in argument):
            continue
        if (argument and isinstance(argument, dict)) or placeholders.setdefault(op.key, argument) != argument:
            raise HistoryError(
                history.line_of(op.invoked),
                f"{op.f} has the argument {_show(argument)}, which this model cannot use: if it is a key, "
                "move it to a 'key' field",
            )


def _show(value: Any) -> str:
    text = msgspec.json.encode(value).decode()
    return text if len(text) <= 60 else f"{text[:60]}..."
