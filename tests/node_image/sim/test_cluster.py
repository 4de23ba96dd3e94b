"""Whole nodes under seeded faults: Raft's safety properties, client responses against the log, and liveness.

A failure prints the command that replays it. The default is 15 seeds, and `-m slow` runs a thousand.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

import pytest

from raftstorm.harness.simulation.safety import Violation
from raftstorm.node_image.bugs import BUGS
from raftstorm.node_image.raft import Entry, HardState
from raftstorm.node_image.storage import Storage
from tests.node_image.sim.run import Summary, run
from tests.sampling import sizes, slow_after

SEEDS = range(30)
FURTHER_SEEDS = slow_after(1, [range(1000, 1001), *(range(first, first + 50) for first in range(1000, 2000, 50))])
once = cache(run)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(15, SEEDS))
def test_guarantees_hold(seed: int) -> None:
    assert once(seed).operations > 0


@pytest.mark.heavy
@pytest.mark.parametrize("seeds", FURTHER_SEEDS, ids=str)
def test_guarantees_hold_for_many_seeds(seeds: range) -> None:
    for seed in seeds:
        run(seed)


CHANGES_SEEDS = range(15)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(8, CHANGES_SEEDS))
def test_guarantees_hold_during_membership_changes(seed: int) -> None:
    assert once(seed, changes=True).operations > 0


@pytest.mark.heavy
@sizes("seeds", CHANGES_SEEDS[:8], slow=CHANGES_SEEDS)
def test_runs_cover_changes_and_transfers(seeds: range) -> None:
    summaries: list[Summary] = [once(seed, changes=True) for seed in seeds]
    assert sum(summary.changes for summary in summaries) > 20
    assert sum(summary.transfers for summary in summaries) > 1


@pytest.mark.heavy
@pytest.mark.parametrize("seeds", FURTHER_SEEDS, ids=str)
def test_guarantees_hold_during_membership_changes_for_many_seeds(seeds: range) -> None:
    for seed in seeds:
        run(seed, changes=True)


ENOUGH = {
    "operations": 400,
    "retries": 200,
    "terms": 30,
    "starts": 80,
    "installed": 3,
    "tears": 3,
    "cut_tails": 3,
    "removed_segments": 50,
    "expired": 15,
}


@pytest.mark.heavy
@sizes("seeds", SEEDS[:15], slow=SEEDS)
def test_runs_cover_enough_events(seeds: range) -> None:
    summaries: list[Summary] = [once(seed) for seed in seeds]
    happened = {what: sum(getattr(summary, what) for summary in summaries) for what in ENOUGH}
    assert {what: count for what, count in happened.items() if count < ENOUGH[what]} == {}


@pytest.mark.heavy
def test_same_seed_gives_same_run() -> None:
    assert run(7) == run(7)


# The checks detect bugs


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("bug", "first", "finding"),
    [
        ("ack-before-sync", 0, "before its disk has"),
        ("ignore-client-index", 0, "expected at least index"),
        ("read-without-confirming", 18, "expected at least index"),
    ],
)
def test_a_deliberate_bug_is_found(bug: str, first: int, finding: str) -> None:
    assert bug in BUGS
    with pytest.raises(Violation, match=finding):
        run_until_found(lambda seed: run(seed, bug=bug), first)


def test_a_storage_that_forgets_votes_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    append = Storage.append

    def forgetful(self: Storage, hard_state: HardState | None, entries: tuple[Entry, ...]) -> None:
        append(self, hard_state and HardState(hard_state.term), entries)

    monkeypatch.setattr(Storage, "append", forgetful)
    with pytest.raises(Violation, match="a node keeps its vote across restarts"):
        run_until_found(run)


def run_until_found(attempt: Callable[[int], object], first: int = 0) -> None:
    """Runs up to 80 seeds from `first`, which is chosen per bug because some rarely show."""
    for seed in range(first, first + 80):
        attempt(seed)
