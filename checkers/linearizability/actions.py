"""Converts register operations into actions: their possible effects and observations.

Both algorithms use actions, so only this file decides what an outcome means:

- fail: certainly did not happen, so it is left out.
- ok: happened at one moment between its invocation and its completion (`certain`).
- info: may have happened at any moment after its invocation, or never. A read that is not ok proves nothing.
- A compare-and-set that did not match is a read of the value that it saw; if that is the value that it expected,
  no state allows it (IMPOSSIBLE). If it returned only false, it saw any value but the expected one (REFUSED).
- A compare-and-set from a value to the same value changes nothing: it is a read when ok, and proves nothing when info.

Actions cover both registers (`read`, `write`, `cas`) and appendable strings (`get`, `put`, `append`).
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from enum import IntEnum
from itertools import chain
from operator import attrgetter
from typing import Final

import msgspec

from raftstorm.checkers.checker import ModelMismatch
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, READS, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import PUTS

Value = Hashable
"""A canonical value."""


class Kind(IntEnum):
    READ = 0
    """Requires that the state is `value`."""
    WRITE = 1
    """Sets the state to `value`, whatever it was."""
    CAS = 2
    """Requires that the state is `expected`, and sets it to `value`; the two differ."""
    APPEND = 3
    """Appends the string `value` to the state."""
    IMPOSSIBLE = 4
    """Cannot happen in any state."""
    REFUSED = 5
    """Requires that the state is not `expected`. Its `value` is NO_VALUE. It never occurs together with appends."""


READ: Final = Kind.READ
WRITE: Final = Kind.WRITE
CAS: Final = Kind.CAS
APPEND: Final = Kind.APPEND
IMPOSSIBLE: Final = Kind.IMPOSSIBLE
REFUSED: Final = Kind.REFUSED
READ_ONLY: Final = (READ, IMPOSSIBLE, REFUSED)
"""The kinds that never change the state."""
NO_VALUE: Final = ("no-value",)
"""It equals no canonical value."""
_OBSERVING: Final = (READ, CAS)
_COMPARING: Final = (*_OBSERVING, REFUSED)
_KIND, _INVOKED = attrgetter("kind"), attrgetter("invoked")
_OK, _FAIL = EventType.OK, EventType.FAIL  # looking up a member for each operation is slow


class Action(msgspec.Struct, frozen=True, gc=False):
    """The effect of a register operation, with its event indexes.

    `returned` is PENDING if and only if the outcome is not `certain`.
    """

    kind: Kind
    value: Value
    expected: Value
    certain: bool
    invoked: int
    returned: int


class NotARegister(ModelMismatch):
    """Raised for an operation that registers do not support."""


def actions(operations: Iterable[Operation]) -> list[Action]:
    """Converts one key's operations to actions, dropping those that impose no constraint. Raises NotARegister."""
    return [each for each in map(action, operations) if each is not None]


def action(operation: Operation) -> Action | None:
    """Converts one operation to an action, or returns None if it imposes no constraint."""
    outcome = operation.outcome
    if outcome is _FAIL:
        return None
    certain = outcome is _OK
    f = operation.f
    if f in READS:
        return _make(operation, READ, operation.value) if certain else None
    if f in PUTS:
        return _make(operation, WRITE, operation.value)
    if f == "cas":
        return _cas(operation)
    if f == "append" and isinstance(operation.value, str):
        return _make(operation, APPEND, operation.value)
    raise NotARegister(operation.invoked, f"a register does not support {f} of {operation.value!r}")


def _make(operation: Operation, kind: Kind, value: object, expected: Value = None) -> Action:
    certain = operation.outcome is _OK
    returned = operation.returned if certain else PENDING
    return Action(kind, canonical(value), expected, certain, operation.invoked, returned)


def _cas(operation: Operation) -> Action | None:
    pair = operation.value
    if not isinstance(pair, list | tuple) or len(pair) != 2:
        raise NotARegister(operation.invoked, f"a cas needs [expected, new], not {pair!r}")
    expected, new = canonical(pair[0]), canonical(pair[1])
    certain = operation.outcome is _OK
    if operation.is_refusal:
        return Action(REFUSED, NO_VALUE, expected, True, operation.invoked, operation.returned)
    if certain and not operation.matched:
        assert operation.completion is not None
        actual = operation.completion.actual
        return _make(operation, IMPOSSIBLE if canonical(actual) == expected else READ, actual)
    if expected == new:
        return _make(operation, READ, pair[0]) if certain else None
    return _make(operation, CAS, pair[1], expected)


def drop_unobserved(actions: Sequence[Action]) -> list[Action]:
    """Drops indeterminate updates whose values are never observed, unless they may be the reason for a refusal.

    With appends, every value matters."""
    if has_appends(actions):
        return list(actions)
    kept: list[Action] = []
    unknown: dict[Value, list[Action]] = {}
    for action in actions:
        if action.certain:
            kept.append(action)
        else:
            unknown.setdefault(action.value, []).append(action)
    todo = all_required_values(kept) if unknown else []
    while todo and unknown:
        if found := unknown.pop(todo.pop(), None):
            kept += found
            todo += all_required_values(found)
    if unknown and has_refusals(kept):
        kept += _reasons_for_refusals(kept, chain.from_iterable(unknown.values()))
    kept.sort(key=_INVOKED)
    return kept


def _reasons_for_refusals(actions: Sequence[Action], unobserved: Iterable[Action]) -> list[Action]:
    """Returns the unobserved updates that may have replaced a value before a refusal of that value returned."""
    refusals = sorted((action for action in actions if action.kind == REFUSED), key=attrgetter("returned"))
    last_return = {refusal.expected: refusal.returned for refusal in refusals}
    return [
        update
        for update in unobserved
        if update.invoked < (last_return.get(update.expected, -1) if update.kind == CAS else refusals[-1].returned)
    ]


def has_refusals(actions: Iterable[Action]) -> bool:
    return REFUSED in map(_KIND, actions)


def has_appends(actions: Iterable[Action]) -> bool:
    return APPEND in map(_KIND, actions)


def all_required_values(actions: Iterable[Action]) -> list[Value]:
    """Returns the value that the register must hold for each action that needs one."""
    return [action.value if action.kind == READ else action.expected for action in actions if action.kind in _OBSERVING]


def all_compared_values(actions: Iterable[Action]) -> list[Value]:
    """Returns the value that the register must hold, or must not hold, for each action that has a condition."""
    return [action.value if action.kind == READ else action.expected for action in actions if action.kind in _COMPARING]


def required_values(action: Action) -> tuple[Value, ...]:
    """Returns the value that the register must hold for the action, if any."""
    return tuple(all_required_values((action,)))
