"""Loops that cannot be vectorised. They use only arrays and numbers, so compiled_loops.py can compile them."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from raftstorm.checkers.transactions.transaction_table import Integers

Relations = npt.NDArray[np.uint16]


def common_prefix(elements: Integers, start: Integers, length: Integers, spine: Integers) -> Integers:
    """Returns the length of each list's common prefix with the longest read of its key.

    `start` and `spine` are offsets into `elements`.
    """
    common = np.zeros(len(start), np.int64)
    for row in range(len(start)):
        at = 0
        while at < length[row] and elements[start[row] + at] == elements[spine[row] + at]:
            at += 1
        common[row] = at
    return common


def next_versions(
    version: Integers, invoked: Integers, returned: Integers, begin: Integers, end: Integers
) -> tuple[Integers, Integers]:
    """Returns pairs of versions of a key that were accessed in real-time order, without transitive pairs.

    Each row is one transaction's access to a version, sorted by key and invocation. Rows begin[v] to end[v] are the
    accesses to v's key that were invoked after an access to v had returned.
    """
    first, second = [0], [0]
    for one in range(len(begin)):
        soonest = np.int64(1) << 62
        for row in range(begin[one], end[one]):
            if invoked[row] > soonest:
                break
            if version[row] != one:
                first.append(one)
                second.append(version[row])
                soonest = min(soonest, returned[row])
    return np.array(first[1:], np.int64), np.array(second[1:], np.int64)


def levels(offsets: Integers, targets: Integers, waiting: Integers) -> Integers:
    """Returns the depth of each node of an acyclic graph. `waiting` holds the in-degrees, and is overwritten."""
    level = np.zeros(len(waiting), np.int64)
    ready = np.empty(len(waiting), np.int64)
    begin = end = 0
    for node in range(len(waiting)):
        if waiting[node] == 0:
            ready[end] = node
            end += 1
    while begin < end:
        node = ready[begin]
        begin += 1
        for edge in range(offsets[node], offsets[node + 1]):
            target = targets[edge]
            level[target] = max(level[target], level[node] + 1)
            waiting[target] -= 1
            if waiting[target] == 0:
                ready[end] = target
                end += 1
    return level


def nearest(
    offsets: Integers,
    targets: Integers,
    relations: Relations,
    txns: int,
    label: Integers,
    level: Integers,
    starts: Integers,
    sources: Integers,
    mask: int,
    rw: int,
    alternate: bool,
    edge_budget: int,
    stamp: int,
    seen: Integers,
    parent: Integers,
    entered: Relations,
    depth: Integers,
) -> tuple[int, int, int, int]:
    """Finds the start edge on the shortest cycle, by a breadth-first search from each.

    Nodes from `txns` up are auxiliary: entering one counts as a step, leaving it does not. A state is 2 * node, plus 1
    if the last step was an rw; `alternate` forbids adjacent rw edges. The search follows relations in `mask`, stays
    within the start's label and at or below its level, and stops after `edge_budget` edges. The last four arrays are
    scratch space per state; `seen` has no value above `stamp`, and `parent` and `entered` trace the last search.

    Returns the index in `starts` (or -1), the last state of the cycle, its closing relation, and the remaining budget.
    """

    def is_out_of_bounds(state: int, source: int) -> bool:  # numba can call no other plain function than a nested one
        return bool(label[state] != label[2 * source] or level[state >> 1] > level[source])

    turning = rw if alternate else 0
    queue, between = np.zeros(len(seen), np.int64), np.zeros(len(seen), np.int64)
    chosen, closing, relation, best = -1, -1, 0, len(seen) + 1
    for at in range(len(starts)):
        edge, source, origin = starts[at], sources[at], 2 * sources[at]
        state = 2 * targets[edge] + int(relations[edge] & turning != 0)
        if edge_budget <= 0 or best <= 2 or is_out_of_bounds(state, source):
            continue
        stamp += 1
        seen[state], parent[state], entered[state], depth[state] = stamp, origin, relations[edge], 1
        begin = end = waiting = 0
        going = True
        while going:
            node = state >> 1
            step = int(node < txns)
            reached = depth[state] + step
            for out in range(offsets[node], offsets[node + 1]) if reached < best else range(0, 0):
                edge_budget, kind = edge_budget - 1, relations[out]
                turn = int(kind & turning != 0)
                if step == 1 and (kind & mask == 0 or (turn == 1 and state & 1 == 1)):
                    continue
                target = 2 * targets[out] + (turn if step == 1 else state & 1)
                if target == origin or (targets[out] == source and not alternate):
                    chosen, closing, relation, best = at, state, kind, reached
                    break
                if seen[target] == stamp or is_out_of_bounds(target, source):
                    continue
                seen[target], parent[target], entered[target], depth[target] = stamp, state, kind, reached
                if target >> 1 < txns:
                    queue[end] = target
                    end += 1
                else:
                    between[waiting] = target
                    waiting += 1
            going = (waiting > 0 or begin < end) and reached < best
            if waiting > 0:
                waiting -= 1
                state = between[waiting]
            elif begin < end:
                state = queue[begin]
                begin += 1
    return chosen, closing, relation, edge_budget
