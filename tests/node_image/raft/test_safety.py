"""The paper's figure 3 under random faults. `FuzzedCluster(size, seed)` replays a failure."""

from __future__ import annotations

from typing import Any

import pytest

from tests.node_image.raft.fuzzer import FuzzedCluster, Violation
from tests.sampling import slow_after

pytestmark = pytest.mark.heavy

SMALL = {"max_entries_per_message": 3, "max_inflight": 3, "snapshot_chunk_bytes": 200, "trailing_entries": 5}


def fuzz(size: int, seed: int, steps: int = 4000, **options: Any) -> FuzzedCluster:
    cluster = FuzzedCluster(size, seed, **SMALL, **options)
    cluster.run(steps)
    return cluster


def one_short_and_many_long_runs(seeds: range) -> list[Any]:
    return [(seeds[0], 1000), *(pytest.param(seed, 8000, marks=pytest.mark.slow) for seed in seeds)]


@pytest.mark.parametrize("seed", slow_after(2, range(8)))
def test_safety_under_faults_and_liveness_afterwards(seed: int) -> None:
    cluster = fuzz(3 + seed % 3, seed)
    assert cluster.history.highest_committed > 50
    assert len(cluster.history.leaders) > 1
    cluster.check_liveness()


@pytest.mark.parametrize("seed", slow_after(2, range(100, 108)))
def test_safety_during_membership_changes(seed: int) -> None:
    """Paper, section 6: two disjoint majorities never decide, however a change is interrupted."""
    cluster = fuzz(4 + seed % 3, seed, changes=True)
    assert cluster.changes_begun > 2
    assert cluster.history.highest_committed > 50
    cluster.check_liveness()


def test_fuzzer_transfers_leadership() -> None:
    assert fuzz(4, 107, 1500, changes=True).transfers_begun > 0


@pytest.mark.parametrize(("seed", "steps"), one_short_and_many_long_runs(range(2000, 2060)))
def test_safety_during_membership_changes_for_many_seeds(seed: int, steps: int) -> None:
    fuzz(3 + seed % 5, seed, steps, changes=True).check_liveness()


@pytest.mark.parametrize(("seed", "steps"), one_short_and_many_long_runs(range(1000, 1040)))
def test_safety_for_many_seeds(seed: int, steps: int) -> None:
    fuzz(2 + seed % 4, seed, steps).check_liveness()


def test_same_seed_gives_same_messages() -> None:
    first, again = (fuzz(5, 7, 600) for _ in range(2))
    assert [(packet.sender, packet.to, packet.message) for packet in first.sent] == [
        (packet.sender, packet.to, packet.message) for packet in again.sent
    ]


def jumping_wall_clock(cluster: FuzzedCluster, name: str) -> float:
    """Jumps back by 3 s every 3 s."""
    return cluster.now % 3.0


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"bugs": ["read-without-confirming"]}, "serves a read at"),
        ({"bugs": ["wall-clock-lease"]}, "by its lease"),
        ({"lying_disks": True}, "log matching|election safety|leader completeness|state machine safety"),
    ],
    ids=["read-without-confirming", "wall-clock-lease", "disks that lie"],
)
def test_fuzzer_detects_injected_bugs(options: dict[str, Any], expected: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FuzzedCluster, "wall", jumping_wall_clock)
    with pytest.raises(Violation, match=expected):
        fuzz_many_seeds(options)


def fuzz_many_seeds(options: dict[str, Any]) -> None:
    for seed in range(6, 30):  # seed 6 finds all three; the rest allow for changes in RNG use
        fuzz(5, seed, **options)
