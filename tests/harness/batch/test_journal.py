"""The journal survives torn writes, full disks and concurrent writers."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.results.storage.journal_lines import LineFormat


@pytest.fixture
def journal(tmp_path: Path) -> Journal[list[int]]:
    return Journal(tmp_path / "journal.jsonl", LineFormat(list[int]))


def test_incomplete_last_line_is_ignored_and_replaced(journal: Journal[list[int]]) -> None:
    journal.path.write_bytes(b"[1]\n[2")
    assert [*journal.read()] == [[1]]
    with journal:
        journal.append([3])
    assert [*journal.read()] == [[1], [3]]


def test_short_write_is_rolled_back(journal: Journal[list[int]], monkeypatch: pytest.MonkeyPatch) -> None:
    journal.append([1])
    write = os.write
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda descriptor, data: write(descriptor, data[:2]))
        with pytest.raises(CannotRun, match="No space left on device"):
            journal.append([2])
    journal.append([3])
    assert [*journal.read()] == [[1], [3]]


def test_second_writer_is_refused(journal: Journal[list[int]]) -> None:
    with journal, pytest.raises(CannotRun, match="in use"), Journal(journal.path, LineFormat(list[int])):
        pass


def test_corrupt_line_is_reported_with_its_number(journal: Journal[list[int]]) -> None:
    journal.path.write_bytes(b"[1]\n{}\n")
    with pytest.raises(BadInput, match="line 2 is corrupt"):
        [*journal.read()]
