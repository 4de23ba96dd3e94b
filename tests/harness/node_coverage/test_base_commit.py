"""The commit with which a node is compared."""

from pathlib import Path

import pytest

from raftstorm.harness.node_coverage.base_commit import TARGET_VARIABLES, MissingBase, find_base
from raftstorm.results.analysis.change_coverage import Base
from tests.harness.nightly.repository import git

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]

NODE = Path("node")


def commit(text):
    (NODE / "raft.py").write_text(text)
    git("add", ".")
    git("commit", "-m", text)
    return git("rev-parse", "HEAD")


@pytest.fixture(autouse=True)
def repository(in_tmp_path, monkeypatch):
    for name in TARGET_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    NODE.mkdir()
    git("init", "--initial-branch", "main")


def test_on_the_main_branch_it_is_the_previous_night_or_the_last_change():
    assert find_base(NODE) is None
    first = commit("1")
    assert find_base(NODE) is None
    second, third = commit("2"), commit("3")
    assert find_base(NODE).commit == second
    (NODE / "new.py").touch()
    assert find_base(NODE).commit == third
    assert find_base(NODE, [Base(first, "the previous night")]) == Base(first, "the previous night")


def test_a_branch_is_compared_with_its_start_whatever_has_tested_it():
    start = commit("1")
    git("switch", "--create", "feature")
    assert find_base(NODE) == Base(start, "the branch left main")
    tested = commit("2")
    git("switch", "main")
    commit("3")
    assert find_base(NODE, [Base(tested, "a night of the branch"), Base(start, "an earlier night")]).commit == start
    git("switch", "feature")
    assert find_base(NODE, [Base(tested, "the previous night")]).commit == start


def test_ci_names_the_target_of_a_pull_request(monkeypatch):
    commit("1")
    git("switch", "--create", "release")
    start = commit("2")
    git("switch", "--detach")
    commit("3")
    monkeypatch.setenv("GITHUB_BASE_REF", "release")
    assert find_base(NODE) == Base(start, "the branch left release")
    monkeypatch.setenv("GITHUB_BASE_REF", "not-fetched")
    with pytest.raises(MissingBase, match="lacks the history of the branch not-fetched"):
        find_base(NODE)
