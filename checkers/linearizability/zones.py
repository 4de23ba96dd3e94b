"""Decides linearizability in O(n log n) for registers in which every observed value has one writer.

Gibbons and Korach ("Testing Shared Memories", SIAM J. Comput. 26(4), 1997, section 4) decide atomicity of a register
whose reads are known to come from certain writes by looking at clusters (a write with its reads) and their zones.
Here the same is done for blocks, which are chains of clusters joined by compare-and-sets, after indeterminate outcomes
have been settled. Proof:

1. Indeterminate outcomes. Call a value seen if a certain action needs it (a read, or the expected value of a matched
   compare-and-set) or, transitively, if an indeterminate compare-and-set whose new value was seen expects it. An
   unknown action whose value was not seen can be left out: in any linearization, take out all of them together. While
   one of their values was the state, no action that remains needed the state, for it would have needed an unseen value;
   so no action can detect the removal. An indeterminate action whose value was seen and that is the only writer of it
   certainly happened, some time after its invocation: it is certain, with no end. A seen value with two possible
   writers is where this algorithm stops (`Ambiguous`); the initial value counts as written before all events.
   Unobserved values may have several writers.

2. Blocks. Now every action is certain. In a linearization, a read of v lies between v's writer and the next action
   that writes. A compare-and-set from v is itself that next action. So the actions fall into blocks: a plain write
   (or the initial value), its reads, the compare-and-set from its value if there is one, the reads of that, and so on.
   A block's order is forced except among reads of one value, and no other block can begin inside it. So
   a linearization is an order of whole blocks. Two compare-and-sets from one value, a chain of them that runs in a
   cycle, and a value without a writer are contradictions.

3. Inside a block, the forced order agrees with time iff no action returned before one of an earlier group was invoked:
   each is compared with the latest invocation before its group. Reads of one value are sorted by invocation.

4. Between blocks. Let f(B) be the earliest return in B and s(B) the latest invocation in B. Some action of A
   precedes some action of B in time iff f(A) < s(B); write A -> B. An order of the blocks exists iff -> has no cycle.
   A shortest cycle has two blocks: a shortest cycle A1..Ak with k >= 3 has no chord, so f(Ai) >= s(Ai+2) > f(Ai+1) for
   every i, and f(A1) > f(A2) > ... > f(Ak) > f(A1).

5. One pass finds two-cycles. Sort the blocks by p(B) = min(f(B), s(B)) and compare each f(B) with the largest s(A)
   among the blocks A before it. If f(B) < s(A), then B -> A. And then A -> B: otherwise f(A) >= s(B) >= p(B) >= p(A),
   where p(A) is not s(A), which is greater than f(B) >= p(B); so p(A) = f(A), all four are equal and f(A) = s(B), but
   no event is both a return and an invocation. If no block is found so, the sorted order itself respects every A -> B.
   (Gibbons and Korach say the same as: no two forward zones overlap, no backward zone lies inside a forward one.)
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.linearizability.actions import Action, Value
from raftstorm.checkers.linearizability.outcome import Linearizable, Outcome, Violation
from raftstorm.checkers.linearizability.write_clusters import Cluster, Clusters

BEFORE_ALL: Final = -1
"""The event index at which the initial value was written."""


def decide(actions: Sequence[Action], initial: Value) -> Outcome:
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


def _check_block(chain: Sequence[Cluster]) -> Violation | None:
    """Finds an action in the block that returned before one of its predecessors was invoked (step 3 of
    the algorithm).
    """
    latest, latest_at, latest_action = BEFORE_ALL, 0, None
    for at, cluster in enumerate(chain):
        for group in ((cluster.writer,) if cluster.writer is not None else ()), cluster.reads:
            for action in group:
                if action.returned < latest and latest_action is not None:
                    return Violation(_deduplicate([latest_action, *_links(chain, latest_at, at), action]))
            for action in group:
                if action.invoked > latest:
                    latest, latest_at, latest_action = action.invoked, at, action
    return None


def _check_block_order(blocks: Sequence[Block], clusters: Clusters) -> Violation | None:
    """Finds two blocks that must each precede the other (step 5 of the algorithm)."""
    latest: Block | None = None
    for block in blocks:
        if latest is not None and block.f < latest.s:
            return Violation(_deduplicate([*latest.witnesses(clusters), *block.witnesses(clusters)]))
        if latest is None or block.s > latest.s:
            latest = block
    return None


def _deduplicate(actions: Sequence[Action]) -> list[Action]:
    return list({action.invoked: action for action in actions}.values())
