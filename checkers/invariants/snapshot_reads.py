"""Orders multi-object reads by the versions that they saw, and finds cycles in that order.

If every object only moves forward (a number that grows, a key that is inserted once), a read that saw less of one came
before a read that saw more of it. If all reads are snapshots of one history, these relations, together with the reads'
own order, have no cycle; and without a cycle, there is an order of the reads in which every object moves forward. So
the question is exactly whether a graph has a cycle.

Helper nodes keep the graph small. Between two neighbouring levels of an object there is a node with edges from all
reads of the lower level and to all of the upper one. Each response has a helper node with edges to the next one, and to
the reads that begin after it. The number of edges is then about the number of values read.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np

from raftstorm.checkers.history import Operation

MAX_CYCLES: Final = 5
MAX_STARTS: Final = 10
"""How many reads of each strongly connected component are tried as the start of a shortest cycle."""


class Snapshot(NamedTuple):
    """A read and the version that it saw of each object."""

    read: Operation
    levels: Mapping[Hashable, int | float]


class SnapshotGraph:
    """The ordering graph of snapshot reads.

    Its first nodes are the reads in invocation order, followed by helper nodes.
    """

    def __init__(self, snapshots: Sequence[Snapshot]) -> None:
        self._snapshots = snapshots
        self._size = len(snapshots)
        self._sources: list[int] = []
        self._targets: list[int] = []
        self._by_level()

    def _by_level(self) -> None:
        seen: dict[Hashable, dict[int | float, list[int]]] = defaultdict(lambda: defaultdict(list))
        for number, snapshot in enumerate(self._snapshots):
            for name, level in snapshot.levels.items():
                seen[name][level].append(number)
        for levels in seen.values():
            ordered = sorted(levels)
            for lower, upper in pairwise(ordered):
                self._connect(levels[lower], levels[upper])

    def _connect(self, before: Sequence[int], after: Sequence[int]) -> None:
        between = self._node()
        for number in before:
            self._edge(number, between)
        for number in after:
            self._edge(between, number)

    def add_processes(self) -> None:
        """Adds edges between consecutive reads of each process."""
        last: dict[int, int] = {}
        for number, snapshot in enumerate(self._snapshots):
            process = snapshot.read.process
            if process in last:
                self._edge(last[process], number)
            last[process] = number

    def add_real_time(self) -> None:
        """Adds edges from each read to those that began after it completed."""
        completions = sorted(range(len(self._snapshots)), key=lambda number: self._snapshots[number].read.returned)
        position, latest = 0, None
        for number, snapshot in enumerate(self._snapshots):
            while (
                position < len(completions)
                and self._snapshots[completions[position]].read.returned < snapshot.read.invoked
            ):
                latest, previous = self._node(), latest
                self._edge(completions[position], latest)
                if previous is not None:
                    self._edge(previous, latest)
                position += 1
            if latest is not None:
                self._edge(latest, number)

    def cycles(self) -> Iterator[list[Snapshot]]:
        """Yields one short cycle from each of the first strongly connected components."""
        components = self._components()
        if not components:
            return
        successors: dict[int, list[int]] = defaultdict(list)
        for source, target in zip(self._sources, self._targets, strict=True):
            successors[source].append(target)
        for component in components[:MAX_CYCLES]:
            reads = sorted(number for number in component if number < len(self._snapshots))
            found = [self._cycle(start, successors, component) for start in reads[:MAX_STARTS]]
            yield [self._snapshots[number] for number in min(found, key=len)]

    def _components(self) -> list[set[int]]:
        """Returns the strongly connected components of more than one node."""
        from scipy.sparse import coo_matrix
        from scipy.sparse.csgraph import connected_components

        ones = np.ones(len(self._sources), dtype=np.int8)
        edges = (np.array(self._sources, dtype=np.int64), np.array(self._targets, dtype=np.int64))
        graph = coo_matrix((ones, edges), shape=(self._size, self._size))
        _, labels = connected_components(graph, directed=True, connection="strong")
        sizes = np.bincount(labels) if len(labels) else np.array([], dtype=np.int64)
        members: dict[int, set[int]] = {}
        for node in np.flatnonzero(sizes[labels] > 1).tolist():
            members.setdefault(int(labels[node]), set()).add(node)
        return sorted(members.values(), key=min)

    def _cycle(self, start: int, successors: Mapping[int, Sequence[int]], component: set[int]) -> list[int]:
        """Returns the cycle through `start` that contains the fewest reads. Helper nodes do not count."""
        parents: dict[int, int] = {}
        queue = deque([start])
        while start not in parents:
            node = queue.popleft()
            is_helper = node >= len(self._snapshots)
            for target in successors[node]:
                if target in component and target not in parents:
                    parents[target] = node
                    (queue.appendleft if is_helper else queue.append)(target)
        path, node = [start], parents[start]
        while node != start:
            path += [node] if node < len(self._snapshots) else []
            node = parents[node]
        return path[::-1]

    def _node(self) -> int:
        self._size += 1
        return self._size - 1

    def _edge(self, source: int, target: int) -> None:
        self._sources.append(source)
        self._targets.append(target)


def advanced_object(before: Snapshot, after: Snapshot) -> Hashable | None:
    """Returns an object for which the second read saw a later version than the first, or None."""
    common = before.levels.keys() & after.levels.keys()
    further = [name for name in common if before.levels[name] < after.levels[name]]
    return min(further, key=str) if further else None
