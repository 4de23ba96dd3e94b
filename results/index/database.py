"""Where the index is kept: SQLite, in a folder `.index` beside the runs, or where nothing can be written there, in the
user's cache.

Several processes use it at once. One at a time writes (a lock file says whose turn it is); the others read meanwhile.
It has a rollback journal and no write-ahead log, since results may be on a file system that several machines share.

A damaged index is emptied where it is, and never replaced by another file: whoever has it open would go on with a file
that no longer has a name, and take the journal of the new one for its own.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftstorm.results.errors import StoreError
from raftstorm.results.store import make_folder

FORMAT: Final = 4
"""Goes up with every change of SCHEMA and of what entry.py reads."""
PATIENCE_S: Final = 60.0
_DAMAGE: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
SCHEMA: Final = """
BEGIN;
CREATE TABLE runs (
    id INTEGER PRIMARY KEY,
    changed_ns INTEGER NOT NULL,
    entry TEXT NOT NULL,
    name TEXT NOT NULL UNIQUE,
    created TEXT AS (json_extract(entry, '$.created')) STORED,
    verdict TEXT AS (json_extract(entry, '$.verdict')) STORED,
    system TEXT AS (json_extract(entry, '$.system')) STORED,
    workloads TEXT AS (json_extract(entry, '$.workloads')) STORED,
    place TEXT AS (json_extract(entry, '$.place')) STORED,
    seed INTEGER AS (json_extract(entry, '$.seed')) STORED,
    commit_id TEXT AS (json_extract(entry, '$.commit')) STORED,
    cause TEXT AS (json_extract(entry, '$.cause.rule')) STORED
);
CREATE INDEX runs_by_time ON runs (created, seed, name);
CREATE TABLE failures (
    id INTEGER PRIMARY KEY,
    run INTEGER NOT NULL,
    system TEXT NOT NULL, workload TEXT NOT NULL, checker TEXT NOT NULL, kind TEXT NOT NULL, rule TEXT NOT NULL,
    text TEXT NOT NULL,
    why TEXT NOT NULL
);
CREATE INDEX failures_by_run ON failures (run);
CREATE VIRTUAL TABLE contradictions USING fts5 (text, tokenize = 'trigram');
CREATE VIRTUAL TABLE remarks USING fts5 (text, tokenize = 'trigram');
COMMIT;
"""
"""`contradictions` has a row for each of `failures`, with all that it said in that run; `remarks` has one for each run,
with what else a search may look for."""


class Damaged(Exception):
    """The file is none that this version can use."""


class Database:
    """Raises StoreError where it can be kept nowhere."""

    def __init__(self, root: Path) -> None:
        self.folder = _place(root)
        self.path = self.folder / "runs.sqlite"
        self._connection = self._connect()

    def close(self) -> None:
        self._connection.close()

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """In one transaction, so that it is not found whole and then read half filled. Raises Damaged, StoreError."""
        self._forget()
        with self._explained(), self._connection:
            self._connection.execute("BEGIN")
            yield self._whole()

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """Only `alone`. Raises Damaged, StoreError."""
        self._forget()
        with self._explained():
            yield self._whole()

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Waits until nobody else writes. Raises StoreError."""
        try:
            with (self.folder / "lock").open("w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                yield
        except OSError as error:
            raise StoreError(f"The index {self.path} cannot be written: {error.strerror}.") from error

    @contextmanager
    def anew(self) -> Iterator[sqlite3.Connection]:
        """Empty, to be filled. Only `alone`. Until that is done, and if it never is, the file counts as damaged."""
        self._empty()
        with self._explained():
            self._connection.executescript(SCHEMA)
            yield self._connection
            self._connection.execute(f"PRAGMA user_version = {FORMAT}")

    def _connect(self) -> sqlite3.Connection:
        make_folder(self.folder)
        with self._explained():
            return sqlite3.connect(self.path, timeout=PATIENCE_S, isolation_level=None)

    def _forget(self) -> None:
        """A connection trusts the tables and pages that it has seen as long as the file's counters are the same, and
        those start again when the file is emptied."""
        self._connection.close()
        self._connection = self._connect()

    def _empty(self) -> None:
        self._forget()
        self.path.with_name(f"{self.path.name}-journal").unlink(missing_ok=True)
        os.truncate(self.path, 0)

    def _whole(self) -> sqlite3.Connection:
        if self._connection.execute("PRAGMA user_version").fetchone() != (FORMAT,):
            raise Damaged
        return self._connection

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            damage = getattr(error, "sqlite_errorcode", 0) & 0xFF in _DAMAGE  # the rest says which kind of damage
            if damage or "no such table" in str(error):  # somebody else is just making it anew
                raise Damaged from error
            raise StoreError(f"The index {self.path} cannot be used: {error}.") from error


class Passing(Database):
    """In memory, where nothing can be written: a full disk is a reason to look at what fills it."""

    def __init__(self) -> None:
        self.path = Path(":memory:")
        self._connection = sqlite3.connect(self.path, isolation_level=None)

    @contextmanager
    def alone(self) -> Iterator[None]:
        yield

    def _forget(self) -> None:
        """Nobody else changes it."""

    def _empty(self) -> None:
        self._connection.close()
        self._connection = sqlite3.connect(self.path, isolation_level=None)


def _place(root: Path) -> Path:
    beside = root / ".index"
    if os.access(beside if beside.exists() else root, os.W_OK):
        return beside
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache / "raftstorm" / f"index-{hashlib.sha256(os.fsencode(root.resolve())).hexdigest()[:16]}"
