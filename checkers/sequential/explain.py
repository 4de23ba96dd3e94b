"""Turns a saturation cycle into a minimal counterexample with a description.

Shrinking starts from the cycle and the paths behind its derived edges. It drops only reads and unread writes, which
cannot create a violation. An indeterminate write is kept only with a reader, which proves that it took effect.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.events import EventType
from raftstorm.checkers.sequential.forced_order import Edge, Order, Why
from raftstorm.checkers.sequential.steps import Step, describe, observed
from raftstorm.checkers.verdict import Anomaly

_STARTS = 50
"""How many steps are tried as the start of a cycle; the shortest cycle is taken."""


def explain(order: Order, budget: Budget) -> Anomaly:
    """Builds the anomaly for an order that has a cycle."""
    chosen = _with_readers(order, _support(order, _shortest_cycle(order)))
    kept = _shrink([order.steps[number] for number in sorted(chosen)], order.writes_in_time, budget)
    small = Order(kept, order.writes_in_time)
    assert small.saturate(Budget()) is None
    cycle = _shortest_cycle(small)
    return Anomaly(
        kind="not-sequential",
        operations=[step.operation.invoked for step in kept],
        text="no order of these operations is possible: " + "; ".join(_sentence(small, edge) for edge in cycle),
        details={"cycle": [small.steps[edge.source].operation.invoked for edge in cycle]},
    )


def _cyclic(order: Order) -> set[int]:
    """Returns the steps on or between cycles: what remains when the ends are removed from both sides."""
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


def _shortest_cycle(order: Order) -> list[Edge]:
    inside = _cyclic(order)
    best: list[Edge] | None = None
    for start in sorted(inside)[:_STARTS]:
        path = _path(order, start, start, inside, rounds=None)
        if path is not None and (best is None or len(path) < len(best)):
            best = path
    if best is None:  # none of the first steps is itself on a cycle
        best = next(path for start in sorted(inside) if (path := _path(order, start, start, inside, rounds=None)))
    return best


def _path(order: Order, start: int, goal: int, inside: set[int] | None, rounds: int | None) -> list[Edge] | None:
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


def _support(order: Order, cycle: Sequence[Edge]) -> set[int]:
    """Returns the steps of the cycle and of the paths that its derived edges rest on, all the way down."""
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


def _premises(order: Order, edge: Edge) -> list[Edge]:
    if edge.read is None or edge.why is Why.INITIAL:
        return []
    if edge.why is Why.OVERWRITTEN_BEFORE:
        begin, end = edge.source, edge.read
    else:
        source = order.source[edge.read]
        assert source is not None
        begin, end = source, edge.target
    return _path(order, begin, end, None, edge.round) or []


def _sources_of(order: Order, chosen: set[int]) -> set[int]:
    """Returns the writes that the chosen steps read from, transitively."""
    added: set[int] = set()
    waiting = list(chosen)
    while waiting:
        source = order.source.get(waiting.pop())
        if source is not None and source not in chosen | added:
            added.add(source)
            waiting.append(source)
    return added


def _with_readers(order: Order, chosen: set[int]) -> set[int]:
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


def _is_unknown(step: Step) -> bool:
    return step.operation.outcome is EventType.INFO


def _happened(steps: Sequence[Step]) -> list[Step]:
    """Drops the indeterminate writes that none of the steps has read."""
    certain = [step for step in steps if not _is_unknown(step)]
    kept = {id(step) for step in observed(certain, [step for step in steps if _is_unknown(step)])}
    return [step for step in steps if not _is_unknown(step) or id(step) in kept]


def _contradicts(kept: Sequence[Step], writes_in_time: bool, budget: Budget) -> bool:
    return Order(kept, writes_in_time).saturate(budget) is None


def _shrink(kept: list[Step], writes_in_time: bool, budget: Budget) -> list[Step]:
    """Removes steps one at a time until the counterexample is minimal or time runs out."""
    before = len(kept) + 1
    try:
        while len(kept) < before:
            before = len(kept)
            for step in kept[::-1]:
                fewer = _happened([other for other in kept if other is not step])
                if _may_leave_out(step, fewer) and _contradicts(fewer, writes_in_time, budget):
                    kept = fewer
    except OutOfTime:
        pass
    return kept


def _may_leave_out(step: Step, others: Sequence[Step]) -> bool:
    return step.writes is None or not any(other.key == step.key and other.reads == step.writes for other in others)


def _sentence(order: Order, edge: Edge) -> str:
    before, after = (describe(order.steps[number].operation) for number in (edge.source, edge.target))
    if edge.why is Why.PROCESS:
        return f"{before}, and then {after}"
    if edge.why is Why.READS_FROM:
        return f"{before}, which must come before {after}"
    if edge.why is Why.TIME:
        return f"{before}, which completed before this began: {after}"
    if edge.why is Why.INITIAL:
        return f"{before}, the initial value, which must come before {after}"
    assert edge.read is not None
    read = describe(order.steps[edge.read].operation)
    return f"{before}, which must come before {after} ({read}, {edge.why.value})"
