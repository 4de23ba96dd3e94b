"""In which order a night makes its runs, and which of them again: with crews that make none."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import PlannedRun, Shard, plan_runs
from raftstorm.harness.nightly.run_result import RunResult, error_entry
from raftstorm.harness.nightly.scheduler import Scheduler
from raftstorm.harness.nightly.store import NightlyStore, create_store
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.nightly.journal_entry import Outcome, Revision


class FakeCrew:
    """Says of each run what `came` says."""

    width = 1

    def __init__(self, came: Callable[[PlannedRun], Outcome], made: list[tuple[str, int]]) -> None:
        self._came, self._made = came, made

    def __enter__(self) -> FakeCrew:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def begin(self, run: PlannedRun) -> Future[RunResult]:
        self._made.append((run.cell, run.number))
        future: Future[RunResult] = Future()
        future.set_result(RunResult(msgspec.structs.replace(error_entry(run, "why", Revision()), came=self._came(run))))
        return future

    def learn(self, made: RunResult) -> None:
        pass


class FakeCrews:
    def __init__(self, came: Callable[[PlannedRun], Outcome]) -> None:
        self._came = came
        self.made: list[tuple[str, int]] = []

    def simulating(self, kept: Any) -> Any:
        return FakeCrew(self._came, self.made)

    def real(self, keeps_valid: bool) -> Any:
        return FakeCrew(self._came, self.made)


@pytest.fixture
def book(tmp_path: Path) -> Iterator[NightlyStore]:
    with create_store(tmp_path, "night.toml", "", 1, Shard()) as book:
        yield book


def cell(name: str, count: int, canary: bool = False, **options: Any) -> Cell:
    return Cell(name, Experiment(**{"cluster": "sim", **options}), None, count, canary=canary)


def work(
    book: NightlyStore,
    cells: list[Cell],
    came: Callable[[PlannedRun], Outcome] = lambda run: Outcome.VALID,
    left_s: float = 1000,
) -> list[tuple[str, int]]:
    """The runs that were begun."""
    crews = FakeCrews(came)
    shift = Scheduler(book, lambda: left_s, lambda: False, lambda: None, lambda ended: None, crews=crews)
    shift.work(plan_runs(cells, 1, Shard(), book.runs))
    return crews.made


def test_the_canary_comes_first_until_it_is_found(book: NightlyStore) -> None:
    cells = [cell("a", 1), cell("canary", 5, canary=True)]
    found = lambda run: Outcome.INVALID if run.canary and run.number == 1 else Outcome.VALID  # noqa: E731
    assert work(book, cells, found) == [("canary", 0), ("canary", 1), ("a", 0)]
    assert work(book, cells, found) == []


def test_what_broke_comes_once_more_and_is_never_hidden(book: NightlyStore) -> None:
    came = lambda run: Outcome.HARNESS if run.number == 0 else Outcome.VALID  # noqa: E731
    assert work(book, [cell("a", 3)], came) == [("a", 0), ("a", 1), ("a", 2), ("a", 0)]
    (again,) = [ended for ended in book.ended if ended.number == 0]
    assert (again.came, again.tries) == (Outcome.HARNESS, 2)
    assert again.reason == "why; tried before: harness failure: why"


def test_a_run_is_begun_only_if_there_is_time_for_it(book: NightlyStore) -> None:
    cells = [cell("long", 1, cluster="local", time_limit=60.0), cell("short", 1, cluster="local", time_limit=5.0)]
    assert work(book, cells, left_s=30) == [("short", 0)]


def test_several_runs_in_turn_have_the_same_node(book: NightlyStore) -> None:
    made = work(book, [cell("a", 21, node_source="ours"), cell("b", 21)])
    assert made == [
        *(("b", number) for number in range(20)),
        *(("a", number) for number in range(20)),
        ("b", 20),
        ("a", 20),
    ]
