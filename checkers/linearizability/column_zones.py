"""A vectorised implementation of zones.py for long histories.

The step numbers are those of zones.py, which the tests use as the reference. Each cluster is a node, identified by its
writer's row; one extra row stands for the initial value. Nodes linked by compare-and-sets form a block, identified by
its first node.

On a violation, this module only selects the actions involved. zones.py then finds the counterexample among them.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

import numpy as np

from raftstorm.checkers.linearizability.actions import CAS, IMPOSSIBLE, READ
from raftstorm.checkers.linearizability.column_actions import INITIAL, ActionColumns
from raftstorm.checkers.linearizability.write_clusters import Ambiguous
from raftstorm.checkers.linearizability.zones import BEFORE_ALL
from raftstorm.checkers.operations.operation_columns import NONE, Column, Mask

AFTER_ALL = np.iinfo(np.int64).max


@dataclass(frozen=True)
class Order:
    """A linearization, whose rows are sorted on demand."""

    actions: ActionColumns
    node_of: Column
    """The node of each action, NONE for one that never happened."""
    position: Column
    """The position of each node in the order."""

    def rows(self) -> Column:
        happened = np.flatnonzero(self.node_of != NONE)
        read = self.actions.kind[happened] == READ
        return happened[np.argsort(2 * self.position[self.node_of[happened]] + read, kind="stable")]


@dataclass(frozen=True)
class Suspects:
    """The rows of a set of actions that is not linearizable, regardless of all other actions."""

    rows: Column


def decide(actions: ActionColumns) -> Order | Suspects:
    """Decides linearizability. Raises Ambiguous if an observed value may have several writers."""
    seen = _Observations(actions)
    seen.reject_ambiguous()
    violation = seen.find_violation()
    if violation is not None:
        return violation
    blocks = _Blocks(actions, seen)
    violation = blocks.on_cycle() or blocks.check_within() or blocks.check_between()
    return violation or Order(actions, blocks.node_of, blocks.positions())


def problem_rows(actions: ActionColumns) -> Column:
    """Returns the rows involved in a violation or an ambiguous value.

    The result is empty if and only if `decide` finds an order. One call reports many independent problems, but removing
    them may reveal more.
    """
    seen = _Observations(actions)
    rows = seen.problem_rows()
    return rows if len(rows) else _Blocks(actions, seen).problem_rows()


class _Observations:
    """The writer of each observed value (steps 1 and 2 of the algorithm in zones.py)."""

    def __init__(self, actions: ActionColumns) -> None:
        self._actions = actions
        writes = np.flatnonzero(actions.kind != READ)
        self._times = np.bincount(actions.value[writes], minlength=len(actions.values))
        self.writer = np.full(len(actions.values), NONE)
        """The first writer of each value, or NONE."""
        self.writer[actions.value[writes][::-1]] = writes[::-1]
        self.seen = np.zeros(len(actions.values), np.bool_)
        self._needs = actions.required_values()
        self.seen[self._needs[actions.certain & (self._needs != NONE)]] = True
        self._observe_through_indeterminate()
        self._ambiguous = self.seen & (self._times > 1)
        self._ambiguous[INITIAL] = self.seen[INITIAL] and self._times[INITIAL] > 0
        self.happened = actions.certain.copy()
        self.happened[self.writer[self.seen & (self.writer != NONE)]] = True
        self.cas = np.flatnonzero(self.happened & (actions.kind == CAS))

    def _observe_through_indeterminate(self) -> None:
        """Marks the expected value of an indeterminate compare-and-set as observed if its new value was observed."""
        actions = self._actions
        unknown = np.flatnonzero(~actions.certain & (actions.kind == CAS))
        expects = defaultdict(list)
        for new, expected in zip(actions.value[unknown].tolist(), actions.expected[unknown].tolist(), strict=True):
            expects[new].append(expected)
        todo = [value for value in expects if self.seen[value]]
        while todo:
            for expected in expects.pop(todo.pop(), ()):
                self.seen[expected] = True
                todo.append(expected)

    def reject_ambiguous(self) -> None:
        """Raises Ambiguous if an observed value may have several writers."""
        ambiguous = self._ambiguous
        if not ambiguous.any():
            return
        observers = np.flatnonzero(self._actions.certain & (self._needs != NONE))
        observers = observers[ambiguous[self._needs[observers]]]
        value = self._needs[observers[0]] if len(observers) else np.flatnonzero(ambiguous)[0]
        raise Ambiguous(self._actions.values.all()[value])

    def find_violation(self) -> Suspects | None:
        """Finds an impossible action, a value without a writer, or a value that was replaced twice."""
        actions = self._actions
        impossible = np.flatnonzero(actions.kind == IMPOSSIBLE)
        if len(impossible):
            return Suspects(impossible[:1])
        for violation in self._missing(), self._replaced():
            if violation.any():
                return self._linked(np.flatnonzero(violation)[0])
        return None

    def _missing(self) -> Mask:
        """Marks observed values that were never written."""
        missing: Mask = self.seen & (self.writer == NONE)
        missing[INITIAL] = False
        return missing

    def _replaced(self) -> Mask:
        """Marks values that more than one compare-and-set replaced."""
        twice: Mask = np.bincount(self._actions.expected[self.cas], minlength=len(self._actions.values)) > 1
        return twice

    def problem_rows(self) -> Column:
        """Returns the rows of impossible actions, and of those that require an ambiguous or invalid value."""
        suspect, needs = self._ambiguous | self._missing() | self._replaced(), self._needs
        rows: Column = np.flatnonzero(((needs != NONE) & suspect[needs]) | (self._actions.kind == IMPOSSIBLE))
        return rows

    def _linked(self, value: int) -> Suspects:
        """Returns all actions on the values that are linked to the given value by compare-and-sets."""
        actions, links = self._actions, defaultdict(list)
        for one, other in zip(actions.value[self.cas].tolist(), actions.expected[self.cas].tolist(), strict=True):
            links[one].append(other)
            links[other].append(one)
        linked, todo = {int(value)}, [int(value)]
        while todo:
            fresh = set(links[todo.pop()]) - linked
            linked |= fresh
            todo += fresh
        return Suspects(np.flatnonzero(np.isin(actions.value, list(linked)) & (self.happened | (actions.kind != READ))))

    def node_of_value(self) -> Column:
        """Returns each value's node, or NONE if it was never observed."""
        node = np.where(self.seen, self.writer, NONE)
        node[INITIAL] = len(self._actions)
        return node


class _Blocks:
    """The blocks of chained writes and their order (steps 3 to 5 of the algorithm in zones.py).

    Every column except `node_of` is indexed by node.
    """

    def __init__(self, actions: ActionColumns, seen: _Observations) -> None:
        self._actions = actions
        node_of_value = seen.node_of_value()
        read = actions.kind == READ
        self.node_of = np.where(
            read, node_of_value[actions.value], np.where(seen.happened, np.arange(len(actions)), NONE)
        )
        self._previous = np.full(len(actions) + 1, NONE)
        self._previous[seen.cas] = node_of_value[actions.expected[seen.cas]]
        self._nodes = np.append(np.flatnonzero(~read & seen.happened), len(actions))
        self._first, self._depth, self._cyclic = _follow_chains(self._previous)
        self._invoked = np.append(actions.invoked, BEFORE_ALL)
        self._returned = np.append(actions.returned, BEFORE_ALL)
        rows = np.flatnonzero(read)
        self._reads_end = np.full(len(actions) + 1, AFTER_ALL)
        np.minimum.at(self._reads_end, self.node_of[rows], actions.returned[rows])
        self._reads_begin = np.full(len(actions) + 1, BEFORE_ALL)
        self._reads_begin[self.node_of[rows]] = actions.invoked[rows]  # Rows ascend, so the latest wins.
        self._sort()

    def _sort(self) -> None:
        """Sorts the nodes by block and position, and computes each block's bounds."""
        nodes = self._nodes
        self._sorted = nodes = nodes[np.lexsort((self._depth[nodes], self._first[nodes]))]
        first = self._first[nodes]
        self._starts = np.flatnonzero(np.append(True, first[1:] != first[:-1]))
        self._f = np.minimum.reduceat(np.minimum(self._returned, self._reads_end)[nodes], self._starts)
        self._s = np.maximum.reduceat(np.maximum(self._invoked, self._reads_begin)[nodes], self._starts)

    def on_cycle(self) -> Suspects | None:
        cyclic = self._cyclic
        return Suspects(np.flatnonzero(np.append(cyclic, False)[self.node_of])) if cyclic.any() else None

    def problem_rows(self) -> Column:
        """Returns the rows on compare-and-set cycles if there are any, and otherwise the rows that violate real-time
        order.
        """
        if self._cyclic.any():
            return np.flatnonzero(self._cyclic)
        by_position = self._by_position()
        crossing = by_position[1:][self._f[by_position][1:] < np.maximum.accumulate(self._s[by_position])[:-1]]
        return np.append(self._late(), self._sorted[self._starts[crossing]])

    def check_within(self) -> Suspects | None:
        """Checks real-time order within each block (step 3 in zones.py)."""
        late = self._late()
        return self._block_rows(self._first[late[:1]]) if len(late) else None

    def _late(self) -> Column:
        """Finds nodes with an action that returned before an earlier group's invocation, using a running maximum per
        block.
        """
        nodes = self._sorted
        block = np.repeat(np.arange(len(self._starts)), np.diff(np.append(self._starts, len(nodes))))
        lift = block * (int(self._s.max()) + 2)
        last = np.maximum(self._invoked, self._reads_begin)[nodes] + lift
        before = np.append(BEFORE_ALL, np.maximum.accumulate(last)[:-1]) - lift
        late = (self._returned[nodes] < before) & (nodes != len(self._actions))
        late |= self._reads_end[nodes] < np.maximum(before, self._invoked[nodes])
        found: Column = nodes[late]
        return found

    def check_between(self) -> Suspects | None:
        """Checks real-time order between blocks (step 5 in zones.py)."""
        by_position = self._by_position()
        f, s = self._f[by_position], self._s[by_position]
        latest = np.maximum.accumulate(s)
        violation = np.flatnonzero(f[1:] < latest[:-1])
        if not len(violation):
            return None
        later = int(violation[0]) + 1
        pair = by_position[[int(np.argmax(s[:later])), later]]
        return self._block_rows(self._first[self._sorted[self._starts[pair]]])

    def positions(self) -> Column:
        """Returns each node's position in the linearization."""
        by_position = self._by_position()
        sizes = np.diff(np.append(self._starts, len(self._sorted)))
        begins = np.empty(len(sizes), np.int64)
        begins[by_position] = np.cumsum(sizes[by_position]) - sizes[by_position]
        node_positions = np.full(len(self._actions) + 1, NONE)
        node_positions[self._sorted] = np.repeat(begins - self._starts, sizes) + np.arange(len(self._sorted))
        return node_positions

    def _by_position(self) -> Column:
        return np.argsort(np.minimum(self._f, self._s), kind="stable")

    def _block_rows(self, blocks: Column) -> Suspects:
        home = self.node_of
        return Suspects(np.flatnonzero((home != NONE) & np.isin(self._first[home], blocks)))


def _follow_chains(previous: Column) -> tuple[Column, Column, Mask]:
    """Returns each row's chain head, its distance from it, and whether it is on a cycle, by pointer doubling."""
    rows = np.arange(len(previous))
    back = np.where(previous == NONE, rows, previous)
    depth = (previous != NONE).astype(np.int64)
    moving = np.flatnonzero(previous != NONE)
    for _ in range(len(previous).bit_length() + 1):
        if not len(moving):
            break
        ahead = back[moving]
        depth_ahead, further = depth[ahead], back[ahead]
        depth[moving] += depth_ahead
        back[moving] = further
        moving = moving[previous[further] != NONE]
    cyclic = np.zeros(len(previous), np.bool_)
    cyclic[moving] = True
    return back, depth, cyclic
