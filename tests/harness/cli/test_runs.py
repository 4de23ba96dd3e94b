"""Tests the listing and filters of `raftstorm runs`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.command import command
from tests.results.test_index import STALE, TWICE, VOTE, write


@pytest.fixture
def root(tmp_path: Path) -> Path:
    write(tmp_path, "a", 1, [])
    write(tmp_path, "b", 2, [STALE, VOTE])
    write(tmp_path, "c", 3, [TWICE], system="etcd", cluster="docker")
    return tmp_path


@pytest.mark.parametrize(
    ("filters", "found"),
    [
        ((), "abc"),
        (("stale", "read"), "b"),
        (("42 was written",), "b"),
        (("--system", "etcd"), "c"),
        (("--cluster", "sim", "--verdict", "valid"), "a"),
        (("--rule", "votes-are-kept", "--seed", "502"), "b"),
        (("--since", "2026-12-02", "--until", "2026-12-02"), "b"),
        (("--commit", "03aa", "--workload", "register"), "c"),
    ],
)
def test_filters(root: Path, filters: tuple[str, ...], found: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("runs", *filters, "--results", str(root), "--json") == 0
    assert "".join(row["run"] for row in json.loads(capsys.readouterr().out)) == found


def test_a_list_of_scenarios_is_marked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = write(tmp_path, "list", 1, []) / "verdict.json"
    plays = [{"name": name, "outcome": "passed", "text": ""} for name in ("figure-8", "late-vote")]
    path.write_text(json.dumps(json.loads(path.read_text()) | {"scenarios": plays}))
    assert command("runs", "--results", str(tmp_path)) == 0
    assert "2 scenarios" in capsys.readouterr().out


def test_no_match(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("runs", "nowhere", "--results", str(root)) == 0
    assert "No run in" in capsys.readouterr().out
    assert command("runs", "--verdict", "wrong", "--results", str(root)) == 3
    assert command("runs", "--since", "yesterday", "--results", str(root)) == 3


def test_listing_works_without_a_writable_index(
    root: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """As on a full disk."""
    (root / ".index").write_text("a file")
    assert command("runs", "stale", "--results", str(root), "--json") == 0
    assert [row["run"] for row in json.loads(capsys.readouterr().out)] == ["b"]
