"""Successive nightly runs of a git repository whose "node" is a list of its bugs. Only the simulator is fake."""

from __future__ import annotations

import json
import re
from collections import Counter
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nightly import plan, session
from raftstorm.harness.nightly.config import Settings
from raftstorm.harness.nightly.journal_entries import build_failure_entry, error_entry
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import Shard, plan_runs
from raftstorm.harness.nightly.store import create_store, result_folders
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.outputs import write_outputs
from tests.harness.nightly.repository import LATEST, commit, git

SYNTAX_ERROR = None


class Project:
    """`bugs` maps the invariant that each bug violates to the seeds that show it, as (modulus, remainder)."""

    def __init__(self) -> None:
        self.commits = self.nights = 0
        self.probed = []
        self.summary = ""

    def commit(self, bugs) -> str:
        self.commits += 1
        Path("node/state.json").write_text(json.dumps([self.commits, bugs]))
        return commit(f"Change {self.commits}")

    def run(self, runs, *, simulated):
        for run in runs:
            number, bugs = json.loads(Path(run.experiment.node_source, "state.json").read_text())
            if run.experiment.node_source != "node":
                self.probed.append(number)
            if bugs is SYNTAX_ERROR:
                yield run, build_failure_entry(run, "invalid syntax")
                continue
            rules = [rule for rule, (modulus, remainder) in bugs.items() if run.seed % modulus == remainder]
            found = tuple(ObservedFailure(Failure("raft", "", "simulation", "safety", rule), rule) for rule in rules)
            outcome = Outcome.INVALID if found else Outcome.VALID
            yield run, msgspec.structs.replace(error_entry(run, ""), outcome=outcome, failures=found)

    def night(self, first_seed: int = 0, runs: int = 4, *, is_chosen: bool = False) -> list[str]:
        """Returns the status and frequency of each failure. Unless they are chosen, the seeds stand for random ones."""
        self.nights += 1
        root = LATEST.parent
        cell = Cell("own", Experiment(cluster="sim", node_source="node"), None, runs, first_seed)
        with create_store(root, "night.toml", "", self.nights, Shard()) as store:
            planned = plan_runs([cell], self.nights, Shard(), store.runs)
            planned = [replace(run, has_chosen_seed=is_chosen) for run in planned]
            session.run_session(store, planned, None, Settings(), None)
        self.summary = write_outputs(store.folder, result_folders(root, "night.toml"), [])
        self.result = json.loads((LATEST / "night.json").read_text())
        return [f"{each['word']} {each['seen']} of {each['of']}" for each in self.result["found"]] + [
            f"GONE{'?' * bool(each['more'])} {each['seen']} of {each['of']}" for each in self.result["missing"]
        ]


@pytest.fixture
def project(in_tmp_path, monkeypatch) -> Project:
    Path("node").mkdir()
    Path("night.toml").touch()
    git("init", "--quiet")
    project = Project()
    monkeypatch.setattr(session, "open_runners", lambda *_: nullcontext(project))
    project.commit({})
    assert project.night(first_seed=1000) == []
    return project


@pytest.mark.heavy
def test_failures_of_one_commit_are_bisected_once_and_merged(project: Project) -> None:
    bugs = {"logs-match": (2, 0), "same-state": (4, 1)}
    commits = [project.commit(bugs if number >= 2 else {}) for number in range(8)]
    assert project.night() == ["NEW 3 of 4"]
    [failure] = project.result["found"]
    assert (failure["failure"]["rule"], failure["bisection"]["bad"]) == ("logs-match", commits[2])
    assert [each["failure"]["rule"] for each in failure["evidence"]] == [*bugs]
    probed = [
        number for number, previous in zip(project.probed, [0, *project.probed], strict=False) if number != previous
    ]
    assert probed == [9, 1, 5, 3, 4, 9, 4, 3], "the second failure needs only the tip, the bad commit and its parent"
    assert f"replay after `git checkout {commits[-1][:12]}`: raftstorm run " in project.summary
    for name in ("summary.md", "junit.xml", "index.html"):
        assert f"git checkout {commits[-1][:12]}" in (LATEST / name).read_text()

    assert project.night() == ["KNOWN 3 of 4"]
    assert f"first bad commit: {commits[2][:7]}" in project.summary
    project.commit({})
    assert project.night() == ["GONE 3 of 4"]


@pytest.mark.heavy
def test_a_bisection_that_runs_out_of_time_continues_on_later_nights(project: Project, monkeypatch) -> None:
    """Time passes only while older commits are tested, and a night has enough for three of their runs."""

    def show_progress(*_, **__):
        began = len(project.probed)
        return nullcontext(BatchProgress(budget_s=3, now_s=lambda: len(project.probed) - began))

    monkeypatch.setattr(session, "show_progress", show_progress)
    commits = [project.commit({"logs-match": (1, 0)} if number >= 5 else {}) for number in range(8)]
    assert project.night() == ["NEW 3 of 3"], "the bisection comes before the fourth seed"
    assert re.search(rf"one of the 8 commits in \w+\.\.{commits[-1][:7]}.*; time ran out", project.summary)
    while "first bad commit" not in project.summary:
        assert project.nights < 9
        project.commit({"logs-match": (1, 0)})
        assert project.night() in (["KNOWN 3 of 3"], ["KNOWN 4 of 4"])
    assert f"first bad commit: {commits[5][:7]}" in project.summary
    assert max(Counter(project.probed).values()) == 4, "no run is repeated"


@pytest.mark.heavy
def test_a_range_with_a_broken_commit_says_why_it_remains(project: Project) -> None:
    broken = project.commit(SYNTAX_ERROR)
    project.commit({"logs-match": (1, 0)})
    assert project.night() == ["NEW 4 of 4"]
    assert "one of the 2 commits" in project.summary
    assert f"{broken[:7]} cannot be tested: invalid syntax" in project.summary


@pytest.mark.heavy
def test_a_changed_image_is_not_called_an_old_failure(project: Project, monkeypatch) -> None:
    """Every commit gets today's image, so the one that passed yesterday fails too."""
    identify, run = plan.identify_system, project.run
    monkeypatch.setattr(plan, "identify_system", lambda *a, **k: msgspec.structs.replace(identify(*a, **k), digest="2"))
    monkeypatch.setattr(
        project, "run", lambda runs, **k: run((each.variant("", node_source="node") for each in runs), **k)
    )
    project.commit({"logs-match": (1, 0)})
    assert project.night() == ["NEW 4 of 4"]
    assert "the image or version has changed too" in project.summary


def test_failures_of_different_commits_stay_separate(project: Project) -> None:
    first = project.commit({"logs-match": (2, 0)})
    second = project.commit({"logs-match": (2, 0), "same-state": (4, 1)})
    assert project.night() == ["NEW 2 of 4", "NEW 1 of 4"]
    assert [each["bisection"]["bad"] for each in project.result["found"]] == [first, second]


def test_a_fixed_syntax_error_is_gone_at_once(project: Project) -> None:
    project.commit(SYNTAX_ERROR)
    assert project.night(runs=1) == ["NEW 1 of 1"]
    project.commit({})
    assert project.night(runs=1) == ["GONE 1 of 1"]
    assert project.night(runs=1) == []


@pytest.mark.heavy
def test_a_rare_failure_is_replayed_until_it_is_fixed(project: Project) -> None:
    rare = {"logs-match": (2**31, 2)}
    project.commit(rare)
    assert project.night() == ["NEW 1 of 4"]
    assert project.night(first_seed=10) == ["KNOWN 1 of 5"]
    project.commit(rare)
    assert project.night(first_seed=10) == ["KNOWN 1 of 5"]
    project.commit({})
    assert project.night(first_seed=10) == ["GONE 1 of 8"], "the replays do not count as further failures"
    assert project.night(first_seed=10) == []
    assert project.result["runs"] == {"valid": 4}


def test_a_change_that_only_moves_a_failure_to_other_seeds_is_no_fix(project: Project) -> None:
    project.commit({"logs-match": (5, 0)})
    assert project.night() == ["NEW 1 of 4"]
    project.commit({"logs-match": (5, 4)})
    [row] = project.night()
    assert row.startswith("KNOWN")


@pytest.mark.heavy
@pytest.mark.parametrize(("bugs", "status"), [({"logs-match": (20, 7)}, "KNOWN"), ({}, "GONE")])
def test_a_seed_that_was_chosen_for_failing_does_not_give_the_rate(project: Project, bugs, status) -> None:
    project.commit({"logs-match": (20, 0)})
    project.night(runs=1, is_chosen=True)
    project.commit(bugs)
    assert [row.split()[0] for row in project.night(runs=1, is_chosen=True)] == [status]


@pytest.mark.heavy
def test_a_failure_that_comes_back_starts_again(project: Project) -> None:
    project.commit({"logs-match": (2, 0)})
    assert project.night() == ["NEW 2 of 4"]
    project.commit({})
    assert project.night() == ["GONE 2 of 4"]
    again = project.commit({"logs-match": (1, 0)})
    assert project.night(first_seed=20) == ["BACK 4 of 4"]
    assert project.night(first_seed=20) == ["KNOWN 4 of 4"]
    [failure] = project.result["found"]
    assert (failure["since"]["commit"], failure["bisection"]["bad"]) == (again, again)
    project.commit({})
    assert project.night() == ["GONE 4 of 4"]
