"""Compares the specialized algorithms and the general search with a brute force."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import pytest

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, NotApplicable, Outcome
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models import MODELS
from raftstorm.checkers.models.model import read_actions
from raftstorm.checkers.objects import check_object, counter_search, greedy, prefix_removal
from raftstorm.checkers.objects.algorithm_selection import FAST, SEARCHES
from raftstorm.checkers.objects.search import search
from raftstorm.checkers.verdict import Verdict
from tests.checkers.objects.histories import Shape, Simulation, history
from tests.checkers.validators.objects import core_flaw, flaw, possible
from tests.sampling import sizes
from tests.seeded_random import check_seeds

SHAPES = {
    "fifo-queue": Shape("fifo-queue"),
    "fifo-queue, wrong": Shape("fifo-queue", wrong=0.3),
    "fifo-queue, many unknown": Shape("fifo-queue", wrong=0.1, unknown=0.5),
    "fifo-queue, mostly enqueues": Shape("fifo-queue", wrong=0.3, unknown=0.0, balance=0.65, max_operations=10),
    "fifo-queue, repeating": Shape("fifo-queue", wrong=0.2, repeats=True, max_operations=8),
    "fifo-queue, drains": Shape("fifo-queue", wrong=0.1, unknown=0.05, balance=0.7, drains=0.5, max_operations=9),
    "fifo-queue, repeating, drains": Shape(
        "fifo-queue", wrong=0.1, repeats=True, unknown=0.05, balance=0.7, drains=0.4, max_operations=9
    ),
    "unordered-queue": Shape("unordered-queue"),
    "unordered-queue, wrong": Shape("unordered-queue", wrong=0.3),
    "unordered-queue, many unknown": Shape("unordered-queue", wrong=0.1, unknown=0.5, max_operations=8),
    "unordered-queue, repeating": Shape("unordered-queue", wrong=0.2, repeats=True, max_operations=8),
    "stack": Shape("stack"),
    "stack, wrong": Shape("stack", wrong=0.3),
    "stack, many unknown": Shape("stack", wrong=0.1, unknown=0.5, max_operations=8),
    "stack, mostly pushes": Shape("stack", wrong=0.3, unknown=0.0, balance=0.65, max_operations=10),
    "stack, repeating": Shape("stack", wrong=0.2, repeats=True, max_operations=8),
    "stack, repeating, mostly pushes": Shape("stack", wrong=0.1, repeats=True, balance=0.6, max_operations=9),
    "set": Shape("set"),
    "set, wrong": Shape("set", wrong=0.2),
    "set, elements one by one": Shape("set", wrong=0.2, balance=0.0, max_operations=10),
    "set, adds and reads": Shape("set", wrong=0.1, balance=1.0, max_operations=10),
    "set, repeating": Shape("set", wrong=0.2, repeats=True, max_operations=8),
    "set, repeating, many unknown": Shape("set", wrong=0.1, repeats=True, unknown=0.5, max_operations=9),
    "counter": Shape("counter"),
    "counter, wrong": Shape("counter", wrong=0.2),
    "counter, many unknown": Shape("counter", wrong=0.2, unknown=0.5, max_operations=10),
    "multi-register": Shape("multi-register", max_operations=8),
    "multi-register, wrong": Shape("multi-register", wrong=0.2, repeats=True, max_operations=8),
    "mutex": Shape("mutex", wrong=0.1),
    "owner-mutex": Shape("owner-mutex", wrong=0.1),
    "reentrant-mutex": Shape("reentrant-mutex", wrong=0.1, max_processes=3),
    "fenced-mutex": Shape("fenced-mutex", wrong=0.1),
}
shapes = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES.keys())


@pytest.mark.heavy
@shapes
@sizes("seeds", 10, slow=4_000)
def test_algorithms_agree_with_brute_force(seeds: int, shape: Shape) -> None:
    check_seeds(seeds, lambda rng: compare(rng, shape))


@pytest.mark.parametrize("model", ["fifo-queue", "stack"])
def test_greedy_witnesses_are_valid(model: str) -> None:
    """Covers high concurrency, repeated elements and drains."""
    shape = Shape(model, repeats=True, unknown=0.05, min_operations=12, max_operations=20, balance=0.6, drains=0.3)
    found = 0
    for seed in range(300):
        operations = Simulation(random.Random(seed), shape).run().operations
        actions = MODELS[model].relevant(read_actions(MODELS[model], operations))
        attempted = greedy.attempt(actions, lifo=model == "stack")
        assert attempted is None or flaw(model, operations, [a.invoked for a in attempted.witness]) is None, seed
        found += attempted is not None
    assert found > 150


def test_greedy_applies_each_push_once() -> None:
    """Which of three equal elements a pop takes changes the order in which they must be pushed."""
    pushes = [(0, "push", 3, 3, 0, 6), (1, "push", 3, 3, 1, 7), (2, "push", 3, 3, 2, 4)]
    pops = [(3, "pop", None, 3, 3, 11), (2, "pop", None, 3, 5, 13), (0, "pop", None, 3, 10, 15)]
    rows = history([*pushes, *pops, (1, "pop", None, None, 12, 14)]).operations
    attempted = greedy.attempt(read_actions(MODELS["stack"], rows), lifo=True)
    assert attempted is not None
    assert flaw("stack", rows, [action.invoked for action in attempted.witness]) is None


LONGER = {
    name: replace(SHAPES[name], wrong=0.1, min_operations=14, max_operations=18)
    for name in SHAPES
    if SHAPES[name].model in ("fifo-queue", "unordered-queue", "stack", "set", "counter")
}
longer = pytest.mark.parametrize("shape", LONGER.values(), ids=LONGER.keys())


@pytest.mark.heavy
@longer
@sizes(("seeds", "cuts"), (24, 0), slow=(400, 20))
def test_truncated_counterexamples_are_valid(
    seeds: int, cuts: int, shape: Shape, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert check_with_cuts(shape, seeds, monkeypatch) > cuts


def check_with_cuts(shape: Shape, seeds: int, monkeypatch: pytest.MonkeyPatch) -> int:
    """Forces a cut for every counterexample, and returns how many were cut."""
    monkeypatch.setattr(prefix_removal, "MAX_UNCUT", 0)
    found = 0
    for seed in range(seeds):
        operations = Simulation(random.Random(seed), shape).run().operations
        for anomaly in check_object(shape.model, operations).anomalies:
            cut = anomaly.details["cut"]
            wrong = core_flaw(shape.model, operations, anomaly.operations, cut=cut)
            too_much = wrong is not None and "situations" in wrong
            assert wrong is None or too_much or not anomaly.details["minimal"], (seed, wrong, anomaly)
            found += cut is not None and not too_much
    return found


def compare(rng: random.Random, shape: Shape) -> None:
    compare_operations(Simulation(rng, shape).run().operations, shape)


def compare_operations(operations: Sequence[Operation], shape: Shape) -> bool:
    model = MODELS[shape.model]
    everyone = [operation.invoked for operation in operations if operation.outcome == "ok"]
    truth = possible(shape.model, operations, everyone)
    assert truth or shape.wrong
    actions = model.relevant(read_actions(model, operations))
    # The general search cannot interleave a drain with other operations.
    has_drains = any(action.call.f == "drain" for action in actions)
    algorithm = SEARCHES[shape.model].decide if has_drains else partial(search, model)
    outcomes = [algorithm(part, Budget()) for part in model.parts(actions)]
    assert all(isinstance(outcome, Linearizable) for outcome in outcomes) == truth
    if shape.model in FAST:
        fast_agrees(shape, operations, outcomes)
    if shape.model in SEARCHES:
        specialized_search_agrees(shape, operations, truth)
    if shape.model == "counter":
        assert isinstance(counter_search.decide(actions, Budget()), Linearizable) == truth
    certified(shape, operations, truth)
    return truth


def fast_agrees(shape: Shape, operations: Sequence[Operation], truths: Sequence[Outcome]) -> None:
    """Compares the log-linear algorithm on each part to which it applies."""
    model = MODELS[shape.model]
    actions = model.relevant(read_actions(model, operations))
    for part, truth in zip(model.parts(actions), truths, strict=True):
        try:
            outcome = FAST[shape.model].decide(part)
        except NotApplicable:
            continue
        assert isinstance(outcome, Linearizable) == isinstance(truth, Linearizable)
        if isinstance(outcome, Linearizable) and len(truths) == 1:
            assert flaw(shape.model, operations, [action.invoked for action in outcome.witness]) is None


def specialized_search_agrees(shape: Shape, operations: Sequence[Operation], truth: bool) -> None:
    """Compares the specialized search, even where a faster algorithm would have decided."""
    model = MODELS[shape.model]
    actions = model.relevant(read_actions(model, operations))
    attempted = greedy.attempt(actions, lifo=shape.model == "stack")
    assert attempted is None or flaw(shape.model, operations, [a.invoked for a in attempted.witness]) is None
    try:
        outcome = SEARCHES[shape.model].decide(actions, Budget())
    except NotApplicable:
        return
    assert isinstance(outcome, Linearizable) == truth
    if isinstance(outcome, Linearizable):
        assert flaw(shape.model, operations, [action.invoked for action in outcome.witness]) is None


def certified(shape: Shape, operations: Sequence[Operation], truth: bool) -> None:
    result = check_object(shape.model, operations)
    assert result.verdict is (Verdict.VALID if truth else Verdict.INVALID)
    if truth:
        assert result.witness is not None
        assert flaw(shape.model, operations, result.witness) is None
    else:
        (anomaly,) = result.anomalies
        assert anomaly.text
        assert anomaly.details["minimal"]
        assert core_flaw(shape.model, operations, anomaly.operations, cut=anomaly.details["cut"]) is None, anomaly
