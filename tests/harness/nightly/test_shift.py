"""In which order a night makes its runs, and which of them again: with crews that make none."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.harness.nightly.book import Book, begin
from raftstorm.harness.nightly.cells import Cell
from raftstorm.harness.nightly.ending import Made, broken
from raftstorm.harness.nightly.plan import Run, Shard, runs
from raftstorm.harness.nightly.shift import Shift
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.night.record import Came, Tested


class FakeCrew:
    """Says of each run what `came` says."""

    width = 1

    def __init__(self, came: Callable[[Run], Came], made: list[tuple[str, int]]) -> None:
        self._came, self._made = came, made

    def __enter__(self) -> FakeCrew:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def begin(self, run: Run) -> Future[Made]:
        self._made.append((run.cell, run.number))
        future: Future[Made] = Future()
        future.set_result(Made(msgspec.structs.replace(broken(run, "why", Tested()), came=self._came(run))))
        return future

    def learn(self, made: Made) -> None:
        pass


class FakeCrews:
    def __init__(self, came: Callable[[Run], Came]) -> None:
        self._came = came
        self.made: list[tuple[str, int]] = []

    def simulating(self, kept: Any) -> Any:
        return FakeCrew(self._came, self.made)

    def real(self, keeps_valid: bool) -> Any:
        return FakeCrew(self._came, self.made)


@pytest.fixture
def book(tmp_path: Path) -> Iterator[Book]:
    with begin(tmp_path, "night.toml", "", 1, Shard()) as book:
        yield book


def cell(name: str, count: int, canary: bool = False, **options: Any) -> Cell:
    return Cell(name, Experiment(**{"cluster": "sim", **options}), None, count, canary=canary)


def work(
    book: Book, cells: list[Cell], came: Callable[[Run], Came] = lambda run: Came.VALID, left_s: float = 1000
) -> list[tuple[str, int]]:
    """The runs that were begun."""
    crews = FakeCrews(came)
    shift = Shift(book, lambda: left_s, lambda: False, lambda: None, lambda ended: None, crews=crews)
    shift.work(runs(cells, 1, Shard(), book.runs))
    return crews.made


def test_the_canary_comes_first_until_it_is_found(book: Book) -> None:
    cells = [cell("a", 1), cell("canary", 5, canary=True)]
    found = lambda run: Came.INVALID if run.canary and run.number == 1 else Came.VALID  # noqa: E731
    assert work(book, cells, found) == [("canary", 0), ("canary", 1), ("a", 0)]
    assert work(book, cells, found) == []


def test_what_broke_comes_once_more_and_is_never_hidden(book: Book) -> None:
    came = lambda run: Came.HARNESS if run.number == 0 else Came.VALID  # noqa: E731
    assert work(book, [cell("a", 3)], came) == [("a", 0), ("a", 1), ("a", 2), ("a", 0)]
    (again,) = [ended for ended in book.ended if ended.number == 0]
    assert (again.came, again.tries) == (Came.HARNESS, 2)
    assert again.reason == "why; tried before: harness failure: why"


def test_a_run_is_begun_only_if_there_is_time_for_it(book: Book) -> None:
    cells = [cell("long", 1, cluster="local", time_limit=60.0), cell("short", 1, cluster="local", time_limit=5.0)]
    assert work(book, cells, left_s=30) == [("short", 0)]


def test_several_runs_in_turn_have_the_same_node(book: Book) -> None:
    made = work(book, [cell("a", 21, node_source="ours"), cell("b", 21)])
    assert made == [
        *(("b", number) for number in range(20)),
        *(("a", number) for number in range(20)),
        ("b", 20),
        ("a", 20),
    ]
