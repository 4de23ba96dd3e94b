"""The index's SQLite file, stored in `.index` next to the runs, or in the user's cache if that is read-only.

Many processes may read while one, holding a lock file, writes. The database uses a rollback journal because a
write-ahead log does not work on network file systems. The schema requires no SQLite extension.

A damaged file is truncated in place, never replaced: a process that still had the old file open would mistake the new
file's journal for its own.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from typing import Final

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import make_folder

FORMAT: Final = 18
"""Increment this whenever SCHEMA or the data extracted by entry.py changes."""
BUSY_TIMEOUT_S: Final = 60.0
_DAMAGE: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
TRIGRAM_TABLE: Final = "CREATE VIRTUAL TABLE {} USING fts5 (text, tokenize = 'trigram')"
PLAIN_TABLE: Final = "CREATE TABLE {} (id INTEGER PRIMARY KEY, text TEXT)"
SCHEMA: Final = Path(__file__).with_name("schema.sql")


@cache
def supports_trigrams() -> bool:
    """Returns whether SQLite has FTS5's trigram tokenizer (3.34 and later). Without it, a search scans the text."""
    with closing(sqlite3.connect(":memory:")) as connection:
        try:
            connection.execute(TRIGRAM_TABLE.format("probe"))
        except sqlite3.OperationalError:
            return False
    return True


class Damaged(Exception):
    """The index file is corrupt, incomplete or from another version, and must be rebuilt."""


class Database:
    """A connection to the index file. Raises StoreError if the file cannot be created."""

    def __init__(self, root: Path, name: str = "runs") -> None:
        self.folder = _index_directory(root)
        # An older SQLite that shares the directory cannot read trigram tables, so it gets a separate file.
        self.path = self.folder / f"{name}{'' if supports_trigrams() else '-plain'}.sqlite"
        self._connection = self._connect()

    def close(self) -> None:
        self._connection.close()

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """Opens one read transaction, so that a concurrent rebuild is never seen half done."""
        self._reconnect()
        with self._translate_errors(), self._connection:
            self._connection.execute("BEGIN")
            yield self._checked_connection()

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """Yields the connection for writing. The caller must hold the write lock."""
        self._reconnect()
        with self._translate_errors():
            yield self._checked_connection()

    @contextmanager
    def write_lock(self) -> Iterator[None]:
        """Holds the write lock, waiting for other writers first."""
        try:
            with (self.folder / "lock").open("w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                yield
        except OSError as error:
            raise StoreError(f"The index {self.path} cannot be written: {error.strerror}.") from error

    @contextmanager
    def rebuilding(self) -> Iterator[sqlite3.Connection]:
        """Empties the database under the write lock for the caller to refill.

        The database is marked as damaged until the block ends.
        """
        self._truncate()
        with self._translate_errors():
            table = TRIGRAM_TABLE if supports_trigrams() else PLAIN_TABLE
            schema = SCHEMA.read_text().format(
                anomaly_text=table.format("anomaly_text"), run_text=table.format("run_text")
            )
            self._connection.executescript(schema)
            yield self._connection
            self._connection.execute(f"PRAGMA user_version = {FORMAT}")

    def _connect(self) -> sqlite3.Connection:
        make_folder(self.folder)
        with self._translate_errors():
            return sqlite3.connect(self.path, timeout=BUSY_TIMEOUT_S, isolation_level=None)

    def _reconnect(self) -> None:
        """Drops SQLite's page cache, which relies on change counters that restart when the file is truncated."""
        self._connection.close()
        self._connection = self._connect()

    def _truncate(self) -> None:
        self._reconnect()
        self.path.with_name(f"{self.path.name}-journal").unlink(missing_ok=True)
        os.truncate(self.path, 0)

    def _checked_connection(self) -> sqlite3.Connection:
        if self._connection.execute("PRAGMA user_version").fetchone() != (FORMAT,):
            raise Damaged
        return self._connection

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            primary_code = getattr(error, "sqlite_errorcode", 0) & 0xFF  # without the extended error code
            is_being_rebuilt = "no such table" in str(error)
            if primary_code in _DAMAGE or is_being_rebuilt:
                raise Damaged from error
            raise StoreError(f"The index {self.path} cannot be used: {error}.") from error


class InMemoryDatabase(Database):
    """An in-memory index, so that runs can still be listed when the disk is full."""

    def __init__(self) -> None:
        self.path = Path(":memory:")
        self._connection = sqlite3.connect(self.path, isolation_level=None)

    @contextmanager
    def write_lock(self) -> Iterator[None]:
        yield

    def _reconnect(self) -> None:
        """Does nothing, because no other process can change an in-memory database."""

    def _truncate(self) -> None:
        self._connection.close()
        self._connection = sqlite3.connect(self.path, isolation_level=None)


def _index_directory(root: Path) -> Path:
    local = root / ".index"
    if os.access(local if local.exists() else root, os.W_OK):
        return local
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache / "raftstorm" / f"index-{hashlib.sha256(os.fsencode(root.resolve())).hexdigest()[:16]}"
