"""Verifies a counterexample by trying every order of its operations.

Like validate.py, this is the small program that has to be right when the clever ones may not be, and shares nothing
with them. It takes operations as recorded and the invocation indexes of those that are said to contradict each other,
the core. Everything else is made so weak that whatever explains the history explains what is left:

- what failed did not happen, and observations are left out;
- any other write, compare-and-set or append may happen once at any moment after its invocation, or never; a
  compare-and-set then needs no expected value, and one from a value to itself is left out, for it changes nothing.

Where the history's beginning was cut off before some event, less is known: what had returned by then is gone, what was
open may have happened before or after, and the register may hold anything. Or one of several situations is known to
have been there before some event, each a value and the open operations that had happened: then what had returned is
gone too, and the rest has to follow from one of them.

If even so no order exists, the core is a contradiction. Of the others only those are tried that lead to a state which
the core needs and are followed by what needs it, for any other could as well not have happened; and of several that do
the same, the one that was sent first.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, Final, NamedTuple

from raftstorm.checkers.canonical import canonical
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation

MOST_STEPS: Final = 1_000_000
"""Situations that are tried, times the size of the core. A core that needs more is not accepted."""


class TooLarge(Exception):
    """More situations than anybody wants to try."""


class _Deed(NamedTuple):
    """What an operation needs (a list of one value, or of none) and what it does to a state."""

    required_values: tuple[Any, ...]
    refuses: tuple[Any, ...]
    """The value that a compare-and-set which did not match must not have found."""
    puts: tuple[Any, ...]
    appends: str | None
    invoked: int
    returned: int
    must: bool


Known = Mapping[str, Any]
"""`event`, and `situations`: each with `held` (not there: something that the core does not need), `happened`, and
`perhaps`, writes that may have happened or not."""


def core_flaw(
    operations: Sequence[Operation],
    core: Sequence[int],
    initial: Any,
    cut: int | None = None,
    known: Known | None = None,
) -> str | None:
    """Why these operations do not contradict each other, or are not all needed; None if they do and are. `cut`: the
    event before which everything was cut off; `known`: what was there before some event, taken as true."""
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
        return f"more than {MOST_STEPS} steps would have to be tried"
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
    for situation in known["situations"]:
        start = canonical(situation["held"]) if "held" in situation else ("something else",)
        for happened in _choices(situation):
            rest = [operation for operation in left if operation.invoked not in happened]
            if _possible(rest, core, None, [start]):
                return True
    return False


def _choices(situation: Mapping[str, Any]) -> Iterator[set[int]]:
    """What may have happened."""
    perhaps = situation["perhaps"]
    for size in range(len(perhaps) + 1):
        for some in combinations(perhaps, size):
            yield {*situation["happened"], *some}


def _possible(
    operations: Sequence[Operation], core: Sequence[int], cut: int | None, starts: Sequence[Any] | None
) -> bool:
    """`starts`: None for anything."""
    inside, chosen = set(core), []
    others: dict[tuple[Any, ...], list[int]] = {}
    for operation in operations:
        if operation.outcome is EventType.FAIL or (cut is not None and operation.returned < cut):
            continue
        if operation.invoked in inside:
            chosen.append(_deed(operation))
        elif (weak := _weak(operation)) is not None:
            others.setdefault(weak, []).append(operation.invoked)
    return _Orders(chosen, others).possible(_anything(chosen) if starts is None else starts)


def _anything(core: Sequence[_Deed]) -> Sequence[Any]:
    """What the register may hold, as far as it makes a difference to the core: what is needed, what appends can make
    that of, or something else."""
    needed = {value for deed in core for value in deed.required_values}
    beginnings = {value[:end] for value in needed if isinstance(value, str) for end in range(len(value))}
    return [*needed, *beginnings, ("something else",)]


def _deed(operation: Operation) -> _Deed:
    f, value, ok = operation.f, operation.value, operation.outcome is EventType.OK
    when = operation.invoked, operation.returned, ok
    if f in ("read", "get"):
        return _Deed((canonical(value),), (), (), None, *when)
    if f in ("write", "put"):
        return _Deed((), (), (canonical(value),), None, *when)
    if f == "append":
        return _Deed((), (), (), value, *when)
    expected, new = map(canonical, value)
    if ok and not operation.matched:
        assert operation.completion is not None
        return _Deed((canonical(operation.completion.actual),), (expected,), (), None, *when)
    return _Deed((expected,), (), (new,), None, *when)


def _weak(operation: Operation) -> tuple[Any, ...] | None:
    """('put', value) or ('append', text); None where nothing is left of it."""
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
    core: Sequence[_Deed]
    others: dict[tuple[Any, ...], list[int]]
    """What it does -> when each that does it was sent."""

    def possible(self, starts: Sequence[Any]) -> bool:
        """Depth first, no situation twice: what is left of the core, how many others of each kind happened, the
        state, and whether one of the others has just happened, so that somebody has to see it."""
        tried = {_Situation(frozenset(range(len(self.core))), frozenset(), start, False) for start in starts}
        todo = list(tried)
        while todo:
            here = todo.pop()
            if not any(self.core[at].must for at in here.left):
                return True
            fresh = {*self._core_next(here), *self._others_next(here)} - tried
            tried |= fresh
            todo += fresh
            if len(tried) * len(self.core) > MOST_STEPS:
                raise TooLarge
        return False

    def _core_next(self, here: _Situation) -> Iterator[_Situation]:
        first_return = min(self.core[at].returned for at in here.left)
        for at in here.left:
            deed = self.core[at]
            fits = all(here.state == value for value in deed.required_values) and here.state not in deed.refuses
            idle = here.unseen and not deed.required_values and deed.appends is None
            if deed.invoked < first_return and fits and not idle:
                yield _Situation(here.left - {at}, here.used, _after(here.state, deed), False)

    def _others_next(self, here: _Situation) -> Iterator[_Situation]:
        first_return = min(self.core[at].returned for at in here.left)
        wanted = {value for at in here.left for value in self.core[at].required_values}
        used = dict(here.used)
        for other, sent in self.others.items():
            count = used.get(other, 0)
            if count == len(sent) or sent[count] > first_return or (here.unseen and other[0] == "put"):
                continue
            after = other[1] if other[0] == "put" else _joined(here.state, other[1])
            if any(_leads_to(after, value) for value in wanted):
                yield _Situation(here.left, frozenset({**used, other: count + 1}.items()), after, True)


class _Situation(NamedTuple):
    left: frozenset[int]
    used: frozenset[Any]
    state: Any
    unseen: bool


def _after(state: Any, deed: _Deed) -> Any:
    if deed.puts:
        return deed.puts[0]
    return state if deed.appends is None else _joined(state, deed.appends)


def _joined(state: Any, more: str) -> Any:
    return state + more if isinstance(state, str) else state


def _leads_to(state: Any, wanted: Any) -> bool:
    """At once, or by appending."""
    return state == wanted or (isinstance(state, str) and isinstance(wanted, str) and wanted.startswith(state))
