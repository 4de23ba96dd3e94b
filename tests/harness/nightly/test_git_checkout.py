"""Exporting earlier versions of a node's source."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.harness.nightly.git_checkout import export_commit
from raftstorm.harness.provenance.git_history import changing_commits
from tests.harness.nightly.repository import commit, create_repository

pytestmark = pytest.mark.usefixtures("in_tmp_path")


def test_export_and_commit_range(tmp_path: Path) -> None:
    base, node = create_repository(), Path("node")
    (node / "mine.py").write_text("first")
    (node / "linked.py").symlink_to("mine.py")
    first = commit("First")
    (node / "mine.py").write_text("second")
    second, head = commit("Second"), commit("Change nothing")
    assert (export_commit(node, first, tmp_path / "old") / "node" / "linked.py").read_text() == "first"
    assert (export_commit(tmp_path, first, tmp_path / "root") / "node" / "mine.py").read_text() == "first"
    assert export_commit(node, "0" * 40, tmp_path / "unknown commit") is None
    assert export_commit(tmp_path.parent, first, tmp_path / "no repository") is None
    assert [*changing_commits(node, base, head).items()] == [
        (first, "First"),
        (second, "Second"),
        (head, "Change nothing"),
    ]
    assert changing_commits(node, head, base) == changing_commits(node, "--all", head) == {}
