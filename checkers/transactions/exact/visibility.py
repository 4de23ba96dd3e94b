"""Monotonic atomic view, read atomic and causal consistency, in polynomial time.

This follows Biswas and Enea, "On the Complexity of Checking Transactional Consistency" (OOPSLA 2019). All three levels
have one rule: if a writer of a key is visible to a read of that key, the read returns that write or a later one.

| level | visible to a read |
|---|---|
| monotonic atomic view | the transactions that earlier reads of its transaction observed |
| read atomic | the transactions that any read of its transaction observed |
| causal | the same, transitively |

The session variants add the earlier transactions of the same process. Visibility does not depend on the version order,
so one pass finds every required ordering, and the level holds exactly if they are acyclic.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from raftstorm.checkers.history import PENDING
from raftstorm.checkers.transactions.exact.precedence import Closure, Edge, Precedence, process_edges
from raftstorm.checkers.transactions.exact.problem import INITIAL, Isolation, Level, Problem, Read, StepLimit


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
