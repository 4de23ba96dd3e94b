"""The index as others use it."""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Final, Self, TypeVar

from raftstorm.results.errors import StoreError
from raftstorm.results.index.database import Damaged, Database, Passing
from raftstorm.results.index.entry import Entry
from raftstorm.results.index.query import Filters, Known, count_runs, find_choices, find_failures, find_runs
from raftstorm.results.index.update import Progress, update

ANSWER = TypeVar("ANSWER")
REBUILDS: Final = 3


def _quietly(done: int, of: int) -> None:
    """Progress that nobody watches."""


class Index:
    """Of the runs in one folder; for one thread. Everything raises StoreError where the index can be kept nowhere,
    unless it is not to be `kept`."""

    def __init__(self, root: Path, *, kept: bool = True) -> None:
        self._root = root
        self._database = Database(root) if kept else Passing()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        self._database.close()

    def update(self, progress: Progress = _quietly) -> None:
        """Reads the runs that are new or have changed, and forgets those that are gone."""
        with self._database.alone():
            try:
                with self._database.writing() as connection:
                    update(connection, self._root, progress)
            except Damaged:
                self._ask_a_new_one(lambda connection: None, progress)

    def runs(self, filters: Filters | None = None, *, newest: int | None = None, skip: int = 0) -> list[Entry]:
        """Those that fit, as of the last update, oldest first. `newest`: at most so many, without the `skip` newest."""
        return self._ask(lambda connection: find_runs(connection, filters or Filters(), newest, skip))

    def counts(self, filters: Filters | None = None) -> Counter[str | None]:
        """How many fit, by verdict, None for those without."""
        return self._ask(lambda connection: count_runs(connection, filters or Filters()))

    def choices(self) -> dict[str, list[str]]:
        """What filters can be, by their names: systems, workloads, places and rules that there are."""
        return self._ask(find_choices)

    def failures(self, filters: Filters | None = None) -> list[Known]:
        """Those of the runs that fit, the most recently seen first."""
        return self._ask(lambda connection: find_failures(connection, filters or Filters()))

    def _ask(self, question: Callable[[sqlite3.Connection], ANSWER]) -> ANSWER:
        with suppress(Damaged), self._database.reading() as connection:
            return question(connection)
        with self._database.alone():  # another process may have been making it anew
            with suppress(Damaged), self._database.reading() as connection:
                return question(connection)
            return self._ask_a_new_one(question, _quietly)

    def _ask_a_new_one(self, question: Callable[[sqlite3.Connection], ANSWER], progress: Progress) -> ANSWER:
        """Makes the index anew, more than once if need be: whatever harms the file does not wait for the lock."""
        for _ in range(REBUILDS):
            with suppress(Damaged), self._database.anew() as connection:
                update(connection, self._root, progress)
                return question(connection)
        raise StoreError(f"The index {self._database.path} is damaged again: is the disk sound?")
