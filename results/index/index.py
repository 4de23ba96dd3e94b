"""The public interface of the run index."""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, Self, TypeVar
from zlib import crc32

from raftstorm.results.index.database import Damaged, Database, InMemoryDatabase
from raftstorm.results.index.entry import Entry
from raftstorm.results.index.query import (
    Filters,
    count_conclusive,
    count_runs,
    find_choices,
    find_runs,
    find_system_names,
)
from raftstorm.results.index.update import Progress, update
from raftstorm.results.storage.errors import StoreError

T = TypeVar("T")
REBUILDS: Final = 3


def _no_progress(done: int, total: int) -> None: ...


class Index:
    """Indexes the runs in one directory. An instance must stay on one thread.

    `nightly` and `searches` add the runs that the results in those directories have kept. Methods raise StoreError if
    the database cannot be stored; `kept=False` holds it in memory instead.
    """

    def __init__(
        self, root: Path, *, kept: bool = True, nightly: Path | None = None, searches: Path | None = None
    ) -> None:
        self._root = root
        self._nightly, self._searches = nightly, searches
        name = "runs" if nightly is None else f"runs-{crc32(bytes(nightly.resolve())):08x}"
        self._database = Database(root, name) if kept else InMemoryDatabase()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._database.close()

    def update(self, progress: Progress = _no_progress) -> None:
        """Indexes new and changed runs, and drops removed ones."""
        with self._database.write_lock():
            try:
                with self._database.writing() as connection:
                    update(connection, self._root, progress, self._nightly, self._searches)
            except Damaged:
                self._rebuild_and_query(lambda connection: None, progress)

    def runs(self, filters: Filters | None = None, *, newest: int | None = None, skip: int = 0) -> list[Entry]:
        """Returns the matching runs, oldest first. `newest` and `skip` are a limit and offset from the newest run."""
        return self._query(lambda connection: find_runs(connection, filters or Filters(), newest, skip))

    def counts(self, filters: Filters | None = None) -> Counter[str | None]:
        """Counts the matching runs by verdict. Unchecked runs count under None."""
        return self._query(lambda connection: count_runs(connection, filters or Filters()))

    def choices(self) -> dict[str, list[str]]:
        """Returns the values that occur for each filter."""
        return self._query(find_choices)

    def system_names(self) -> list[tuple[str, str]]:
        """Returns each `--system` option with the name that its newest run recorded."""
        return self._query(find_system_names)

    def conclusive_counts(self) -> Counter[tuple[str, str]]:
        """Counts the valid and invalid runs by system and workload, without those of nights and searches."""
        return self._query(count_conclusive)

    def _query(self, query: Callable[[sqlite3.Connection], T]) -> T:
        with suppress(Damaged), self._database.reading() as connection:
            return query(connection)
        # The index looks damaged. Another process may only have been rebuilding it, so try again under the lock.
        with self._database.write_lock():
            with suppress(Damaged), self._database.reading() as connection:
                return query(connection)
            return self._rebuild_and_query(query, _no_progress)

    def _rebuild_and_query(self, query: Callable[[sqlite3.Connection], T], progress: Progress) -> T:
        """Rebuilds the index and runs the query, retrying if another program damages the file again."""
        for _ in range(REBUILDS):
            with suppress(Damaged), self._database.rebuilding() as connection:
                update(connection, self._root, progress, self._nightly, self._searches)
                return query(connection)
        raise StoreError(f"The index {self._database.path} is still corrupt after being rebuilt: check the disk.")
