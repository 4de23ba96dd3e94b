"""The dependency graph between transactions.

| relation | source | target |
|---|---|---|
| ww | the writer of a version | the writer of a later version |
| wr | the writer of a version | a reader of it |
| rw | a reader of a version | the writer of a later version |
| process | a transaction | a later one of the same process |
| realtime | a transaction | one invoked after it returned |

ww and rw edges that depend on an inferred version order (register_version_order.py) have separate relations, so that
they count only at levels that justify the inference. So does a ww edge from an indeterminate transaction: its commit is
known only from a read, which proves nothing at a level that allows aborted reads.

Many-to-many relations such as real-time order would need a quadratic number of edges, so they pass through auxiliary
nodes. For real time there is one wherever an invocation follows a return. Entering an auxiliary node counts as a step
and leaving it does not, so shortest cycles are those of the full relation.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from raftstorm.checkers.history import PENDING
from raftstorm.checkers.transactions.scalar_loops import Relations
from raftstorm.checkers.transactions.transaction_table import Bools, Integers, Table

WW: Final = 1
WR: Final = 2
RW: Final = 4
PROCESS_ORDER: Final = 8
REALTIME_ORDER: Final = 16
RW_BY_PROCESS: Final = 32
RW_BY_REALTIME: Final = 64
WW_BY_PROCESS: Final = 128
WW_BY_REALTIME: Final = 256
RW_BY_READS: Final = 512
WW_BY_READS: Final = 1024
WW_OF_UNKNOWN: Final = 2048
ANY_RW: Final = RW | RW_BY_READS | RW_BY_PROCESS | RW_BY_REALTIME
WW_BY_ANY: Final = WW_BY_READS | WW_BY_PROCESS | WW_BY_REALTIME
NAMES: Final = {
    WW: "ww",
    WR: "wr",
    RW: "rw",
    PROCESS_ORDER: "process",
    REALTIME_ORDER: "realtime",
    RW_BY_PROCESS: "rw",
    RW_BY_REALTIME: "rw",
    WW_BY_PROCESS: "ww",
    WW_BY_REALTIME: "ww",
    RW_BY_READS: "rw",
    WW_BY_READS: "ww",
    WW_OF_UNKNOWN: "ww",
}
_AUXILIARY_FACTOR: Final = 4
"""An auxiliary node is used if it reduces the number of edges by more than this factor."""
_MAX_EXPLICIT: Final = 8


@dataclass
class Edges:
    """A builder for the dependency graph's edges.

    `nodes` counts the transactions and the auxiliary nodes created so far.
    """

    nodes: int
    _sources: list[Integers] = field(default_factory=list)
    _targets: list[Integers] = field(default_factory=list)
    _relations: list[Relations] = field(default_factory=list)

    def add(self, sources: Integers, targets: Integers, relation: int) -> None:
        other = sources != targets
        self._sources.append(sources[other])
        self._targets.append(targets[other])
        self._relations.append(np.full(int(other.sum()), relation, np.uint16))

    def add_all(self, a_group: Integers, a: Integers, b_group: Integers, b: Integers, relation: int) -> None:
        """Adds an edge from every `a` to every other `b` of the same group. Groups are small integers.

        A transaction on both sides cannot use the auxiliary node, which would create a self-loop. It gets explicit
        edges, but only the first few per group do: two such transactions are already a lost update.
        """
        if not len(a) or not len(b):
            return
        size = int(max(a_group.max(), b_group.max())) + 1
        a_count, b_count = np.bincount(a_group, minlength=size), np.bincount(b_group, minlength=size)
        many = a_count * b_count > _AUXILIARY_FACTOR * (a_count + b_count)
        self.add(*_pairs(a_group, a, b_group, b, ~many), relation)
        if many.any():
            self._through_nodes(a_group, a, b_group, b, many, relation)

    def _through_nodes(
        self, a_group: Integers, a: Integers, b_group: Integers, b: Integers, many: Bools, relation: int
    ) -> None:
        node = self.nodes + np.cumsum(many) - 1
        self.nodes += int(many.sum())
        most = int(max(a.max(), b.max())) + 1
        both = np.isin(a_group * most + a, b_group * most + b)
        enter, leave = many[a_group] & ~both, many[b_group]
        self.add(a[enter], node[a_group[enter]], relation)
        self.add(node[b_group[leave]], b[leave], relation)
        apart = np.flatnonzero(many[a_group] & both)
        apart = apart[_rank(a_group[apart]) < _MAX_EXPLICIT]
        self.add(*_pairs(a_group[apart], a[apart], b_group, b, many), relation)

    def done(self) -> tuple[Integers, Integers, Relations]:
        empty = np.zeros(0, np.int64)
        return (
            np.concatenate([empty, *self._sources]),
            np.concatenate([empty, *self._targets]),
            np.concatenate([empty.astype(np.uint16), *self._relations]),
        )


def _rank(groups: Integers) -> Integers:
    """Returns each item's position within its group."""
    order = np.argsort(groups, kind="stable")
    begins = np.searchsorted(groups[order], groups[order])
    rank = np.empty(len(groups), np.int64)
    rank[order] = np.arange(len(groups)) - begins
    return rank


def _pairs(a_group: Integers, a: Integers, b_group: Integers, b: Integers, groups: Bools) -> tuple[Integers, Integers]:
    """Returns all (a, b) pairs within each selected group."""
    order = np.argsort(b_group, kind="stable")
    selected = np.flatnonzero(groups[a_group])
    begins = np.searchsorted(b_group[order], a_group[selected])
    counts = np.searchsorted(b_group[order], a_group[selected], side="right") - begins
    return np.repeat(a[selected], counts), b[order[concatenate_ranges(begins, counts)]]


def concatenate_ranges(begins: Integers, counts: Integers) -> Integers:
    """Concatenates the ranges from begins[i] to begins[i] + counts[i]."""
    ends = np.cumsum(counts)
    total = int(ends[-1]) if len(ends) else 0
    indexes: Integers = np.arange(total) + np.repeat(begins - (ends - counts), counts)
    return indexes


def add_process_order(edges: Edges, table: Table, members: Integers) -> None:
    """Adds process edges between `members`, which are sorted by invocation. An indeterminate transaction has no
    successor.
    """
    order = members[np.argsort(table.process[members], kind="stable")]
    if len(order) < 2:
        return
    before, after = order[:-1], order[1:]
    follows = (table.process[before] == table.process[after]) & (table.returned[before] < table.invoked[after])
    auxiliary = edges.nodes + np.arange(len(before))
    edges.nodes += len(before)
    edges.add(before[follows], auxiliary[follows], PROCESS_ORDER)
    edges.add(auxiliary[follows], after[follows], PROCESS_ORDER)
    on = follows[:-1] & follows[1:]
    edges.add(auxiliary[:-1][on], auxiliary[1:][on], PROCESS_ORDER)


def add_realtime_order(edges: Edges, table: Table, members: Integers) -> None:
    """Adds real-time edges between `members`, which are sorted by invocation."""
    invoked = table.invoked[members]
    definite = members[table.returned[members] < PENDING]
    # A transaction precedes every member from the first one invoked after it returned.
    successor = np.searchsorted(invoked, table.returned[definite])
    has_successor = successor < len(members)
    moments = np.unique(successor[has_successor])
    if not len(moments):
        return
    auxiliary = edges.nodes + np.arange(len(moments))
    edges.nodes += len(moments)
    edges.add(definite[has_successor], auxiliary[np.searchsorted(moments, successor[has_successor])], REALTIME_ORDER)
    edges.add(auxiliary[:-1], auxiliary[1:], REALTIME_ORDER)
    at = np.searchsorted(moments, np.arange(len(members)), side="right") - 1
    edges.add(auxiliary[at[at >= 0]], members[at >= 0], REALTIME_ORDER)


@dataclass(frozen=True)
class Graph:
    """A graph whose first `txns` nodes are transactions. The remaining nodes are auxiliary."""

    txns: int
    nodes: int
    sources: Integers
    targets: Integers
    relations: Relations

    @staticmethod
    def of(edges: Edges, txns: int) -> Graph:
        sources, targets, relations = edges.done()
        order = np.argsort(sources, kind="stable")
        return Graph(txns, edges.nodes, sources[order], targets[order], relations[order])

    @cached_property
    def offsets(self) -> Integers:
        return np.searchsorted(self.sources, np.arange(self.nodes + 1))

    def components(self, mask: int) -> Integers:
        """Labels the strongly connected components formed by the relations in `mask`."""
        chosen = np.flatnonzero(self.relations & mask)
        return components(self.nodes, self.sources[chosen], self.targets[chosen])


def components(nodes: int, sources: Integers, targets: Integers) -> Integers:
    # scipy takes a fifth of a second to import, so it is imported on first use.
    from scipy.sparse import coo_matrix
    from scipy.sparse.csgraph import connected_components

    ones: npt.NDArray[Any] = np.ones(len(sources), bool)
    matrix = coo_matrix((ones, (sources, targets)), shape=(nodes, nodes)).tocsr()
    labels: Integers = connected_components(matrix, directed=True, connection="strong")[1].astype(np.int64)
    return labels


def in_cycles(labels: Integers, txns: int) -> Bools:
    """Marks the transactions that share a component with another transaction."""
    counts: Integers = np.bincount(labels[:txns], minlength=int(labels.max(initial=0)) + 1)
    shared: Bools = counts[labels[:txns]] > 1
    return shared
