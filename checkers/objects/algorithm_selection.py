"""Chooses the fastest exact algorithm that applies to an object's history, and runs it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, cast

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, NotApplicable, Outcome, Violation, merge_orders
from raftstorm.checkers.models import MODELS, Action, Model, State
from raftstorm.checkers.models.counters import Counter
from raftstorm.checkers.objects import (
    counter_bounds,
    counter_search,
    fifo,
    fifo_search,
    greedy,
    lifo,
    lifo_search,
    set_membership,
    unordered_queue,
    unordered_search,
)
from raftstorm.checkers.objects.search import search

SEARCH: Final = "just-in-time search (Wing and Gong, Lowe)"
CHECK_INTERVAL: Final = 256
"""The number of independent parts between checks of the time limit."""


class FastAlgorithm(NamedTuple):
    """A log-linear algorithm. `decide` raises NotApplicable if it does not apply."""

    name: str
    decide: Callable[[Sequence[Action]], Outcome[Action]]
    why: str


FAST: Final[Mapping[str, FastAlgorithm]] = {
    "fifo-queue": FastAlgorithm(fifo.NAME, fifo.decide, "no element was enqueued twice"),
    "unordered-queue": FastAlgorithm(
        unordered_queue.NAME, unordered_queue.decide, "it was never found empty, or no element was enqueued twice"
    ),
    "stack": FastAlgorithm(lifo.NAME, lifo.decide, "no element was pushed twice"),
    "set": FastAlgorithm(set_membership.NAME, set_membership.decide, "no element was added twice"),
}


class SpecializedSearch(NamedTuple):
    """A specialized search that handles repeated elements. It may also raise NotApplicable."""

    name: str
    decide: Callable[[Sequence[Action], Budget], Outcome[Action]]


SEARCHES: Final[Mapping[str, SpecializedSearch]] = {
    "fifo-queue": SpecializedSearch(fifo_search.NAME, fifo_search.decide),
    "unordered-queue": SpecializedSearch(unordered_search.NAME, unordered_search.decide),
    "stack": SpecializedSearch(lifo_search.NAME, lifo_search.decide),
}


@dataclass(frozen=True)
class Decision:
    outcome: Outcome[Action]
    algorithm: str
    why: str
    """The reason for choosing this algorithm."""


def decide(model: Model, actions: Sequence[Action], budget: Budget, starts: Sequence[State] = ()) -> Decision:
    """Decides linearizability, from any of the states in `starts` if given. Raises OutOfTime."""
    relevant = model.relevant(actions)
    if type(model) is Counter:
        return _decide_counter(relevant, budget, cast("Sequence[int]", starts))
    if starts:
        return Decision(search(model, relevant, budget, starts), SEARCH, "the start of the history was dropped")
    decisions = []
    for at, part in enumerate(model.parts(relevant)):
        if at % CHECK_INTERVAL == 0:
            budget.spend()
        decision = _decide_part(model, part, budget)
        if isinstance(decision.outcome, Violation):
            return decision
        decisions.append(decision)
    return _all_linearizable(decisions or [_decide_part(model, (), budget)])


def _decide_counter(actions: Sequence[Action], budget: Budget, starts: Sequence[int]) -> Decision:
    try:
        outcome = counter_bounds.decide(actions, starts_at_zero=not starts)
    except NotApplicable as why:
        return Decision(counter_search.decide(actions, budget, starts or (0,)), counter_search.NAME, str(why))
    return Decision(outcome, counter_bounds.NAME, "two reads are conclusive")


def _decide_part(model: Model, part: Sequence[Action], budget: Budget) -> Decision:
    fast = FAST.get(model.name)
    if fast is None or type(model) is not type(MODELS[model.name]):
        return Decision(search(model, part, budget), SEARCH, f"the general method for a {model.name}")
    ordered = model.name in ("fifo-queue", "stack")
    if ordered and (order := greedy.attempt(part, lifo=model.name == "stack")) is not None:
        return Decision(order, greedy.NAME, f"no more than {greedy.MAX_ACTIONS} operations")
    try:
        return Decision(fast.decide(part), fast.name, fast.why)
    except NotApplicable as why:
        return _decide_by_search(model, part, budget, str(why))


def _decide_by_search(model: Model, part: Sequence[Action], budget: Budget, why: str) -> Decision:
    specialized = SEARCHES.get(model.name)
    if specialized is not None:
        try:
            return Decision(specialized.decide(part, budget), specialized.name, why)
        except NotApplicable as more:
            why = str(more)
    return Decision(search(model, part, budget), SEARCH, why)


def _all_linearizable(decisions: Sequence[Decision]) -> Decision:
    if len(decisions) == 1:
        return decisions[0]
    orders = [each.outcome.witness for each in decisions if isinstance(each.outcome, Linearizable)]
    reasons = {each.algorithm: each.why for each in reversed(decisions)}
    return Decision(Linearizable(merge_orders(orders)), " and ".join(reasons), "; ".join(reasons.values()))
