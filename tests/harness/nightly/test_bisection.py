"""Finding the commit that introduced a failure or broke the node's source."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftstorm.harness.nightly.bisection import narrow_range
from tests.harness.nightly.repository import LATEST, commit, create_repository, edit, git, run_nightly

pytestmark = pytest.mark.usefixtures("in_tmp_path")


def test_range_is_as_narrow_as_skipped_commits_allow() -> None:
    commits = [*"0123456"]
    for first_bad, testable in product(range(7), product((True, False), repeat=5)):
        verdicts = {
            name: int(name) >= first_bad for name, ok in zip(commits, (True, *testable, True), strict=True) if ok
        }
        good = max((int(name) for name, is_bad in verdicts.items() if not is_bad), default=0)
        bad = min(int(name) for name, is_bad in verdicts.items() if is_bad)
        for suspects in ("", *commits):  # a wrong suspect must not change the answer
            assert [*narrow_range(commits, verdicts.get, suspects)][-1] == (good, bad)


@pytest.mark.processes
def test_bug_in_one_of_eight_commits_is_found() -> None:
    good = create_repository(runs=2, nemesis="none", nodes=5)
    run_nightly(1, 0)
    commits = []
    for number in range(8):
        if number == 2:
            edit("raft/quorum.py", "in nodes for voter in voters) >", "in nodes for voter in voters) >=")
        if number < 7:  # the last commit does not touch the node
            Path("node/revision.py").write_text(f"REVISION = {number}\n")
        commits.append(commit(f"Change {number}"))
    [failure] = run_nightly(2, 1)["found"]
    assert (failure["word"], failure["bisection"]["bad"], failure["bisection"]["candidates"]) == ("NEW", commits[2], 1)
    summary = Path("notification").read_text()
    assert f"{good[:7]}..{commits[-1][:7]} (8 commits)" in summary
    assert f'first bad commit: {commits[2][:7]} "Change 2"' in summary
    assert f"after `git checkout {commits[-1][:12]}`: raftstorm replay " in summary
    assert (
        f"First bad commit {commits[2][:7]}, which changes"
        in (LATEST / failure["artifact"] / "report.html").read_text()
    )
    assert (git("rev-parse", "HEAD"), git("status", "--short", "node")) == (commits[-1], "")


@pytest.mark.processes
@pytest.mark.parametrize(
    ("cluster", "code"),
    [
        ("sim", "def ("),
        ("local", "import no_such_module"),
        pytest.param("sim", "import no_such_module", marks=pytest.mark.slow),
        pytest.param("local", "def (", marks=pytest.mark.slow),
    ],
)
def test_broken_source_is_a_red_result_with_all_outputs(cluster: str, code: str) -> None:
    create_repository(runs=1, nemesis="none", cluster=cluster)
    if cluster == "sim":
        run_nightly(1, 0)
    Path("node/raft/config.py").write_text(code)
    broken = commit("Break the node")
    [failure] = run_nightly(2, 1)["found"]
    assert failure["failure"]["kind"] == "broken-node-source"
    assert cluster != "sim" or failure["bisection"]["bad"] == broken
    assert len(ElementTree.parse(LATEST / "junit.xml").findall(".//*[@name!='runs']/failure")) == 1
    for output in (Path("notification"), LATEST / "summary.md", LATEST / "index.html"):
        assert "broken node source" in output.read_text()
