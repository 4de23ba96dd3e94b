"""Verifies linearizations and counterexamples on plain lists and numbers. It shares no code with the checker.

`flaw` replays a claimed linearization, allowing any response where none arrived.

`core_flaw` tries every order of a counterexample's operations, its core. All others are weakened, so that any
linearization of the history is also one of what remains:

- Observations are dropped. Updates may happen at any time after their invocation, or never, with their known response.
- An indeterminate removal cannot take an element that was added once and that a known response returned.
- After a cut, earlier operations are dropped and the object may be in any state. A queue or stack may hold whatever had
  been added and not removed.
- Elements that only weakened operations mention are dropped, as are operations invoked after the core has returned.

The core is a violation if there is still no order, and minimal if there is one without any single operation.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from tests.checkers.validators.register_witness import order_flaw

CONTAINERS: Final = ("fifo-queue", "unordered-queue", "stack")
ADDS: Final = ("enqueue", "push")
MAX_STATES: Final = 30_000
"""The search limit. A core that exceeds it is rejected."""


class TooLarge(Exception):
    """Raised when the search exceeds its limit."""


class Step(NamedTuple):
    """An operation with canonical values. For an indeterminate removal, the argument lists the elements it did not
    take."""

    f: str
    argument: Any
    response: Any
    known: bool
    process: int
    invoked: int
    returned: int
    must: bool


def flaw(model: str, operations: Sequence[Operation], order: Sequence[int], initial: Any = None) -> str | None:
    """Returns why the order is not a linearization of the object, or None if it is."""
    by_index = {operation.invoked: operation for operation in operations}
    # A drain occurs once for each dequeue, except that its last occurrence stands for all remaining ones.
    drains = {index for index in order if index in by_index and by_index[index].f == "drain"}
    first, last = ({index: at for at, index in walk([*enumerate(order)])} for walk in (reversed, iter))
    for occurrence in (first, last):
        reduced = [index for at, index in enumerate(order) if index not in drains or occurrence[index] == at]
        if wrong := order_flaw(_informative(operations), reduced):
            return wrong
    states = {(begin(model, initial), frozenset(_to_step(by_index[index]) for index in drains))}
    for at, index in enumerate(order):
        step = _to_step(by_index[index])
        after = set()
        for state, active in states:
            step = next((each for each in active if each.invoked == index), step)
            if index in drains and (at < last[index] or not step.known):
                after |= {(new, active - {step} | {rest}) for new, rest in _drain_steps(model, state, step)}
            else:
                after |= {(new, active - {step}) for new in results(model, state, step)}
        if not after:
            return f"operation {index} cannot happen in state {min(states, key=repr)!r}"
        states = after
    return None


def core_flaw(
    model: str, operations: Sequence[Operation], core: Sequence[int], initial: Any = None, cut: int | None = None
) -> str | None:
    """Returns why the core is not a minimal violation, or None if it is."""
    known = {operation.invoked for operation in operations if operation.outcome is not EventType.FAIL}
    if not core or len(set(core)) != len(core) or not known.issuperset(core):
        return "the core is not a set of operations that may have happened"
    try:
        if possible(model, operations, core, initial, cut):
            return "there is an order that explains these operations"
        for index in core:
            if possible(model, operations, [other for other in core if other != index], initial, cut):
                continue
            return f"operation {index} is not needed"
    except TooLarge:
        return f"more than {MAX_STATES} situations would have to be tried"
    return None


def possible(
    model: str, operations: Sequence[Operation], core: Sequence[int], initial: Any = None, cut: int | None = None
) -> bool:
    """Returns True if some order explains the core, with all other operations weakened. Raises TooLarge."""
    steps = [step for operation in operations if (step := _weakened(operation, set(core), cut)) is not None]
    if model in CONTAINERS:
        if cut is not None:
            steps = [step for step in steps if step.f not in ADDS or step.invoked >= cut]
            steps += _left_inside(model, operations, initial, cut)
            initial = None
        added = Counter([*begin(model, initial), *(step.argument for step in steps if step.f in ("enqueue", "push"))])
        named = {element for step in steps if not step.must for element in _taken(step) if added[element] == 1}
        steps = _drop_unobserved([step if step.known else _without(step, named) for step in steps])
    last = max((step.returned for step in steps if step.must), default=-1)
    steps = [step for step in steps if step.invoked < last]
    starts = [begin(model, initial)] if cut is None or model in CONTAINERS else possible_starts(model, steps)
    return any(_some_order(model, steps, start) for start in starts)


def _left_inside(model: str, operations: Sequence[Operation], initial: Any, cut: int) -> list[Step]:
    """Returns the additions from before the cut whose elements may still be present or arrive later."""
    before = [_to_step(op) for op in operations if op.outcome is not EventType.FAIL and op.invoked < cut]
    inside = Counter([*begin(model, initial), *(step.argument for step in before if step.f in ADDS)])
    inside.subtract(element for step in before if step.must and step.returned < cut for element in _taken(step))
    add = "push" if model == "stack" else "enqueue"
    return [Step(add, element, None, True, -1, -1, PENDING, False) for element in inside.elements()]


def _drop_unobserved(steps: Sequence[Step]) -> list[Step]:
    """Drops the operations on elements that no required operation mentions, even indirectly."""
    noticed = {element for step in steps if step.must for element in _elements(step)}
    for _ in steps:
        noticed |= {element for step in steps if noticed & {*_elements(step)} for element in _elements(step)}
    return [step for step in steps if step.must or not _elements(step) or noticed & {*_elements(step)}]


def _without(step: Step, named: set[Any]) -> Step:
    """Marks an indeterminate removal as not having taken these elements."""
    return step._replace(argument=frozenset(named)) if step.f in ("dequeue", "pop", "drain") else step


def _elements(step: Step) -> tuple[Any, ...]:
    if step.f in ("enqueue", "push"):
        return (step.argument,)
    return _taken(step)


def _taken(step: Step) -> tuple[Any, ...]:
    if step.f in ("enqueue", "push") or not step.known or step.response is None:
        return ()
    return step.response[1:] if step.f == "drain" else (step.response,)


def _takes(step: Step, element: Any) -> bool:
    """Whether a dequeue or pop may have taken this."""
    return step.response == element if step.known else element not in (step.argument or ())


def _informative(operations: Sequence[Operation]) -> list[Operation]:
    """Drops the operations that neither observe nor change anything."""
    return [op for op in operations if not (op.f == "txn" and not op.value)]


def _to_step(operation: Operation) -> Step:
    ok = operation.outcome is EventType.OK
    argument, response = canonical(operation.invoke.value), canonical(operation.value)
    when = operation.process, operation.invoked, operation.returned if ok else PENDING
    return Step(operation.f, argument, response, ok, *when, ok)


def _weakened(operation: Operation, core: set[int], cut: int | None) -> Step | None:
    if operation.outcome is EventType.FAIL or (cut is not None and operation.returned < cut):
        return None
    step = _to_step(operation)
    if operation.invoked in core:
        return step
    if not step.known or _changes_nothing(step):
        return None if _changes_nothing(step) else step
    return step._replace(must=False, returned=PENDING)


def _changes_nothing(step: Step) -> bool:
    if step.f in ("dequeue", "pop"):
        return step.known and step.response is None
    if step.f == "txn":
        return all(micro[1] in ("r", "read") for micro in step.argument[1:])
    return step.f in ("read", "contains") or (step.f == "drain" and step.known and step.response == ("array",))


def _some_order(model: str, steps: Sequence[Step], start: Any) -> bool:
    """Searches depth-first with memoization."""
    first = (frozenset(enumerate(steps)), start)
    tried, todo = {first}, [first]
    while todo:
        left, state = todo.pop()
        if not any(step.must for _, step in left):
            return True
        first_return = min(step.returned for _, step in left)
        for at, step in left:
            if step.invoked < first_return:
                others = left - {(at, step)}
                fresh = {(others | {(at, rest)}, new) for new, rest in _drain_steps(model, state, step)}
                if step.f != "drain" or step.must:
                    fresh |= {(others, new) for new in results(model, state, step)}
                fresh -= tried
                tried |= fresh
                todo += fresh
        if len(tried) > MAX_STATES:
            raise TooLarge
    return False


def _drain_steps(model: str, state: Any, step: Step) -> Iterator[tuple[Any, Step]]:
    """Yields the state after each possible next dequeue of a drain, and the rest of the drain."""
    if step.f != "drain":
        return
    if not step.known:
        yield from ((new, step) for new in results(model, state, step._replace(f="dequeue")))
        return
    for at in range(1, len(step.response))[: 1 if model == "fifo-queue" and step.must else None]:
        rest = step._replace(response=step.response[:at] + step.response[at + 1 :])
        yield from (
            (new, rest) for new in results(model, state, step._replace(f="dequeue", response=step.response[at]))
        )


# What each object is. States are tuples of canonical values, numbers, and None.


def begin(model: str, initial: Any) -> Any:
    if model in ("fifo-queue", "stack"):
        return tuple(map(canonical, initial or ()))
    if model in ("unordered-queue", "set"):
        return _sorted(map(canonical, initial or ()))
    if model == "multi-register":
        return _sorted((canonical(key), canonical(each)) for key, each in (initial or {}).items())
    if model == "fenced-mutex":
        return (None, None, float("-inf") if initial is None else initial)
    if model == "reentrant-mutex":
        return (initial,) if initial is not None else ()
    return (initial or 0) if model == "counter" else initial


def possible_starts(model: str, steps: Sequence[Step]) -> list[Any]:
    """For locks and counters: every state that matters."""
    if model == "set":
        named = {each for step in steps for each in _named(step)}
        return [_sorted(some) for size in range(len(named) + 1) for some in combinations(named, size)]
    if model == "counter":
        seen = [step.response for step in steps if step.f == "read"] or [0]
        most = sum(abs(step.argument) for step in steps if step.f == "add")
        return [*range(min(seen) - most, max(seen) + most + 1)]
    processes = [*{step.process for step in steps}, -1]
    if model == "reentrant-mutex":
        return [(process,) * times for process in processes for times in range(len(steps) + 2)]
    if model == "fenced-mutex":
        return [(None, None, float("-inf")), *((process, None, float("-inf")) for process in processes)]
    return [None, *processes]


def _named(step: Step) -> tuple[Any, ...]:
    """The elements that an operation on a set names."""
    if step.f == "read":
        return step.response[1:] if step.known else ()
    return (step.response[1] if step.f == "contains" else step.argument,)


def results(model: str, state: Any, step: Step) -> list[Any]:
    return list(_OBJECTS[model](state, step))


def _fifo(queue: tuple[Any, ...], step: Step) -> Iterator[Any]:
    if step.f == "enqueue":
        yield (*queue, step.argument)
    elif step.f == "drain":
        if not step.known or step.response == ("array", *queue):
            yield ()
    elif not queue:
        if not step.known or step.response is None:
            yield ()
    elif _takes(step, queue[0]):
        yield queue[1:]


def _unordered(bag: tuple[Any, ...], step: Step) -> Iterator[Any]:
    if step.f == "enqueue":
        yield _sorted((*bag, step.argument))
    elif step.f == "drain":
        if not step.known or _sorted(step.response[1:]) == bag:
            yield ()
    elif not bag:
        if not step.known or step.response is None:
            yield ()
    else:
        for at, element in enumerate(bag):
            if _takes(step, element):
                yield (*bag[:at], *bag[at + 1 :])


def _stack(stack: tuple[Any, ...], step: Step) -> Iterator[Any]:
    if step.f == "push":
        yield (*stack, step.argument)
    elif not stack:
        if not step.known or step.response is None:
            yield ()
    elif _takes(step, stack[-1]):
        yield stack[:-1]


def _set(elements: tuple[Any, ...], step: Step) -> Iterator[Any]:
    if step.f == "add":
        yield _sorted({*elements, step.argument})
    elif step.f == "remove":
        yield _sorted({*elements} - {step.argument})
    elif not step.known:
        yield elements
    elif step.f == "contains":
        _, element, there = step.response
        if (element in elements) == (there == ("boolean", "true")):
            yield elements
    elif _sorted(step.response[1:]) == elements:
        yield elements


def _counter(count: int, step: Step) -> Iterator[Any]:
    if step.f == "add":
        yield count + step.argument
    elif not step.known or step.response == count:
        yield count


def _registers(state: tuple[Any, ...], step: Step) -> Iterator[Any]:
    now = dict(state)
    for _, kind, key, value in step.response[1:]:
        if kind in ("w", "write"):
            now[key] = value
        elif step.known and now.get(key) != value:
            return
    yield _sorted((key, value) for key, value in now.items() if value is not None)


def _mutex(holder: Any, step: Step) -> Iterator[Any]:
    if (step.f == "acquire") == (holder is None):
        yield step.process if step.f == "acquire" else None


def _owner_mutex(holder: Any, step: Step) -> Iterator[Any]:
    if step.f == "release":
        if holder == step.process:
            yield None
    elif holder is None:
        yield step.process


def _reentrant_mutex(holds: tuple[Any, ...], step: Step) -> Iterator[Any]:
    mine = holds[:1] in ((), (step.process,))
    if mine and step.f == "acquire":
        yield (*holds, step.process)
    elif mine and holds:
        yield holds[1:]


def _fenced_mutex(state: tuple[Any, ...], step: Step) -> Iterator[Any]:
    """(holder, its token or None if it can be any from `last` on, the highest token so far, as low as it can be)"""
    holder, token, last = state
    if step.f == "acquire":
        if holder is None and not step.known:
            yield (step.process, None, last + 1)
        elif holder is None and step.response > last:
            yield (step.process, step.response, step.response)
    elif holder is not None:
        shown = step.argument
        if shown is None:
            if holder == step.process:
                yield (None, None, last)
        elif shown == token or (token is None and shown >= last):
            yield (None, None, shown)


def _sorted(values: Any) -> tuple[Any, ...]:
    return tuple(sorted(values, key=repr))


_OBJECTS: Final[Mapping[str, Callable[[Any, Step], Iterator[Any]]]] = {
    "fifo-queue": _fifo,
    "unordered-queue": _unordered,
    "stack": _stack,
    "set": _set,
    "counter": _counter,
    "multi-register": _registers,
    "mutex": _mutex,
    "owner-mutex": _owner_mutex,
    "reentrant-mutex": _reentrant_mutex,
    "fenced-mutex": _fenced_mutex,
}


Deed, anything = Step, possible_starts  # their names in the first release
