"""Tests the bounds and ties of prefix maxima and suffix minima."""

from __future__ import annotations

import pytest

from raftstorm.checkers.invariants.range_queries import PrefixMax, SuffixMin

RANKS = {30: 7, 10: 5, 50: 6, 20: 7, 40: 5}


@pytest.mark.parametrize(("bound", "expected"), [(10, None), (11, 10), (20, 10), (21, 20), (99, 20)])
def test_prefix_max_excludes_the_bound_and_prefers_the_first(bound: int, expected: int | None) -> None:
    assert PrefixMax(RANKS, order_by=int, maximize=RANKS.__getitem__).before(bound) == expected


@pytest.mark.parametrize(("bound", "expected"), [(0, 40), (39, 40), (40, 50), (50, None)])
def test_suffix_min_excludes_the_bound_and_prefers_the_last(bound: int, expected: int | None) -> None:
    assert SuffixMin(RANKS, order_by=int, minimize=RANKS.__getitem__).after(bound) == expected
