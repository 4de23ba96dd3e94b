"""Lease timers, in examples and against a naive list of deadlines."""

from __future__ import annotations

import random

import pytest

from raftstorm.node_image.replica.command import decode
from raftstorm.node_image.replica.expiry import MAX_BATCH, RETRY_S, Timers
from raftstorm.node_image.replica.kv_state import Lease


def ended(timers: Timers, leases: dict[str, Lease], now: float) -> list[tuple[str, int]]:
    """Returns the (key, index) of each due lease."""
    return [(command.key, command.value) for command in map(decode, timers.due(leases, now))]


def test_renewal_does_not_grow_the_heap() -> None:
    timers, leases = Timers(), {"k": Lease(1, 10_000)}
    for index in range(1, 10_001):
        leases["k"] = Lease(index, 10_000)
        timers.begin(["k"], leases, index / 1000)
    assert len(timers._heap) == 1
    assert ended(timers, leases, 19.9) == []
    assert ended(timers, leases, 20.0) == [("k", 10_000)]


def test_a_shorter_lease_ends_sooner() -> None:
    timers, leases = Timers(), {"k": Lease(1, 10_000)}
    timers.begin(["k"], leases, 0.0)
    leases["k"] = Lease(2, 100)
    timers.begin(["k"], leases, 1.0)
    assert timers.deadline == 1.1
    assert ended(timers, leases, 1.1) == [("k", 2)]
    del leases["k"]
    assert ended(timers, leases, 100.0) == []


def test_mass_expiry_is_batched() -> None:
    leases = {f"k{number}": Lease(number, 5) for number in range(1, MAX_BATCH + 11)}
    timers = Timers()
    timers.restart(leases, 0.0)
    assert len(timers.due(leases, 1.0)) == MAX_BATCH
    assert timers.deadline <= 1.0
    assert len(timers.due(leases, 1.0)) == 10


@pytest.mark.parametrize("seed", range(20))
def test_matches_a_naive_model(seed: int) -> None:
    """Each lease is proposed for expiry when it is due and until it is gone, and no other lease ever is."""
    rng = random.Random(seed)
    timers, leases, due = Timers(), dict[str, Lease](), dict[str, float]()
    now = 0.0
    for index in range(1, 400):
        now += rng.random() * 0.3
        key = rng.choice("abcde")
        if rng.random() < 0.6:
            leases[key] = Lease(index, rng.randrange(1, 3000))
            due[key] = now + leases[key].ttl_ms / 1000
            timers.begin([key], leases, now)
        elif rng.random() < 0.5:
            leases.pop(key, None)
            due.pop(key, None)
        expected = {(key, leases[key].log_index) for key, time in due.items() if time <= now}
        assert timers.deadline <= min(due.values(), default=float("inf"))
        assert set(ended(timers, leases, now)) == expected
        for key, _ in expected:
            due[key] = now + RETRY_S


def test_timers_of_ended_leases_do_not_accumulate_on_a_follower() -> None:
    timers, lasting = Timers(), {"lasting": Lease(1, 10_000)}
    timers.begin(lasting, lasting, 0.0)
    for index in range(2, 5 * MAX_BATCH):
        timers.begin([f"k{index}"], {**lasting, f"k{index}": Lease(index, 1)}, 0.0)
    assert len(timers._ends) < 2 * MAX_BATCH
    assert timers.due(lasting, 9.9) == []
    assert len(timers.due(lasting, 10.0)) == 1
