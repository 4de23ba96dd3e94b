"""Formats transactions and their steps for anomaly descriptions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import seconds
from raftstorm.checkers.formatting.operation_text import value as value
from raftstorm.checkers.history import Operation

A, B, C, D = "\0a", "\0b", "\0c", "\0d"
"""Placeholders for transaction names, which are assigned later. Formatted keys and values never contain NUL."""
MAX_ELEMENTS: Final = 8
MAX_STEPS: Final = 6


def substitute_names(text: str, names: Iterable[str]) -> str:
    """Replaces the placeholders A, B, C and D with transaction names."""
    for placeholder, name in zip((A, B, C, D), names, strict=False):
        text = text.replace(placeholder, name)
    return text


def name(key: Any) -> str:
    """Formats a key, without quotes if it is a short printable string."""
    return key if isinstance(key, str) and 0 < len(key) <= 40 and key.isprintable() else value(key)


def read_result(state: Any) -> str:
    """Formats the result of a read. A long list is shortened to '[... 7 8 9]'."""
    if not isinstance(state, list | tuple):
        return value(state)
    kept = state if len(state) <= MAX_ELEMENTS else state[-MAX_ELEMENTS + 1 :]
    omitted = ["..."] if len(kept) < len(state) else []
    return "[" + " ".join([*omitted, *map(value, kept)]) + "]"


def read_around(state: Sequence[Any], position: int) -> str:
    """Formats a list so that the element at a position is visible, as in '[... 3 4 5 ...]'."""
    if len(state) <= MAX_ELEMENTS:
        return read_result(state)
    start = max(0, position - 2)
    end = start + MAX_ELEMENTS - 2
    before, after = "... " if start else "", " ..." if end < len(state) else ""
    return f"[{before}{' '.join(map(value, state[start:end]))}{after}]"


def step(each: Sequence[Any], known: bool = True) -> str:
    """Formats a step, such as 'append x 3' or 'r x [1 2]'."""
    f, key, argument = each
    if f == "r":
        return f"r {name(key)} {read_result(argument)}" if known else f"r {name(key)}"
    return f"{f} {name(key)} {value(argument)}"


def steps(operation: Operation) -> list[str]:
    known = operation.outcome is EventType.OK
    parts = [step(each, known) for each in operation.value[:MAX_STEPS]]
    more = len(operation.value) - len(parts)
    return [*parts, *([f"and {more} more"] if more else [])]


def transaction(operation: Operation) -> str:
    """Formats a transaction, such as 'process 3, 0.010 s to 0.020 s: append x 3, r y [1]'."""
    begin = seconds(operation.invoke.time)
    completion = operation.completion
    if operation.outcome is EventType.INFO or completion is None:
        when = f"from {begin}, indeterminate"
    else:
        failed = ", failed" if operation.outcome is EventType.FAIL else ""
        when = f"{begin} to {seconds(completion.time)}{failed}"
    return f"process {operation.process}, {when}: {', '.join(steps(operation))}"


def legend(operations: Sequence[Operation]) -> str:
    """Formats a legend of transaction names, such as 'T1 (process 3, ...), T2 (process 4, ...)'."""
    return "; ".join(f"T{number} ({transaction(operation)})" for number, operation in enumerate(operations, 1))
