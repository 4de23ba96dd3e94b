"""Atomic multi-key transactions, each in a single log entry.

    ["r", key, null]        reads a key of any type; the response has its value in place of null
    ["w", key, value]       writes a plain value
    ["append", key, value]  appends an element to a list
    ["add", key, amount]    adds an integer to a counter
    ["is", key, value]      requires the key to have this plain value (null: to have none)
    ["none", prefix, null]  requires that no key with this prefix has a plain value
    ["at-least", key, n]    requires the counter to be at least n

Steps run in order and each sees the effects of the earlier ones. No other request sees an intermediate state. If a step
fails (`condition-failed` for a false condition), the earlier steps are undone in reverse order.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from .command import same
from .data_types import Counter, List
from .kv_state import Refused, State

Undo = list[Callable[[], None]]
StepFunction = Callable[[State, str, Any, Undo], Any]

COUNTER_MIN: Final = -(1 << 63)
COUNTER_MAX: Final = (1 << 63) - 1


def transact(state: State, steps: list[list[Any]]) -> list[list[Any]]:
    """Applies a transaction, and returns its steps with the values that they read.

    On failure it rolls back and raises Refused.
    """
    undo: Undo = []
    try:
        return [[name, key, STEPS[name](state, key, argument, undo)] for name, key, argument in steps]
    except Refused:
        for roll_back in reversed(undo):
            roll_back()
        raise


def add_to_counter(state: State, key: str, amount: int) -> None:
    """Adds an amount to a counter. Raises Refused if the key has another type or the total would overflow 64 bits."""
    found = state.find(key, Counter)
    total = amount + (found.total if found is not None else 0)
    if not COUNTER_MIN <= total <= COUNTER_MAX:
        raise Refused("out-of-range")
    state.open(key, Counter).total = total


def _read(state: State, key: str, argument: Any, undo: Undo) -> Any:
    return state.read(key)


def _write(state: State, key: str, value: Any, undo: Undo) -> Any:
    existed, before, lease = key in state.values, state.values.get(key), state.leases.get(key)
    state.put(key, value)

    def roll_back() -> None:
        if existed:
            state.values[key] = before
        else:
            state.remove(key)
        if lease is not None:
            state.leases[key] = lease

    undo.append(roll_back)
    return value


def _append(state: State, key: str, element: Any, undo: Undo) -> Any:
    new = state.find(key, List) is None
    target = state.open(key, List)
    target.elements.append(element)
    undo.append(lambda: state.objects.__delitem__(key) if new else target.elements.__delitem__(-1))
    return element


def _add(state: State, key: str, amount: Any, undo: Undo) -> Any:
    found = state.find(key, Counter)
    before = None if found is None else found.total
    add_to_counter(state, key, amount)

    def roll_back() -> None:
        if before is None:
            del state.objects[key]
        else:
            state.open(key, Counter).total = before

    undo.append(roll_back)
    return amount


def _is(state: State, key: str, value: Any, undo: Undo) -> Any:
    if key in state.objects:
        raise Refused("wrong-type")
    if not same(state.values.get(key), value):
        raise Refused("condition-failed")
    return value


def _none(state: State, prefix: str, argument: Any, undo: Undo) -> Any:
    if state.has_value_in(prefix):
        raise Refused("condition-failed")
    return argument


def _at_least(state: State, key: str, minimum: Any, undo: Undo) -> Any:
    found = state.find(key, Counter)
    if (0 if found is None else found.total) < minimum:
        raise Refused("condition-failed")
    return minimum


STEPS: Final[dict[str, StepFunction]] = {
    "r": _read,
    "w": _write,
    "append": _append,
    "add": _add,
    "is": _is,
    "none": _none,
    "at-least": _at_least,
}
