"""Compares every invariant checker with its brute force, on 10,000 histories each in the slow cases.

pytest -m slow tests/checkers/invariants
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from tests.checkers.invariants import (
    test_bank,
    test_causal_reverse,
    test_counter,
    test_exactly_once,
    test_fenced_locks,
    test_lease_overlap,
    test_long_fork,
    test_monotonic,
    test_set_full,
    test_total_queue,
    test_unique_ids,
)
from tests.sampling import sizes
from tests.seeded_random import check_seeds


@pytest.mark.heavy
@pytest.mark.parametrize(
    "against",
    [
        test_bank.against_every_choice,
        test_causal_reverse.against_all_pairs,
        test_counter.against_every_choice,
        test_exactly_once.against_counting,
        test_fenced_locks.against_every_order,
        test_lease_overlap.against_all_pairs,
        test_long_fork.against_every_order,
        test_monotonic.against_every_order,
        test_set_full.against_every_order,
        test_total_queue.against_brute_force,
        test_unique_ids.against_pairs,
    ],
    ids=lambda against: against.__module__.rsplit("test_")[-1],
)
@sizes("seeds", 10, slow=10_000)
def test_many_cases(seeds: int, against: Callable[[Random], None]) -> None:
    check_seeds(seeds, against)
