"""Decides linearizability in O(n log n) for registers in which every observed value has one writer.

Gibbons and Korach ("Testing Shared Memories", SIAM J. Comput. 26(4), 1997, section 4) solve this for reads and writes
by comparing the time zones of clusters, each a write with its reads. This module extends the method to compare-and-sets
and indeterminate outcomes.

1. Indeterminate actions can be resolved first. A value is *observed* if a certain action reads or expects it, or,
   transitively, if an indeterminate compare-and-set expects it and its new value is observed.

   Indeterminate actions with unobserved values can all be removed from any linearization, because no remaining action
   depends on those values. An indeterminate action that is the only writer of an observed value must have taken effect,
   so it is treated as certain, with an infinite return time. If an observed value has two possible writers, counting
   the initial value, the algorithm does not apply and raises `Ambiguous`. Unobserved values may have several writers.

2. A linearization is a sequence of *blocks*. Every read of v lies between the write of v and the next update, and a
   compare-and-set that expects v is that next update. A block is thus a plain write (or the initial value), its reads,
   the compare-and-set that expects its value, the reads of that, and so on. Blocks cannot interleave, and the order
   within one is fixed except among reads of the same value. A value without a writer, two compare-and-sets that expect
   the same value, and a cycle of compare-and-sets are violations.

3. A block respects real time if and only if none of its actions returned before an action of an earlier group (a
   writer, or the reads of one value) was invoked. One pass that tracks the latest invocation checks this. Reads of the
   same value are ordered by invocation.

4. Let f(B) be the earliest return in block B, and s(B) its latest invocation. A must precede B, written A -> B, if and
   only if f(A) < s(B). The blocks can be ordered if and only if this relation is acyclic.

   Claim: a shortest cycle has length two. A shortest cycle A1..Ak with k >= 3 has no edge Ai -> Ai+2, so
   f(Ai) >= s(Ai+2) > f(Ai+1) for every i. Around the cycle this gives f(A1) > f(A1), a contradiction.

5. One pass finds a cycle of length two. Sort the blocks by p(B) = min(f(B), s(B)), and compare each f(B) with the
   largest s(A) of the earlier blocks. If f(B) < s(A) never holds, the sorted order respects every edge. If it does,
   then B -> A.

   Claim: A -> B holds too. Since s(A) > f(B) >= p(B) >= p(A), we have p(A) = f(A). So f(A) <= p(B) <= s(B), and the
   inequality is strict because no event is both a return and an invocation.

   In the terms of Gibbons and Korach: no two forward zones overlap, and no backward zone lies inside a forward zone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation, deduplicate
from raftstorm.checkers.linearizability.actions import Action, Value
from raftstorm.checkers.linearizability.write_clusters import Cluster, Clusters

BEFORE_ALL: Final = -1
"""The event index at which the initial value was written."""


def decide(actions: Sequence[Action], initial: Value) -> Outcome[Action]:
    """Decides linearizability. Raises Ambiguous if an observed value may have several writers."""
    clusters = Clusters(actions, initial)
    if clusters.violations:
        return clusters.violations[0]
    chains = list(clusters.chains())
    violation = next((each for chain in chains if (each := _check_block(chain))), None) or clusters.cycle(chains)
    if violation is not None:
        return violation
    blocks = sorted(map(Block, chains), key=lambda block: block.position)
    violation = _check_block_order(blocks, clusters)
    return violation or Linearizable([action for block in blocks for action in block.in_order()])


class Block:
    """A chain of clusters that must be contiguous in the linearization, with the time bounds defined in the module
    docstring.
    """

    __slots__ = ("chain", "f", "position", "s")

    def __init__(self, chain: Sequence[Cluster]) -> None:
        self.chain = chain
        members = [action for cluster in chain for action in cluster.members()]
        first = chain[0].writer is None
        self.f = BEFORE_ALL if first else min([action.returned for action in members])
        self.s = max([action.invoked for action in members], default=BEFORE_ALL)
        self.position = min(self.f, self.s)

    def in_order(self) -> Iterator[Action]:
        for cluster in self.chain:
            if cluster.writer is not None:
                yield cluster.writer
            yield from sorted(cluster.reads, key=lambda read: read.invoked)

    def witnesses(self, clusters: Clusters) -> Iterator[Action]:
        """Yields the actions that determine the block's time bounds, and the compare-and-sets that link them."""
        f_at = next((i for i, cluster in enumerate(self.chain) if _has(cluster, "returned", self.f)), 0)
        s_at = next((i for i, cluster in enumerate(self.chain) if _has(cluster, "invoked", self.s)), 0)
        for cluster in self.chain[f_at], self.chain[s_at]:
            yield from (a for a in cluster.members() if self.f == a.returned or self.s == a.invoked)
        yield from _links(self.chain, min(f_at, s_at), max(f_at, s_at))
        yield from clusters.proof(self.chain[s_at])


def _has(cluster: Cluster, moment: str, index: int) -> bool:
    return any(getattr(action, moment) == index for action in cluster.members())


def _links(chain: Sequence[Cluster], first: int, last: int) -> Iterator[Action]:
    """Yields the compare-and-sets that join clusters `first` to `last`."""
    for cluster in chain[first:last]:
        if cluster.successor is not None:
            yield cluster.successor


def _check_block(chain: Sequence[Cluster]) -> Violation[Action] | None:
    """Finds an action in the block that returned before one of its predecessors was invoked (step 3 of
    the algorithm).
    """
    latest, latest_at, latest_action = BEFORE_ALL, 0, None
    for at, cluster in enumerate(chain):
        for group in ((cluster.writer,) if cluster.writer is not None else ()), cluster.reads:
            for action in group:
                if action.returned < latest and latest_action is not None:
                    return Violation(deduplicate([latest_action, *_links(chain, latest_at, at), action]))
            for action in group:
                if action.invoked > latest:
                    latest, latest_at, latest_action = action.invoked, at, action
    return None


def _check_block_order(blocks: Sequence[Block], clusters: Clusters) -> Violation[Action] | None:
    """Finds two blocks that must each precede the other (step 5 of the algorithm)."""
    latest: Block | None = None
    for block in blocks:
        if latest is not None and block.f < latest.s:
            return Violation(deduplicate([*latest.witnesses(clusters), *block.witnesses(clusters)]))
        if latest is None or block.s > latest.s:
            latest = block
    return None
