"""Stopping, journaling and resuming a search, with fake runs."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from raftstorm.harness.batch.executors import InlineExecutor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.simulation_task import SimulationTask
from raftstorm.harness.errors import BadInput
from raftstorm.harness.search.explorer import Explorer
from raftstorm.harness.search.search_store import SearchSettings, SearchStore, create_search, open_search
from raftstorm.results.bugs.finished_run import FinishedRun
from tests.harness.search.helpers import experiment, outcome

Work = Callable[[SimulationTask], FinishedRun]


def store(folder: Path) -> SearchStore:
    return create_search(folder, SearchSettings(options={}, first_seed=10, version="0"))


def work(task: SimulationTask) -> FinishedRun:
    """Fail every fifth run. Each run reaches one shared state and one unique state."""
    seed = task.experiment.seed or 0
    return outcome(
        seed,
        found=task.number % 5 == 4,
        states=(1, 2 + task.number),
        number=task.number,
        faults={"kill": 2},
    )


def explore(
    search: SearchStore, runs: int, *, keep_going: bool = False, work: Work = work
) -> tuple[Explorer, list[FinishedRun]]:
    explorer = Explorer(experiment(), search, keep_going=keep_going)
    return explorer, [found for _, found in explorer.explore(Pool(InlineExecutor(), work), BatchProgress(), runs)]


def test_stops_at_the_first_failure(tmp_path: Path) -> None:
    explorer, found = explore(store(tmp_path / "a"), 100)
    assert [outcome.seed for outcome in found] == [14]
    assert explorer.totals.runs == 5
    assert len(explorer.totals.states) == 6
    assert explorer.totals.faults["kill"] == 10
    assert explorer.totals.virtual_s == 100.0


def test_keep_going(tmp_path: Path) -> None:
    explorer, found = explore(store(tmp_path / "a"), 12, keep_going=True)
    assert [outcome.seed for outcome in found] == [14, 19]
    assert explorer.totals.runs == 12


@pytest.mark.parametrize(("every", "runs"), [(1, 10), (2, 40)])
def test_a_search_stops_if_no_run_can_be_checked(tmp_path: Path, every: int, runs: int) -> None:
    def broken(task: SimulationTask) -> FinishedRun:
        return outcome(task.number, number=task.number, error=None if task.number % every else "MemoryError")

    explorer, _ = explore(store(tmp_path / "a"), 40, work=broken)
    assert (explorer.totals.runs, "in a row" in explorer.stop_reason) == (runs, every == 1)


def test_resumed_search_equals_an_uninterrupted_one(tmp_path: Path) -> None:
    whole, stopped = store(tmp_path / "whole"), store(tmp_path / "stopped")
    expected, _ = explore(whole, 20, keep_going=True)
    for _ in range(4):
        resumed, _ = explore(open_search(stopped.folder), 5, keep_going=True)
    assert list(whole.journal.read()) == list(open_search(stopped.folder).journal.read())
    assert resumed.totals == expected.totals


def test_incomplete_entry_is_repeated(tmp_path: Path) -> None:
    search = store(tmp_path / "a")
    explore(search, 3)
    path = search.folder / "trials.jsonl"
    path.write_bytes(path.read_bytes()[:-20])
    explore(open_search(search.folder), 2)
    assert [outcome.number for outcome in open_search(search.folder).journal.read()] == [0, 1, 2, 3]


def test_harness_error_makes_the_search_inconclusive(tmp_path: Path) -> None:
    def fails(task: SimulationTask) -> FinishedRun:
        return outcome(task.experiment.seed or 0, number=task.number, error="a traceback")

    explorer, found = explore(store(tmp_path / "a"), 3, work=fails)
    assert not found
    assert len(explorer.totals.errors) == 3
    assert explorer.totals.verdict == "unknown"


def test_invalid_search_directory(tmp_path: Path) -> None:
    with pytest.raises(BadInput, match="not a search directory"):
        open_search(tmp_path)
    (tmp_path / "explore.json").write_text("{}")
    with pytest.raises(BadInput, match="is corrupt"):
        open_search(tmp_path)
    store(tmp_path / "a")
    with pytest.raises(BadInput, match="exists: choose another"):
        store(tmp_path / "a")


def test_corrupt_journal(tmp_path: Path) -> None:
    search = store(tmp_path / "a")
    (search.folder / "trials.jsonl").write_text('{"seed": 1}\n')
    with pytest.raises(BadInput, match="line 1"):
        list(search.journal.read())
