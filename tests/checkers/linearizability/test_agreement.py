"""Compares the zones algorithm and the general search with a brute force."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.linearizability import check_register, frontier_search, zones
from raftstorm.checkers.linearizability.actions import (
    APPEND,
    Action,
    Kind,
    Value,
    actions,
    drop_unobserved,
    has_refusals,
    required_values,
)
from raftstorm.checkers.linearizability.column_actions import ActionColumns, action_columns
from raftstorm.checkers.linearizability.register import SEARCH, check_long, check_short, decide
from raftstorm.checkers.linearizability.relaxations import suffix_from
from raftstorm.checkers.linearizability.shrink import with_context
from raftstorm.checkers.linearizability.write_clusters import Ambiguous
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation_columns import NONE, Operations
from raftstorm.checkers.verdict import Verdict
from tests.checkers.linearizability.brute_force import linearizable
from tests.checkers.linearizability.histories import Shape, Simulation
from tests.checkers.validators.register_counterexample import core_flaw
from tests.checkers.validators.register_witness import flaw
from tests.sampling import given_examples, sizes
from tests.seeded_random import check_seeds, randoms

pytestmark = pytest.mark.heavy

SHAPES = {
    "distinct": Shape(),
    "distinct, wrong": Shape(wrong=0.25),
    "repeating": Shape(distinct=False),
    "repeating, wrong": Shape(distinct=False, wrong=0.2),
    "longer, wrong": Shape(max_operations=14, max_processes=6, distinct=False, wrong=0.1),
    "longer, distinct, wrong": Shape(max_operations=14, max_processes=6, wrong=0.1),
    "refusals": Shape(refusals=True, max_operations=12),
    "refusals, wrong": Shape(refusals=True, max_operations=12, wrong=0.2),
    "refusals, repeating, wrong": Shape(refusals=True, max_operations=12, distinct=False, wrong=0.2),
    "appends": Shape(appends=True, max_operations=8),
    "appends, wrong": Shape(appends=True, max_operations=8, wrong=0.15),
}
shapes = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES.keys())


@shapes
@sizes("seeds", 60, slow=15_000)
def test_algorithms_agree_with_brute_force(seeds: int, shape: Shape) -> None:
    check_seeds(seeds, lambda rng: compare(rng, shape))


def compare(rng: random.Random, shape: Shape) -> None:
    operations = Simulation(rng, shape).run().operations
    found, initial = actions(operations), shape.initial
    truth = linearizable(found, initial)
    assert truth or shape.wrong
    agrees(frontier_search.search(found, initial, Budget()), truth, operations, initial)
    agrees(frontier_search.search_long(drop_unobserved(found), (initial,), Budget()), truth, operations, initial)
    agrees(decide(found, initial, Budget())[0], truth, operations, initial)
    if truth:
        never_refuted(drop_unobserved(found), initial)
    else:
        is_minimal(operations, found, initial)
    if has_refusals(found):
        return
    try:
        agrees(zones.decide(found, initial), truth, operations, initial)
    except Ambiguous:
        assert shape.appends or not shape.distinct or has_repeated_values(found, initial)
    columns_agree(operations, found, initial)


def never_refuted(found: Sequence[Action], initial: Value) -> None:
    """The search rarely needs these tests on a short history, so they are called directly, at every action."""
    refuter = frontier_search._Refuter(found, (initial,), Budget())
    assert all(refuter.refute(action) is None for action in found if action.certain)


def columns_agree(operations: Sequence[Operation], found: Sequence[Action], initial: Any) -> None:
    """Checks that the vectorised code gives the same actions, witness and anomaly as actions.py and zones.py."""
    columns = action_columns(Operations.of(operations), canonical(initial))
    if columns is None:
        assert any(action.kind == APPEND for action in found)
        return
    assert as_actions(columns) == found
    long, short = check_long(operations, initial, Budget()), check_short(operations, initial, Budget())
    if short.algorithm == SEARCH:
        assert long is None
        return
    assert long is not None
    assert (long.verdict, long.operations, long.why) == (short.verdict, short.operations, short.why)
    assert (list(long.witness or ()), long.anomalies) == (list(short.witness or ()), short.anomalies)


def as_actions(columns: ActionColumns) -> list[Action]:
    values = columns.values.all()
    numbers = (columns.kind, columns.value, columns.expected, columns.certain, columns.invoked, columns.returned)
    rows = zip(*(column.tolist() for column in numbers), strict=True)
    return [Action(Kind(k), values[v], values[e] if e != NONE else None, *rest) for k, v, e, *rest in rows]


def agrees(outcome: Outcome, truth: bool, operations: Sequence[Operation], initial: Any) -> None:
    assert isinstance(outcome, Linearizable) == truth
    if isinstance(outcome, Linearizable):
        assert flaw(operations, [action.invoked for action in outcome.witness], initial) is None


def has_repeated_values(found: Sequence[Action], initial: Value) -> bool:
    written = [initial, *(action.value for action in found if action.kind != 0)]
    return len(set(written)) < len(written)


def is_minimal(operations: Sequence[Operation], found: Sequence[Action], initial: Any) -> None:
    """Checks minimality both by brute force and with the independent validator."""
    (anomaly,) = check_register(operations, initial).anomalies
    assert core_flaw(operations, anomaly.operations, initial, anomaly.details["cut"], anomaly.details["known"]) is None
    assert anomaly.text
    if anomaly.details["known"] is not None:
        return  # The counterexample starts from known states, which test_prefix_states.py covers.
    core = [action for action in found if action.invoked in anomaly.operations]
    assert len(core) == len(anomaly.operations) > 0
    cut = anomaly.details["cut"]
    known = found if cut is None else suffix_from(found, cut)
    starts = [initial] if cut is None else possible_values(found)
    assert not explained(with_context(known, core), starts)
    for needless in core:
        rest = [action for action in core if action is not needless]
        assert explained(with_context(known, rest), starts), f"{needless} is not needed"


def explained(some: Sequence[Action], starts: Sequence[Value]) -> bool:
    return any(linearizable(some, start) for start in starts)


def possible_values(found: Sequence[Action]) -> list[Value]:
    """Returns every required value, every prefix of a string, and one unobserved value."""
    needed = {value for action in found for value in required_values(action)}
    return [*needed, *(v[:end] for v in needed if isinstance(v, str) for end in range(len(v))), "nobody needs it"]


@shapes
@given_examples(15, slow=40, rng=randoms)
def test_irrelevant_changes_preserve_the_verdict(shape: Shape, rng: random.Random) -> None:
    """Later completions, unknown outcomes and fewer reads keep a history valid. Renaming values changes nothing."""
    operations = Simulation(rng, shape).run().operations
    valid = check_register(operations, shape.initial).verdict is Verdict.VALID
    if not shape.appends:
        renamed = check_register([_renamed(op) for op in operations], ["v", shape.initial])
        assert (renamed.verdict is Verdict.VALID) == valid
    if valid and operations:
        victim = rng.randrange(len(operations))
        weaker = [w for at, op in enumerate(operations) for w in ((op,) if at != victim else _weaker(op, rng))]
        assert check_register(weaker, shape.initial).verdict is Verdict.VALID


@shapes
@given_examples(10, slow=25, rng=randoms)
def test_irrelevant_operations_are_ignored(shape: Shape, rng: random.Random) -> None:
    """Failed operations, timestamps and process numbers affect neither the verdict nor the counterexample."""
    operations = Simulation(rng, shape).run().operations
    result = check_register(operations, shape.initial)
    shift, names = rng.randrange(10**9), rng.sample(range(100), 6)
    for changed in (
        [op for op in operations if op.outcome is not EventType.FAIL],
        [_changed(op, lambda event: {"time": 2 * event.time + shift}) for op in operations],
        [_changed(op, lambda event: {"process": names[event.process]}) for op in operations],
    ):
        again = check_register(changed, shape.initial)
        assert again.verdict is result.verdict
        assert [a.operations for a in again.anomalies] == [a.operations for a in result.anomalies]


def _changed(op: Operation, change: Callable[[Any], dict[str, Any]]) -> Operation:
    invoke, completion = (
        None if event is None else msgspec.structs.replace(event, **change(event))
        for event in (op.invoke, op.completion)
    )
    assert invoke is not None
    return msgspec.structs.replace(op, process=invoke.process, invoke=invoke, completion=completion)


def _renamed(op: Operation) -> Operation:
    """Every value v becomes ["v", v]."""

    def new(value: Any) -> Any:
        return ["v", value]

    value = [new(each) for each in op.value] if op.f == "cas" else new(op.value)
    completion = op.completion
    if completion is not None and completion.actual is not msgspec.UNSET:
        completion = msgspec.structs.replace(completion, actual=new(completion.actual))
    return msgspec.structs.replace(op, value=value, completion=completion)


def _weaker(op: Operation, rng: random.Random) -> Sequence[Operation]:
    if op.outcome is not EventType.OK:
        return (op,)
    if op.f in ("read", "get"):
        return ()
    unknown = msgspec.structs.replace(op, outcome=EventType.INFO, returned=PENDING)
    later = msgspec.structs.replace(op, returned=op.returned + 10_000)
    return (rng.choice((unknown, later)),)
