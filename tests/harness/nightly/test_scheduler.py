"""The order and retries of nightly runs, with fake runners."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nightly.journal_entries import error_entry
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import PlannedRun, Shard, plan_runs
from raftstorm.harness.nightly.scheduler import Scheduler
from raftstorm.harness.nightly.store import NightlyStore, create_store
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun


class FakeRunners:
    def __init__(self, outcome_of: Callable[[PlannedRun], Outcome]) -> None:
        self._outcome_of = outcome_of
        self.started: list[tuple[str, int]] = []

    def run(self, runs: Iterable[PlannedRun], *, simulated: bool) -> Iterator[tuple[PlannedRun, CellRun]]:
        for run in runs:
            assert run.is_simulated is simulated
            self.started.append((run.cell, run.number))
            yield run, msgspec.structs.replace(error_entry(run, "error"), outcome=self._outcome_of(run))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[NightlyStore]:
    with create_store(tmp_path, "night.toml", "", 1, Shard()) as store:
        yield store


def cell(name: str, count: int, canary: bool = False, **options: Any) -> Cell:
    return Cell(name, Experiment(**{"cluster": "sim", **options}), None, count, canary=canary)


def schedule(
    store: NightlyStore,
    cells: list[Cell],
    outcome_of: Callable[[PlannedRun], Outcome] = lambda run: Outcome.VALID,
    left_s: float = 1000,
) -> list[tuple[str, int]]:
    runners = FakeRunners(outcome_of)
    Scheduler(store, runners, BatchProgress(budget_s=left_s)).run(plan_runs(cells, 1, Shard(), store.runs))
    return runners.started


def test_canary_runs_first_until_found(store: NightlyStore) -> None:
    cells = [cell("a", 1), cell("canary", 5, canary=True)]
    found = lambda run: Outcome.INVALID if run.canary and run.number == 1 else Outcome.VALID  # noqa: E731
    assert schedule(store, cells, found) == [("canary", 0), ("canary", 1), ("a", 0)]
    assert schedule(store, cells, found) == []


def test_harness_error_is_retried_once_and_recorded(store: NightlyStore) -> None:
    outcome_of = lambda run: Outcome.HARNESS if run.number == 0 else Outcome.VALID  # noqa: E731
    assert schedule(store, [cell("a", 3)], outcome_of) == [("a", 0), ("a", 1), ("a", 2), ("a", 0)]
    (again,) = [entry for entry in store.entries if entry.number == 0]
    assert (again.outcome, again.tries) == (Outcome.HARNESS, 2)
    assert again.reason == "error; first attempt: harness failure: error"


def test_run_starts_only_if_it_fits_the_budget(store: NightlyStore) -> None:
    cells = [cell("long", 1, cluster="local", time_limit=60.0), cell("short", 1, cluster="local", time_limit=5.0)]
    assert schedule(store, cells, left_s=30) == [("short", 0)]


def test_simulations_are_grouped_by_node_source(store: NightlyStore) -> None:
    started = schedule(store, [cell("a", 21, node_source="ours"), cell("b", 21)])
    assert started == [
        *(("b", number) for number in range(20)),
        *(("a", number) for number in range(20)),
        ("b", 20),
        ("a", 20),
    ]
