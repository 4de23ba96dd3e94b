"""Tests how a run records the git state of the sources under test."""

from __future__ import annotations

import subprocess
from importlib.metadata import version
from pathlib import Path

import pytest

from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.provenance.run_description import identify_system as what_is_tested
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.versions import version_key as version_of


def git(folder: Path, *arguments: str) -> str:
    identity = ("-c", "user.name=t", "-c", "user.email=t@example.org")
    done = subprocess.run(["git", "-C", str(folder), *identity, *arguments], capture_output=True, check=True, text=True)
    return done.stdout.strip()


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """Sources in a repository, committed."""
    folder = tmp_path / "our_raft"
    folder.mkdir()
    (folder / "raft.py").write_text("term = 0\n")
    (tmp_path / ".gitignore").write_text("installed\n")
    git(tmp_path, "init", "--initial-branch", "main")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "--message", "one")
    return folder


def of(folder: Path) -> Revision:
    return what_is_tested(Experiment(node_source=str(folder)))


def test_commit_branch_and_dirty_state(node: Path) -> None:
    commit = git(node, "rev-parse", "HEAD")
    sources = git(node, "rev-parse", "HEAD:our_raft")
    clean = Revision(
        commit=commit, subject="one", sources=sources, branch="main", clean=True, raftstorm=version("raftstorm")
    )
    assert of(node) == clean
    (node.parent / "notes.txt").write_text("beside it")
    assert of(node) == clean
    (node / "new.py").write_text("")
    assert of(node).clean is False


def test_unrelated_commits_keep_the_source_hash(node: Path) -> None:
    first = of(node)
    (node.parent / "notes.txt").write_text("beside it")
    git(node.parent, "add", ".")
    git(node.parent, "commit", "--message", "two")
    second = of(node)
    assert second.commit != first.commit
    assert version_of(second) == version_of(first)


def test_a_commit_without_a_branch(node: Path) -> None:
    git(node, "checkout", "--detach")
    assert (of(node).branch, of(node).clean) == (None, True)


def test_sources_outside_git(node: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    (node.parent / "installed").mkdir()
    for folder in (tmp_path_factory.mktemp("elsewhere"), node.parent / "installed"):
        assert of(folder) == Revision(raftstorm=version("raftstorm"))


def test_an_external_system_has_no_commit() -> None:
    assert what_is_tested(Experiment(system="etcd")) == Revision(system="etcd", raftstorm=version("raftstorm"))
