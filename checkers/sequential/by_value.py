"""Checks sequential consistency across all keys from values alone, without trusting log indexes.

After ruling out impossible compare-and-set responses, it tries three methods, cheapest first:

1. Verify the order of the reported log indexes as a candidate witness.
2. Saturate the ordering constraints (forced_order.py) in polynomial time. A cycle is a counterexample.
3. Run a bounded search (search.py). If that is inconclusive, the verdict is unknown.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.sequential.explain import explain, false_mismatches
from raftstorm.checkers.sequential.forced_order import ForcedOrder, UnwrittenValue
from raftstorm.checkers.sequential.search import search
from raftstorm.checkers.sequential.steps import INITIAL, AmbiguousValues, RegisterStep, steps
from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.checkers.written_values import invented_value


@dataclass(frozen=True)
class SequentialByValue:
    search_steps: int = 500_000
    """The maximum number of states that the search visits."""
    name: str = "sequential-by-value"

    def check(self, recording: Recording, budget: Budget) -> Result:
        all_steps = steps(recording.history.operations)
        result = Result(checker=self.name, verdict=Verdict.VALID, operations=len(all_steps))
        refused = next(false_mismatches(recording.history.operations), None)
        if refused is not None:
            return _refuted(result, refused, "a compare-and-set that reported a false mismatch")
        if is_witness(all_steps, reported_order(all_steps)):
            result.algorithm = "witness: the order of the reported log indexes, checked by value"
            return result
        try:
            order = ForcedOrder(all_steps)
        except UnwrittenValue as error:
            return _refuted(result, invented_value(all_steps[error.step].operation), "a value that was never written")
        except AmbiguousValues as error:
            result.verdict, result.reason = Verdict.UNKNOWN, f"{error}, so reads cannot identify the writer"
            return result
        if order.saturate(budget) is None:
            return _refuted(result, explain(order, budget), "saturation (Zennou et al., CAV 2019)")
        return self._search(order, result, budget)

    def _search(self, order: ForcedOrder, result: Result, budget: Budget) -> Result:
        result.algorithm = "bounded search after saturation"
        try:
            found = search(order, budget, self.search_steps)
        except OutOfTime:
            result.verdict, result.reason = (
                Verdict.UNKNOWN,
                "saturation found no cycle, and the search reached its limit",
            )
            return result
        if found is None:
            result.verdict = Verdict.INVALID
            result.anomalies = [_no_order(order.steps)]
        else:
            assert is_witness(order.steps, found)
        return result


def _refuted(result: Result, anomaly: Anomaly, algorithm: str) -> Result:
    result.verdict, result.anomalies, result.algorithm = Verdict.INVALID, [anomaly], algorithm
    return result


def _no_order(all_steps: Sequence[RegisterStep]) -> Anomaly:
    return Anomaly(
        kind="no-sequential-order",
        operations=[step.invoked for step in all_steps],
        text=f"in every order of these {len(all_steps)} operations that respects process order, "
        "some read misses the latest write",
    )


def reported_order(all_steps: Sequence[RegisterStep]) -> list[int]:
    """Sorts the steps by reported log index, with reads after the write at their index.

    An indeterminate write goes just before its first read. Any other step without an index follows its session.
    """
    first_seen: dict[tuple[str | None, bytes], int] = {}
    for step in all_steps:
        index = step.log_index
        if index is not None and step.reads is not None:
            at = index - (step.writes is not None)
            keyed_value = (step.key, step.reads)
            first_seen[keyed_value] = min(at, first_seen.get(keyed_value, at))
    last: dict[int, int] = {}
    ranked: list[tuple[int, int, int]] = []
    for number, step in enumerate(all_steps):
        index = step.log_index
        if index is None and step.writes is not None:
            index = first_seen.get((step.key, step.writes))
        at = last.get(step.session, 0) if index is None else index
        last[step.session] = max(at, last.get(step.session, 0))
        ranked.append((at, int(step.writes is None), number))
    return [number for _, _, number in sorted(ranked)]


def is_witness(all_steps: Sequence[RegisterStep], order: Sequence[int]) -> bool:
    """Returns True if the order contains every step once, respects session order, and satisfies every read."""
    if sorted(order) != list(range(len(all_steps))):
        return False
    state: dict[str | None, bytes] = {}
    last: dict[int, int] = {}
    for number in order:
        step = all_steps[number]
        if last.get(step.session, -1) > number:
            return False
        last[step.session] = number
        if step.reads is not None and state.get(step.key, INITIAL) != step.reads:
            return False
        if step.writes is not None:
            state[step.key] = step.writes
    return True
