"""Verifies a counterexample by trying every order of its operations. It shares no code with the checker.

The counterexample's operations are its core. All others are weakened, so that any linearization of the history is also
one of what remains:

- Failed operations and observations are dropped.
- Other updates may happen once at any time after their invocation, or never. A compare-and-set loses its expected
  value, and is dropped if it changes nothing.

After a cut, earlier operations are dropped, open ones may have happened on either side, and the register may hold any
value. Alternatively the history starts from one of several known states.

If there is still no order, the core is a violation. A weakened operation is tried only if the core then needs its
effect, and of several equal ones only the first.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, Final, NamedTuple

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.operations.canonical_json import canonical

MAX_STEPS: Final = 1_000_000
"""The limit on states times core size. A core that exceeds it is rejected."""


class TooLarge(Exception):
    """Raised when the search exceeds its limit."""


class _Effect(NamedTuple):
    """The value that an operation requires, if any, and its effect."""

    required_values: tuple[Any, ...]
    refuses: tuple[Any, ...]
    """The value that a compare-and-set which did not match must not have found."""
    puts: tuple[Any, ...]
    appends: str | None
    invoked: int
    returned: int
    must: bool


Known = Mapping[str, Any]
"""The anomaly's `known` details: the possible states before `event` (see prefix_states.py)."""


def core_flaw(
    operations: Sequence[Operation],
    core: Sequence[int],
    initial: Any,
    cut: int | None = None,
    known: Known | None = None,
) -> str | None:
    """Returns why the core is not a minimal violation, or None if it is. `cut` and `known` are taken as given."""
    sent = {operation.invoked for operation in operations if operation.outcome is not EventType.FAIL}
    if not core or len(set(core)) != len(core) or not sent.issuperset(core):
        return "the core is not a set of operations that may have happened"
    if cut is not None and any(op.invoked < cut and op.returned < PENDING for op in operations if op.invoked in core):
        return "an operation of the core was cut off"
    if known is not None and any(op.returned < known["event"] for op in operations if op.invoked in core):
        return "an operation of the core was over before what is known"
    try:
        if possible(operations, core, initial, cut, known):
            return "there is an order that explains these operations"
        for index in core:
            if not possible(operations, [other for other in core if other != index], initial, cut, known):
                return f"operation {index} is not needed"
    except TooLarge:
        return f"more than {MAX_STEPS} steps would have to be tried"
    return None


def possible(
    operations: Sequence[Operation],
    core: Sequence[int],
    initial: Any,
    cut: int | None = None,
    known: Known | None = None,
) -> bool:
    """Whether some order explains the core, with everything else weakened. Raises TooLarge."""
    if known is None:
        return _possible(operations, core, cut, [canonical(initial)] if cut is None else None)
    left = [operation for operation in operations if operation.returned >= known["event"]]
    for possible_state in known["situations"]:
        start = canonical(possible_state["held"]) if "held" in possible_state else ("something else",)
        for happened in _choices(possible_state):
            rest = [operation for operation in left if operation.invoked not in happened]
            if _possible(rest, core, None, [start]):
                return True
    return False


def _choices(possible_state: Mapping[str, Any]) -> Iterator[set[int]]:
    perhaps = possible_state["perhaps"]
    for size in range(len(perhaps) + 1):
        for some in combinations(perhaps, size):
            yield {*possible_state["happened"], *some}


def _possible(
    operations: Sequence[Operation], core: Sequence[int], cut: int | None, starts: Sequence[Any] | None
) -> bool:
    """Searches from the given states, or from any state if `starts` is None."""
    inside, chosen = set(core), []
    others: dict[tuple[Any, ...], list[int]] = {}
    for operation in operations:
        if operation.outcome is EventType.FAIL or (cut is not None and operation.returned < cut):
            continue
        if operation.invoked in inside:
            chosen.append(_effect(operation))
        elif (weak := _weak(operation)) is not None:
            others.setdefault(weak, []).append(operation.invoked)
    return _Orders(chosen, others).possible(_possible_values(chosen) if starts is None else starts)


def _possible_values(core: Sequence[_Effect]) -> Sequence[Any]:
    """Returns the register values that the core can distinguish."""
    needed = {value for effect in core for value in effect.required_values}
    beginnings = {value[:end] for value in needed if isinstance(value, str) for end in range(len(value))}
    return [*needed, *beginnings, ("something else",)]


def _effect(operation: Operation) -> _Effect:
    f, value, ok = operation.f, operation.value, operation.outcome is EventType.OK
    when = operation.invoked, operation.returned, ok
    if f in ("read", "get"):
        return _Effect((canonical(value),), (), (), None, *when)
    if f in ("write", "put"):
        return _Effect((), (), (canonical(value),), None, *when)
    if f == "append":
        return _Effect((), (), (), value, *when)
    expected, new = map(canonical, value)
    if operation.is_refusal:
        return _Effect((), (expected,), (), None, *when)
    if ok and not operation.matched:
        assert operation.completion is not None
        return _Effect((canonical(operation.completion.actual),), (expected,), (), None, *when)
    return _Effect((expected,), (), (new,), None, *when)


def _weak(operation: Operation) -> tuple[Any, ...] | None:
    """Returns the weakened effect, ('put', value) or ('append', text), or None."""
    if operation.f == "append":
        return "append", operation.value
    if operation.f in ("write", "put"):
        return "put", canonical(operation.value)
    if operation.f != "cas" or (operation.outcome is EventType.OK and not operation.matched):
        return None
    expected, new = map(canonical, operation.value)
    return None if expected == new else ("put", new)


@dataclass
class _Orders:
    core: Sequence[_Effect]
    others: dict[tuple[Any, ...], list[int]]
    """Maps each weakened effect to the invocation indexes of its operations."""

    def possible(self, starts: Sequence[Any]) -> bool:
        """Searches depth-first with memoization."""
        tried = {_SearchState(frozenset(range(len(self.core))), frozenset(), start, False) for start in starts}
        todo = list(tried)
        while todo:
            here = todo.pop()
            if not any(self.core[at].must for at in here.left):
                return True
            fresh = {*self._core_next(here), *self._others_next(here)} - tried
            tried |= fresh
            todo += fresh
            if len(tried) * len(self.core) > MAX_STEPS:
                raise TooLarge
        return False

    def _core_next(self, here: _SearchState) -> Iterator[_SearchState]:
        first_return = min(self.core[at].returned for at in here.left)
        for at in here.left:
            effect = self.core[at]
            fits = all(here.state == value for value in effect.required_values) and here.state not in effect.refuses
            idle = here.unseen and not effect.required_values and not effect.refuses and effect.appends is None
            if effect.invoked < first_return and fits and not idle:
                yield _SearchState(here.left - {at}, here.used, _after(here.state, effect), False)

    def _others_next(self, here: _SearchState) -> Iterator[_SearchState]:
        first_return = min(self.core[at].returned for at in here.left)
        wanted = {value for at in here.left for value in self.core[at].required_values}
        is_refused = any(here.state in self.core[at].refuses for at in here.left)
        used = dict(here.used)
        for other, sent in self.others.items():
            count = used.get(other, 0)
            if count == len(sent) or sent[count] > first_return or (here.unseen and other[0] == "put"):
                continue
            after = other[1] if other[0] == "put" else _joined(here.state, other[1])
            if is_refused or any(_leads_to(after, value) for value in wanted):
                yield _SearchState(here.left, frozenset({**used, other: count + 1}.items()), after, True)


class _SearchState(NamedTuple):
    left: frozenset[int]
    used: frozenset[Any]
    state: Any
    unseen: bool


def _after(state: Any, effect: _Effect) -> Any:
    if effect.puts:
        return effect.puts[0]
    return state if effect.appends is None else _joined(state, effect.appends)


def _joined(state: Any, more: str) -> Any:
    return state + more if isinstance(state, str) else state


def _leads_to(state: Any, wanted: Any) -> bool:
    """Returns True if the state is the wanted one, or can become it by appends."""
    return state == wanted or (isinstance(state, str) and isinstance(wanted, str) and wanted.startswith(state))
