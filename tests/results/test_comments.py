"""Storing and reading review comments."""

from __future__ import annotations

import multiprocessing
from pathlib import Path

import pytest

from raftstorm.results.index import Filters, Index
from raftstorm.results.storage.comments import FILE, MAX_TEXT, add_comment, read_comments
from raftstorm.results.storage.errors import StoreError
from tests.results.test_index import write


def test_comments_round_trip(tmp_path: Path) -> None:
    add_comment(
        tmp_path, " n3 led <b>then</b>\r\nand so did n1 ", by="Ann\x1b  B.", from_s=61.7, to_s=61.82, operation=9947
    )
    add_comment(tmp_path, "\udcff not UTF-8")
    first, second = read_comments(tmp_path)
    assert (first.text, first.by) == ("n3 led <b>then</b>\nand so did n1", "Ann\x1b B.")
    assert (first.from_s, first.to_s, first.operation) == (61.7, 61.82, 9947)
    assert (second.text, second.by, second.operation) == ("\\udcff not UTF-8", "", None)


@pytest.mark.parametrize("text", ["", " \n", "x" * (MAX_TEXT + 1)])
def test_invalid_comments_are_rejected(tmp_path: Path, text: str) -> None:
    with pytest.raises(StoreError):
        add_comment(tmp_path, text)
    assert not (tmp_path / FILE).exists()


def test_malformed_lines_are_skipped(tmp_path: Path) -> None:
    """A truncated last line does not damage the next comment."""
    (tmp_path / FILE).write_bytes(
        b'\xff\n{"text": 5}\n{"at": "2026-12-24T18:00:00Z", "text": "a", "new": 1}\n{"at": "20'
    )
    add_comment(tmp_path, "b")
    assert [comment.text for comment in read_comments(tmp_path)] == ["a", "b"]


def test_symbolic_links_are_not_followed(tmp_path: Path) -> None:
    other = tmp_path / "other"
    other.write_text('{"at": "", "text": "secret"}\n')
    (tmp_path / "run").mkdir()
    (tmp_path / "run" / FILE).symlink_to(other)
    assert read_comments(tmp_path / "run") == []
    with pytest.raises(StoreError):
        add_comment(tmp_path / "run", "mine")
    assert "mine" not in other.read_text()


def say_many(run: Path, who: int) -> None:
    for number in range(50):
        add_comment(run, f"{number} " + "long " * 1000, by=f"p{who}")


@pytest.mark.processes
def test_concurrent_writers_lose_nothing(tmp_path: Path) -> None:
    with multiprocessing.get_context("fork").Pool(4) as pool:
        pool.starmap(say_many, [(tmp_path, who) for who in range(4)], chunksize=1)
    stored = [(comment.by, int(comment.text.split()[0])) for comment in read_comments(tmp_path)]
    assert sorted(stored) == [(f"p{who}", number) for who in range(4) for number in range(50)]
    assert [number for by, number in stored if by == "p0"] == [*range(50)]


def test_comments_are_searchable(tmp_path: Path) -> None:
    run = write(tmp_path, "a", 1, [])
    with Index(tmp_path) as index:
        index.update()
        add_comment(run, "The disk was full", by="Ann")
        index.update()
        assert [(one.name, one.comments) for one in index.runs(Filters(text="DISK ann"))] == [("a", 1)]
