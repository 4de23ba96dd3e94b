"""Which fault of one run corresponds to which of the other: those of the same kind and variant, in their order. What is
left over stands alone."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher

from raftstorm.results.report.faults import Fault

Pair = tuple[Fault | None, Fault | None]


def aligned(one: Sequence[Fault], other: Sequence[Fault]) -> Iterator[Pair]:
    """As a reader goes down both runs."""
    kinds, others = ([(fault.kind, fault.variant) for fault in side] for side in (one, other))
    matcher = SequenceMatcher(None, kinds, others, autojunk=False)
    at, to = 0, 0
    for block in matcher.get_matching_blocks():
        yield from ((fault, None) for fault in one[at : block.a])
        yield from ((None, fault) for fault in other[to : block.b])
        at, to = block.a + block.size, block.b + block.size
        yield from zip(one[block.a : at], other[block.b : to], strict=True)
