"""Turns a saturation cycle into a minimal counterexample with a description.

Shrinking starts from the cycle and the paths behind its derived edges. It drops only reads and unread writes, which
cannot create a violation. An indeterminate write is kept only with a reader, which proves that it took effect.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.operations.selection import select
from raftstorm.checkers.sequential.forced_order import Edge, EdgeReason, ForcedOrder
from raftstorm.checkers.sequential.steps import RegisterStep, cas_results, observed
from raftstorm.checkers.verdict import Anomaly

NOT_SEQUENTIAL = "not-sequential"
_MAX_STARTS = 50
"""How many steps are tried as the start of a cycle; the shortest cycle is taken."""


def explain(order: ForcedOrder, budget: Budget) -> Anomaly:
    """Builds the anomaly for an order that has a cycle."""
    return explained(lambda: _explain_cycle(order, budget), NOT_SEQUENTIAL)


def _explain_cycle(order: ForcedOrder, budget: Budget) -> Anomaly:
    chosen = _with_readers(order, _support(order, _shortest_cycle(order)))
    kept = _shrink([order.steps[number] for number in sorted(chosen)], order.real_time_writes, budget)
    small = ForcedOrder(kept, order.real_time_writes)
    assert small.saturate(Budget()) is None
    cycle = _shortest_cycle(small)
    return Anomaly(
        kind=NOT_SEQUENTIAL,
        operations=[step.invoked for step in kept],
        text="no order of these operations is possible: " + "; ".join(_sentence(small, edge) for edge in cycle),
        details={"cycle": [small.steps[edge.source].invoked for edge in cycle]},
    )


def _cyclic(order: ForcedOrder) -> set[int]:
    """Returns the steps on or between cycles, by repeatedly removing steps with no predecessors or no successors."""
    into, out = list(order.sources_count), [len(targets) for targets in order.targets]
    sources: list[list[int]] = [[] for _ in order.steps]
    for source, target in order.edges:
        sources[target].append(source)
    left = set(range(len(order.steps)))
    for counts, onward in ((into, order.targets), (out, sources)):
        ends = [number for number in left if not counts[number]]
        while ends:
            number = ends.pop()
            left.discard(number)
            for neighbour in onward[number]:
                counts[neighbour] -= 1
                if not counts[neighbour] and neighbour in left:
                    ends.append(neighbour)
    return left


def _shortest_cycle(order: ForcedOrder) -> list[Edge]:
    inside = _cyclic(order)
    best: list[Edge] | None = None
    for start in sorted(inside)[:_MAX_STARTS]:
        path = _path(order, start, start, inside, rounds=None)
        if path is not None and (best is None or len(path) < len(best)):
            best = path
    if best is None:  # none of the first steps is itself on a cycle
        best = next(path for start in sorted(inside) if (path := _path(order, start, start, inside, rounds=None)))
    return best


def _path(order: ForcedOrder, start: int, goal: int, inside: set[int] | None, rounds: int | None) -> list[Edge] | None:
    """Returns a shortest non-empty path, using only edges from before round `rounds` if that is given."""
    parents: dict[int, Edge] = {}
    queue = deque([start])
    while queue:
        number = queue.popleft()
        for target in order.targets[number]:
            edge = order.edges[number, target]
            if target in parents or (inside is not None and target not in inside):
                continue
            if rounds is not None and edge.round >= rounds:
                continue
            parents[target] = edge
            if target == goal:
                return _trace_back(parents, start, goal)
            queue.append(target)
    return None


def _trace_back(parents: dict[int, Edge], start: int, goal: int) -> list[Edge]:
    path = [parents[goal]]
    while path[-1].source != start:
        path.append(parents[path[-1].source])
    return path[::-1]


def _support(order: ForcedOrder, cycle: Sequence[Edge]) -> set[int]:
    """Returns the steps of the cycle and, recursively, of the paths that justify its derived edges."""
    chosen: set[int] = set()
    waiting = list(cycle)
    seen: set[tuple[int, int]] = set()
    while waiting:
        edge = waiting.pop()
        if (edge.source, edge.target) in seen:
            continue
        seen.add((edge.source, edge.target))
        chosen |= {edge.source, edge.target}
        waiting.extend(_premises(order, edge))
        if edge.read is not None:
            chosen.add(edge.read)
            source = order.source[edge.read]
            chosen |= {source} if source is not None else set()
    return chosen | _sources_of(order, chosen)


def _premises(order: ForcedOrder, edge: Edge) -> list[Edge]:
    if edge.read is None or edge.why is EdgeReason.INITIAL:
        return []
    if edge.why is EdgeReason.OVERWRITTEN_BEFORE:
        begin, end = edge.source, edge.read
    else:
        source = order.source[edge.read]
        assert source is not None
        begin, end = source, edge.target
    return _path(order, begin, end, None, edge.round) or []


def _sources_of(order: ForcedOrder, chosen: set[int]) -> set[int]:
    """Returns the writes that the chosen steps read from, transitively."""
    added: set[int] = set()
    waiting = list(chosen)
    while waiting:
        source = order.source.get(waiting.pop())
        if source is not None and source not in chosen | added:
            added.add(source)
            waiting.append(source)
    return added


def _with_readers(order: ForcedOrder, chosen: set[int]) -> set[int]:
    """Adds, for each indeterminate write, a chain of readers that ends at a completed operation."""
    reader_of: dict[int, int] = {}
    waiting = deque(number for number, step in enumerate(order.steps) if not _is_unknown(step))
    while waiting:
        reader = waiting.popleft()
        source = order.source.get(reader)
        if source is not None and source not in reader_of:
            reader_of[source] = reader
            waiting.append(source)
    added: set[int] = set()
    for number in chosen:
        while _is_unknown(order.steps[number]):
            number = reader_of[number]
            added.add(number)
    return chosen | added


def _is_unknown(step: RegisterStep) -> bool:
    return not step.is_ok


def _happened(steps: Sequence[RegisterStep]) -> list[RegisterStep]:
    """Drops the indeterminate writes that none of the steps has read."""
    certain = [step for step in steps if not _is_unknown(step)]
    kept = {id(step) for step in observed(certain, [step for step in steps if _is_unknown(step)])}
    return [step for step in steps if not _is_unknown(step) or id(step) in kept]


def _has_cycle(kept: Sequence[RegisterStep], real_time_writes: bool, budget: Budget) -> bool:
    return ForcedOrder(kept, real_time_writes).saturate(budget) is None


def _shrink(kept: list[RegisterStep], real_time_writes: bool, budget: Budget) -> list[RegisterStep]:
    """Removes steps one at a time until the counterexample is minimal or time runs out."""
    before = len(kept) + 1
    try:
        while len(kept) < before:
            before = len(kept)
            for step in kept[::-1]:
                fewer = _happened([other for other in kept if other is not step])
                if _may_leave_out(step, fewer) and _has_cycle(fewer, real_time_writes, budget):
                    kept = fewer
    except OutOfTime:
        pass
    return kept


def _may_leave_out(step: RegisterStep, others: Sequence[RegisterStep]) -> bool:
    return step.writes is None or not any(other.key == step.key and other.reads == step.writes for other in others)


def _sentence(order: ForcedOrder, edge: Edge) -> str:
    before, after = (with_key(order.steps[number].operation) for number in (edge.source, edge.target))
    if edge.why is EdgeReason.PROCESS:
        return f"{before}, and then {after}"
    if edge.why is EdgeReason.READS_FROM:
        return f"{before}, which must come before {after}"
    if edge.why is EdgeReason.TIME:
        return f"{before}, which completed before this began: {after}"
    if edge.why is EdgeReason.INITIAL:
        return f"{before}, the initial value, which must come before {after}"
    assert edge.read is not None
    read = with_key(order.steps[edge.read].operation)
    return f"{before}, which must come before {after} ({read}, {edge.why.value})"


# Finds compare-and-sets that reported a mismatch although they saw the expected value.


def false_mismatches(operations: Sequence[Operation]) -> Iterator[Anomaly]:
    """Yields an anomaly for each compare-and-set whose reported mismatch is impossible."""
    table = Operations.of(select(operations, lambda op: op.f == "cas"))
    arguments, mismatches = cas_results(table)
    for row in sorted(mismatches):
        if canonical(mismatches[row]) == canonical(arguments[row][0]):
            op = table[row]
            yield Anomaly(
                kind="cas-refused-match",
                key=op.key,
                operations=[op.invoked],
                text=f"{with_key(op)}, the value that it expected, but reported a mismatch",
            )
