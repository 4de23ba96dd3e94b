"""Decides an isolation level, and shrinks a violation to the transactions that it needs.

Polynomial checks run to their end unless the time limit is reached. Only the NP-complete search has a step limit.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.history import PENDING
from raftstorm.checkers.isolation_levels import REALTIME, implies
from raftstorm.checkers.shrinking import remove_chunks
from raftstorm.checkers.transactions.exact.precedence import (
    INTERNAL,
    MAX_CLOSURE_NODES,
    Closure,
    Edge,
    Precedence,
    append_edges,
    overwrite_node,
    process_edges,
    realtime_edges,
)
from raftstorm.checkers.transactions.exact.problem import (
    INITIAL,
    LEVELS,
    Isolation,
    Level,
    Problem,
    Read,
    StepLimit,
    TooLarge,
)
from raftstorm.checkers.transactions.exact.search import Search

STEPS: Final = 3_000_000
"""The limit for each of search and shrinking: a few seconds."""
STEPS_PER_NODE: Final = 40
"""The search's additional allowance, so that length alone never leaves a history undecided."""
UNLIMITED: Final = 1 << 62


class SearchLimit(OutOfTime):
    """The search reached its step limit after the polynomial checks had found no violation."""


@dataclass(frozen=True)
class Violation:
    """A subhistory that violates a level. `cycle` is None if refuting it takes a case analysis."""

    problem: Problem
    model: str
    minimal: bool
    graph: Precedence
    cycle: list[Edge] | None


def refute(problem: Problem, level: Level, budget: Budget) -> set[int] | None:
    """Returns transactions that together violate the level, or None if it holds.

    Raises SearchLimit, TooLarge, or plain OutOfTime for the time limit.
    """
    allowance = STEPS_PER_NODE * problem.size * level.width
    if level.isolation is Isolation.CAUSAL and problem.size > MAX_CLOSURE_NODES:
        return _refute_long_causal(problem, level, budget)
    if level.polynomial:
        return _refute(problem, level, StepLimit(UNLIMITED, budget), StepLimit(0, budget))
    # The search alone settles most histories in less time than inference would take.
    with suppress(OutOfTime):
        nodes = Search(problem, level).run(StepLimit(allowance, budget))
        return nodes and _with_evidence(problem, {node // level.width for node in nodes})
    budget.spend()
    try:
        return _refute(problem, level, StepLimit(UNLIMITED, budget), StepLimit(STEPS + allowance, budget))
    except TooLarge:
        raise
    except OutOfTime:
        budget.spend()
        raise SearchLimit from None


def _refute_long_causal(problem: Problem, level: Level, budget: Budget) -> set[int] | None:
    """Checks causal consistency through the next weaker and stronger levels, for histories whose transitive closure
    would not fit in memory.
    """
    txns = refute(problem, Level(Isolation.ATOMIC, level.order), budget)
    with suppress(SearchLimit):
        if txns is not None or refute(problem, Level(Isolation.PREFIX, level.order), budget) is None:
            return txns
    raise TooLarge


def _refute(problem: Problem, level: Level, inference_limit: StepLimit, search_limit: StepLimit) -> set[int] | None:
    graph = Precedence(problem, level)
    try:
        cycle = (check_visibility if level.polynomial else infer)(problem, level, graph, inference_limit)
    except TooLarge:
        if level.polynomial:
            raise
        with suppress(OutOfTime):  # the edges inferred so far still hold, so the search may succeed
            return _search(problem, level, graph, search_limit)
        raise
    if cycle:
        return _with_evidence(problem, graph.support(cycle))
    return None if level.polynomial else _search(problem, level, graph, search_limit)


def _search(problem: Problem, level: Level, graph: Precedence, limit: StepLimit) -> set[int] | None:
    nodes = Search(problem, level, graph.incoming).run(limit)
    if nodes is None:
        return None
    edges = [edge for node in nodes for edge in graph.outgoing[node].values() if edge.target in nodes]
    return _with_evidence(problem, {node // level.width for node in nodes} | graph.support(edges))


def _with_evidence(problem: Problem, txns: set[int]) -> set[int]:
    """Adds the readers that establish the order of these transactions' appends."""
    return txns | {
        read.txn for key, read in problem.longest_reads.items() if len(txns.intersection(problem.writers[key])) > 1
    }


def minimize(problem: Problem, model: str, txns: set[int], budget: Budget) -> Violation:
    """Shrinks a result of `refute`, and attributes it to the weakest comparable level that it violates."""
    problem, limit = problem.restrict(txns), StepLimit(STEPS, budget)

    def violates(candidate: Problem, name: str) -> bool:
        return _refute(candidate, LEVELS[name], limit, limit) is not None

    with suppress(OutOfTime):
        model = next((name for name in _weaker_levels(model) if violates(problem, name)), model)
    kept, minimal = remove_chunks(range(problem.size), lambda txns: violates(problem.restrict(txns), model))
    problem = problem.restrict(kept)
    level = LEVELS[model]
    graph, cycle = Precedence(problem, level), None
    with suppress(OutOfTime):
        cycle = (check_visibility if level.polynomial else infer)(problem, level, graph, StepLimit(STEPS, budget))
    return Violation(problem, model, minimal, graph, cycle)


def _weaker_levels(model: str) -> list[str]:
    """Returns the weaker levels to which a violation may be attributed.

    Snapshot isolation and serializability use Adya's anomaly names, so they are compared only with each other.
    """
    adya = LEVELS[model].isolation in (Isolation.SNAPSHOT, Isolation.SERIAL)
    kinds = (Isolation.SNAPSHOT, Isolation.SERIAL) if adya else (Isolation.ATOMIC, Isolation.CAUSAL)
    return [
        name for name, level in LEVELS.items() if level.isolation in kinds and name != model and implies(model, name)
    ]


# Infers the orderings that serializability, snapshot isolation or prefix consistency force, to a fixed point.
#
# This is the pruning step of Cobra (Tan et al., OSDI 2020) and PolySI (Huang et al., VLDB 2023). If R read a key from
# W, no other writer U of that key commits between them. Therefore:
#
# - rw: if W precedes U, then R precedes U.
# - ww: if U precedes R, then U precedes W.
# - Under snapshot isolation, writers of one key do not overlap: if U starts before W commits, U commits before W
#   starts.
#
# A cycle refutes the level. Without one, the inferred edges narrow the search.


def infer(problem: Problem, level: Level, graph: Precedence, limit: StepLimit) -> list[Edge] | None:
    """Adds all forced orderings to an empty precedence graph, and returns a cycle as soon as one appears."""
    graph.add(_observed_edges(problem, level), limit)
    rules = [_later_writers, _earlier_writers]
    if level.isolation is Isolation.SNAPSHOT:
        rules.insert(0, _conflicting_writers)
    round_ = idle_rounds = 0
    while (cycle := graph.find_cycle()) is None and idle_rounds < len(rules):
        rule = rules[round_ % len(rules)]
        round_ += 1
        limit.spend(len(problem.reads))
        edges = rule(problem, level, Closure(graph, limit, descendants=rule is _later_writers), round_)
        idle_rounds = 0 if graph.add(edges, limit) else idle_rounds + 1
    return cycle


def _observed_edges(problem: Problem, level: Level) -> Iterator[Edge]:
    width = level.width
    if width == 2:
        yield from (Edge(2 * txn, 2 * txn + 1, INTERNAL) for txn in range(problem.size))
    for read in problem.reads:
        if read.writer != INITIAL:
            yield Edge(read.writer * width + width - 1, read.txn * width, "wr", read.key, read)
    yield from append_edges(problem, level)
    if level.order:
        yield from (realtime_edges if level.order == REALTIME else process_edges)(problem, width)


def _later_writers(problem: Problem, level: Level, descendants: Closure, round_: int) -> Iterator[Edge]:
    width = level.width
    for key, reads in problem.reads_by_key.items():
        commits = descendants.bits(txn * width + width - 1 for txn in problem.writers.get(key, ()))
        for read in reads:
            start, source = read.txn * width, read.writer * width + width - 1
            initial = read.writer == INITIAL
            later = commits if initial else descendants.without(commits & descendants.reach[source], source)
            self_evident = initial or problem.append_order is not None
            for commit in descendants.nearest(later, descendants.reach[start]):
                yield Edge(start, commit, "rw", key, read, None if self_evident else (source, commit), round_)


def _earlier_writers(problem: Problem, level: Level, ancestors: Closure, round_: int) -> Iterator[Edge]:
    width = level.width
    for key, reads in problem.reads_by_key.items():
        commits = ancestors.bits(txn * width + width - 1 for txn in problem.writers.get(key, ()))
        for read in reads:
            if read.writer != INITIAL:
                start = read.txn * width
                earlier = ancestors.without(commits & ancestors.reach[start], start)
                for commit in ancestors.nearest(earlier, ancestors.reach[read.writer * width + width - 1]):
                    yield Edge(commit, overwrite_node(level, read.writer), "ww", key, read, (commit, start), round_)


def _conflicting_writers(problem: Problem, level: Level, ancestors: Closure, round_: int) -> Iterator[Edge]:
    for key, writers in problem.writers.items():
        starts = ancestors.bits(2 * txn for txn in writers)
        for txn in writers:
            start, commit = 2 * txn, 2 * txn + 1
            for other in ancestors.nearest(ancestors.without(starts & ancestors.reach[commit], start)):
                if not ancestors.reach[start] & ancestors.bits([other + 1]):
                    yield Edge(other + 1, start, "ww", key, None, (other, commit), round_)


# Monotonic atomic view, read atomic and causal consistency, in polynomial time.
#
# This follows Biswas and Enea, "On the Complexity of Checking Transactional Consistency" (OOPSLA 2019). All three
# levels have one rule: if a writer of a key is visible to a read of that key, the read returns that write or a later
# one.
#
# | level | visible to a read |
# |---|---|
# | monotonic atomic view | the transactions that earlier reads of its transaction observed |
# | read atomic | the transactions that any read of its transaction observed |
# | causal | the same, transitively |
#
# The session variants add the earlier transactions of the same process. Visibility does not depend on the version
# order, so one pass finds every required ordering, and the level holds exactly if they are acyclic.


def check_visibility(problem: Problem, level: Level, graph: Precedence, limit: StepLimit) -> list[Edge] | None:
    """Adds the visibility orderings to an empty precedence graph, and returns a cycle if and only if the level is
    violated.
    """
    for read in problem.reads:
        graph.add((Edge(writer, read.txn, "wr", read.key, read) for writer in problem.observed(read)), limit)
    if level.order:
        graph.add(process_edges(problem, 1), limit)
    if cycle := graph.find_cycle():
        return cycle
    causal = level.isolation is Isolation.CAUSAL
    for read, visible in _causal_writers(problem, Closure(graph, limit)) if causal else _direct_writers(problem, level):
        limit.spend(1)
        for writer in sorted(visible.difference(problem.observed(read))):
            if read.writer == INITIAL or problem.append_order is not None:
                return [*graph.path(writer, read.txn, 1), Edge(read.txn, writer, "rw", read.key, read)]
            graph.add([Edge(writer, read.writer, "ww", read.key, read, (writer, read.txn), 1)], limit)
    return graph.find_cycle()


def _causal_writers(problem: Problem, ancestors: Closure) -> Iterator[tuple[Read, set[int]]]:
    """Yields each read with the latest writers of its key in its causal past."""
    for key, reads in problem.reads_by_key.items():
        writers = ancestors.bits(problem.writers.get(key, ()))
        for read in reads:
            yield read, set(ancestors.nearest(ancestors.without(ancestors.reach[read.txn] & writers, read.txn)))


def _direct_writers(problem: Problem, level: Level) -> Iterator[tuple[Read, set[int]]]:
    """Yields each read with the writers of its key that are directly visible to it."""
    written: defaultdict[int, set[int]] = defaultdict(set)
    for key, writers in problem.writers.items():
        for txn in writers:
            written[txn].add(key)
    reads: defaultdict[int, list[Read]] = defaultdict(list)
    for read in problem.reads:
        reads[read.txn].append(read)
    last_in_session: dict[tuple[int, int], tuple[int]] = {}
    for txn, process in enumerate(problem.process):
        keys = {read.key for read in reads[txn]}
        visible = {key: set(last_in_session.get((process, key), ())) for key in keys}
        observed: set[int] = set()
        for read in reads[txn]:
            if level.isolation is Isolation.MONOTONIC:
                yield read, visible[read.key]
            for writer in set(problem.observed(read)) - observed:
                observed.add(writer)
                for key in written[writer] & keys:
                    visible[key].add(writer)
        if level.isolation is Isolation.ATOMIC:
            yield from ((read, visible[read.key]) for read in reads[txn])
        if level.order and problem.returned[txn] < PENDING:
            last_in_session.update({(process, key): (txn,) for key in written[txn]})
