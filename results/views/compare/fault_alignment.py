"""Matches the faults of two runs by kind, variant and order, like the lines of a diff."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher

from raftstorm.results.model.fault_intervals import Fault

Pair = tuple[Fault | None, Fault | None]


def align_faults(one: Sequence[Fault], other: Sequence[Fault]) -> Iterator[Pair]:
    """Yields pairs of corresponding faults in order. A fault without a counterpart is paired with None."""
    kinds, others = ([(fault.kind, fault.variant) for fault in side] for side in (one, other))
    matcher = SequenceMatcher(None, kinds, others, autojunk=False)
    at, to = 0, 0
    for block in matcher.get_matching_blocks():
        yield from ((fault, None) for fault in one[at : block.a])
        yield from ((None, fault) for fault in other[to : block.b])
        at, to = block.a + block.size, block.b + block.size
        yield from zip(one[block.a : at], other[block.b : to], strict=True)
