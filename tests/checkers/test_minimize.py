"""Delta debugging returns a 1-minimal failing list."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.checkers.shrinking import minimize

Fails = Callable[[Sequence[int]], bool]


def first(fails: Fails):
    return lambda _, candidates: next((position for position, items in enumerate(candidates) if fails(items)), None)


@pytest.mark.parametrize("needed", [set(), {0}, {99}, {3, 4}, {0, 50, 99}, {7, 8, 9, 60, 61}])
def test_only_the_needed_items_remain(needed: set[int]) -> None:
    assert minimize(range(100), first(lambda items: needed <= set(items))) == sorted(needed)


def test_empty_list_can_be_excluded() -> None:
    tried: list[Sequence[int]] = []

    def fails(items: Sequence[int]) -> bool:
        tried.append(items)
        return True

    assert len(minimize(range(8), first(fails), empty=False)) == 1
    assert [] not in tried


@given(st.lists(st.sets(st.integers(0, 19), min_size=1, max_size=4), min_size=1, max_size=3))
def test_result_is_1_minimal(enough: list[set[int]]) -> None:
    """It fails with any of several sets of items."""

    def fails(items: Sequence[int]) -> bool:
        return any(needed <= set(items) for needed in enough)

    left = minimize(range(20), first(fails))
    assert fails(left)
    assert not any(fails([other for other in left if other != item]) for item in left)
