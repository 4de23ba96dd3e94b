"""Bisection of generated and awkward repositories. A stand-in for the cluster reads each checkout's files."""

from __future__ import annotations

import json
import os
from contextlib import chdir, nullcontext
from pathlib import Path
from random import Random

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly import search_record, session
from raftstorm.harness.nightly.config import Settings, read_config
from raftstorm.harness.nightly.git_checkout import CHECKOUTS, export_commit
from raftstorm.harness.nightly.journal_entries import build_failure_entry, error_entry
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import Shard, plan_runs
from raftstorm.harness.nightly.store import create_store, result_folders
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.versions import commit_link
from tests.harness.nightly.repository import LATEST, git

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures("in_tmp_path")]


class Team:
    """The server is deploy/server. It fails at `rate` if src/bug exists, and does not start with src/broken."""

    def __init__(self, monkeypatch, rng=None, rate=1.0):
        self.rng, self.rate, self.nights = rng or Random(0), rate, 0
        monkeypatch.setattr(session, "open_runners", lambda *_: nullcontext(self))
        git("init", "--quiet", "--initial-branch", "main")
        self.commit({".gitignore": "results\ncerts\n", "deploy/server": ""})
        Path("certs").mkdir()
        Path("certs/key").touch()
        self.night()

    def commit(self, files):
        for name, text in files.items():
            Path(name).parent.mkdir(exist_ok=True)
            if text is None:
                Path(name).unlink(missing_ok=True)
            else:
                Path(name).write_text(text)
        git("add", "--all")
        git("commit", "--allow-empty", "--message", f"Change {self.rng.random()}")
        return git("rev-parse", "HEAD")

    def run(self, runs, *, simulated):
        for run in runs:
            root = Path(run.experiment.server).parent.parent
            entry = msgspec.structs.replace(error_entry(run, ""), outcome=Outcome.VALID)
            if not (root / "certs/key").exists():
                entry = build_failure_entry(run, "cannot open the key file")
            elif (root / "src/broken").exists():
                entry = build_failure_entry(run, "invalid syntax")
            elif run.experiment.time_limit == 1:
                entry = msgspec.structs.replace(entry, outcome=Outcome.UNKNOWN, reason="too few operations")
            elif (root / "src/bug").exists() and self.rng.random() < self.rate:
                found = ObservedFailure(Failure("etcd", "register", "linearizable", "stale-read"), "stale")
                entry = msgspec.structs.replace(entry, outcome=Outcome.INVALID, failures=(found,))
            yield run, entry

    def night(self):
        self.nights += 1
        cell = Cell("kv", Experiment(cluster="local", system="etcd", server="deploy/server"), None, 8)
        with create_store(LATEST.parent, "night.toml", "", self.nights, Shard()) as store:
            session.run_session(store, plan_runs([cell], self.nights, Shard(), store.runs), None, Settings(), None)
        self.summary = write_outputs(store.folder, result_folders(LATEST.parent, "night.toml"), [])
        return [each["bisection"] for each in json.loads((LATEST / "night.json").read_text())["found"]]


def generate_history(team, rng):
    """Returns the guilty commit, among changes to several directories, merged branches and broken builds."""
    guilty_step = rng.randrange(4)
    for step in range(4):
        is_branch = rng.random() < 0.5
        if is_branch:
            git("checkout", "--quiet", "-b", f"topic{step}")
        is_broken = rng.random() < 0.3
        team.commit({f"{rng.choice(['deploy', 'docs', 'src'])}/{step}": "", "src/broken": "" if is_broken else None})
        if step == guilty_step:
            guilty = team.commit({"src/bug": ""})
        team.commit({"src/broken": None})
        if is_branch:
            git("checkout", "--quiet", "main")
            team.commit({f"docs/main{step}": ""})
            git("merge", "--no-ff", "--no-edit", f"topic{step}")
    return guilty


# Only many repositories can tell a rate of 95% from a lower one, so the short run has no flaky failures.
@pytest.mark.parametrize(("count", "rates"), [(3, [1.0]), pytest.param(60, [1.0, 0.8, 0.5], marks=pytest.mark.slow)])
def test_the_answer_contains_the_guilty_commit_as_often_as_stated(count, rates, monkeypatch):
    correct = []
    for seed in range(count):
        rng = Random(seed)
        Path(str(seed)).mkdir()
        with chdir(str(seed)):
            team = Team(monkeypatch, rng, rate=rng.choice(rates))
            guilty = generate_history(team, rng)
            for answer in team.night():
                named = git("rev-list", f"{answer['good']}..{answer['bad']}").split()
                assert answer["confirmed"] or not answer["reproduced"]
                correct.append(named == [guilty] if answer["candidates"] == 1 else guilty in named)
    assert len(correct) >= 0.9 * count
    assert sum(correct) >= 0.95 * len(correct)


def test_a_commit_outside_the_servers_directory_is_named_and_its_fix_is_gone(monkeypatch):
    team = Team(monkeypatch)
    git("remote", "add", "origin", "https://me:token@forge.example/team/kv.git")
    team.commit({"deploy/comment": ""})
    guilty = team.commit({"src/bug": ""})
    abandoned = LATEST.parent / CHECKOUTS / "killed"
    abandoned.mkdir(parents=True)
    [answer] = team.night()
    assert (answer["bad"], answer["candidates"], answer["files"]) == (guilty, 1, ["src/bug"])
    assert not [*abandoned.parent.iterdir()]
    for name in ("index.html", "summary.md", "junit.xml"):
        assert f"https://forge.example/team/kv/commit/{guilty}" in (LATEST / name).read_text()
    assert "token" not in (LATEST / "journal.jsonl").read_text()
    team.commit({"src/bug": None})
    assert team.night() == []
    assert "GONE " in team.summary


def test_a_commit_that_only_has_to_start_needs_no_verdict(monkeypatch):
    team = Team(monkeypatch)
    commits = [team.commit(files) for files in ({"src/a": ""}, {"src/broken": ""}, {"src/b": ""})]
    [answer] = team.night()
    assert (answer["bad"], answer["candidates"]) == (commits[1], 1)


def test_a_checkout_that_fails_in_another_way_concludes_nothing(monkeypatch):
    team = Team(monkeypatch)
    Path("certs/CACHEDIR.TAG").touch()
    team.commit({"src/broken": ""})
    team.night()
    assert "cannot be bisected" in team.summary
    assert "cannot open the key file" in team.summary


def test_a_shallow_clone_says_why_it_cannot_be_bisected(monkeypatch):
    team = Team(monkeypatch)
    Path(".git/shallow").write_text(team.commit({"src/bug": ""}) + "\n")
    team.night()
    assert "cannot be bisected: the clone is shallow" in team.summary


def test_a_checkout_of_a_blobless_clone_has_its_files_submodules_and_mode(tmp_path):
    for name in ("lib", "up"):
        git("init", "--quiet", name)
        Path(name, "file").write_text("old")
        if name == "up":
            git("-C", name, "-c", "protocol.file.allow=always", "submodule", "add", str(tmp_path / "lib"))
        git("-C", name, "add", "--all")
        git("-C", name, "commit", "--message", "Old")
    old = git("-C", "up", "rev-parse", "HEAD")
    Path("up/file").write_text("new")
    git("-C", "up", "commit", "--all", "--message", "New")
    git("-C", "up", "config", "uploadpack.allowFilter", "true")
    git(
        "-c", "protocol.file.allow=always", "clone", "--recursive", "--filter=blob:none", f"file://{tmp_path}/up", "job"
    )
    Path("checkout").mkdir(0o700)
    checkout = export_commit(Path("job"), old, tmp_path / "checkout")
    assert [(checkout / name).read_text() for name in ("file", "lib/file")] == ["old", "old"]
    assert os.stat(checkout).st_mode == os.stat("job").st_mode


def test_links_to_forges():
    commit = "abcdef1"
    assert commit_link("git@gitlab.example:a/b.git", commit) == "https://gitlab.example/a/b/-/commit/abcdef1"
    assert commit_link("javascript:alert(1)", commit) is commit_link("/srv/kv", commit) is None


def test_a_cell_keeps_its_name_when_its_list_shrinks():
    Path("night.toml").write_text('[[cell]]\nname = "f"\ncluster = "sim"\nnemesis = ["kill"]\n')
    for earlier, name in ((["f/pause", "f/kill"], "f/kill"), (["f", "f/kill"], "f"), (["f/pause"], "f")):
        assert [cell.name for cell in read_config("night.toml", earlier=earlier).cells] == [name]


def test_a_search_record_continues_without_failures_and_stays_bounded(monkeypatch):
    monkeypatch.setattr(search_record, "MAX_OUTCOMES", 3)
    for night in range(1, 4):
        [run] = plan_runs([Cell("s", Experiment(), None, 1)], 1, Shard(), Path(f"nights/{night}/runs"))
        run.result_folder.mkdir(parents=True)
        verdicts = (Verdict.VALID, Verdict.INVALID, Verdict.UNKNOWN)
        search_record.save_record(
            run, [FinishedRun(seed=10 * night + n, outcome=Outcome(v)) for n, v in enumerate(verdicts)]
        )
        search_record.remove_older_records(run.result_folder)
    assert [(each.number, each.seed) for each in search_record.load_record(run)] == [(0, 22), (1, 30), (2, 32)]
    assert len([*Path("nights").glob("*/*.jsonl")]) == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a repository away")
def test_another_users_repository_is_explained(monkeypatch):
    team = Team(monkeypatch)
    os.chown(".", 54321, 54321)
    team.night()
    assert "neither recorded nor bisected: the repository belongs to another user" in team.summary
