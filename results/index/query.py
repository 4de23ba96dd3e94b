"""Builds and runs the SQL queries of the run index."""

from __future__ import annotations

import re
import sqlite3
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.index.database import supports_trigrams
from raftstorm.results.index.entry import Entry, whole_words
from raftstorm.results.storage.sanitize import printable

SHORTEST_TRIGRAM: Final = 3
_VIOLATES: Final = "(? IN (rule, kind) OR run IN (SELECT id FROM runs WHERE cause = ?))"
_BY_HAND: Final = "NOT instr(name, '/')"
_TERM: Final = re.compile(r'"([^"]+)"|([^\s"]+)')
_ENTRIES: Final = msgspec.json.Decoder(Entry)


@dataclass(frozen=True, kw_only=True)
class Filters:
    """Criteria for selecting runs. None and "" match every run."""

    system: str | None = None
    workload: str | None = None
    backend: str | None = None
    """Such as sim or docker."""
    verdict: str | None = None
    commit: str | None = None
    """A prefix of the commit hash."""
    seed: int | None = None
    since: str | None = None
    """An ISO date or time in UTC, at any precision: 2026-12 or 2026-12-24T18."""
    until: str | None = None
    """An upper bound that includes the whole month, day or hour given."""
    rule: str | None = None
    """A violated invariant or an anomaly kind."""
    text: str = ""
    """Case-insensitive words or quoted phrases. Each must occur in the run's summary, anomalies, notes or comments."""


@dataclass
class _Where:
    """A conjunction of SQL conditions. Values are always bound as parameters."""

    conditions: list[str] = field(default_factory=list)
    values: list[Any] = field(default_factory=list)

    def add(self, condition: str, *values: Any) -> None:
        self.conditions.append(condition)
        self.values += values

    def __str__(self) -> str:
        return " AND ".join(self.conditions) or "1"


def find_runs(connection: sqlite3.Connection, filters: Filters, newest: int | None, skip: int) -> list[Entry]:
    where = _runs(filters)
    found = connection.execute(
        f"SELECT entry FROM runs WHERE {where} ORDER BY created DESC, seed DESC, name DESC LIMIT ? OFFSET ?",
        [*where.values, -1 if newest is None else newest, skip],
    )
    return [_ENTRIES.decode(entry) for (entry,) in found][::-1]


def count_runs(connection: sqlite3.Connection, filters: Filters) -> Counter[str | None]:
    where = _runs(filters)
    counted = f"SELECT verdict, count(*) FROM runs WHERE {where} GROUP BY verdict"
    return Counter(dict(connection.execute(counted, where.values)))


def find_choices(connection: sqlite3.Connection) -> dict[str, list[str]]:
    columns = {
        "system": "SELECT DISTINCT system FROM runs",
        "workload": "SELECT DISTINCT workloads FROM runs",
        "backend": "SELECT DISTINCT backend FROM runs",
        "rule": "SELECT rule FROM failures UNION SELECT kind FROM failures UNION SELECT cause FROM runs",
    }
    choices = {name: {value for (value,) in connection.execute(query) if value} for name, query in columns.items()}
    choices["workload"] = {name for names in choices["workload"] for name in msgspec.json.decode(names)}
    return {name: sorted(values) for name, values in choices.items()}


def find_system_names(connection: sqlite3.Connection) -> list[tuple[str, str]]:
    newest = connection.execute("SELECT entry, max(created) FROM runs GROUP BY system")
    return [(entry.system, entry.system_name) for entry in (_ENTRIES.decode(text) for text, _ in newest)]


def count_conclusive(connection: sqlite3.Connection) -> Counter[tuple[str, str]]:
    """Counts the runs by hand that could have shown a failure, by system and workload. The empty workload has all."""
    counts: Counter[tuple[str, str]] = Counter()
    rows = connection.execute(
        f"SELECT system, workloads, count(*) FROM runs WHERE {_BY_HAND} AND verdict IN (?, ?) GROUP BY 1, 2",
        [Verdict.VALID, Verdict.INVALID],
    )
    for system, workloads, count in rows:
        for workload in {"", *msgspec.json.decode(workloads or "[]", type=list[str])}:
            counts[system, workload] += count
    return counts


def _runs(filters: Filters) -> _Where:
    where = _Where()
    for column in ("system", "backend", "verdict", "seed"):
        if (value := getattr(filters, column)) is not None:
            where.add(f"runs.{column} = ?", value)
    if filters.workload is not None:
        where.add("instr(workloads, ?)", msgspec.json.encode(filters.workload).decode())
    if filters.commit is not None:
        where.add("substr(commit_id, 1, ?) = ?", len(filters.commit), filters.commit)
    if filters.since is not None:
        where.add("created >= ?", filters.since)
    if filters.until is not None:
        where.add("substr(created, 1, ?) <= ?", len(filters.until), filters.until)
    if filters.rule is not None:
        where.add(f"runs.id IN (SELECT run FROM failures WHERE {_VIOLATES})", filters.rule, filters.rule)
    for words in terms(filters.text):
        failures, run_text = _failures(replace(filters, text=f'"{words}"')), _text_match("run_text", words)
        where.add(
            f"(runs.id IN (SELECT run FROM failures WHERE {failures}) OR runs.id IN ({run_text}) OR instr(routine, ?))",
            *failures.values,
            *run_text.values,
            whole_words(words if " " in words else printable(filters.text)),
        )
    return where


def _failures(filters: Filters) -> _Where:
    where = _Where()
    if filters.rule is not None:
        where.add(_VIOLATES, filters.rule, filters.rule)
    for words in terms(filters.text):
        having = _text_match("anomaly_text", words)
        where.add(f"failures.id IN ({having})", *having.values)
    return where


def terms(text: str) -> list[str]:
    return [printable(quoted or word) for quoted, word in _TERM.findall(text)]  # as it was stored


def _text_match(table: str, words: str) -> _Where:
    """Selects the rows of a text table that contain a phrase."""
    where = _Where()
    words = words.lower()
    if supports_trigrams() and len(words) >= SHORTEST_TRIGRAM:
        phrase = '"' + words.replace('"', '""') + '"'
        where.add(f"SELECT rowid FROM {table} WHERE text MATCH ?", phrase)
    else:
        where.add(f"SELECT rowid FROM {table} WHERE instr(text, ?)", words)
    return where
