"""Merging shards, and the parts of the CI recipes that test_five_nights.py does not run."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from raftstorm.results.nightly.reader import read_result
from tests.command import command
from tests.harness.nightly.repository import LATEST
from tests.harness.nightly.workflow import RECIPES, install_tools

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]

CELL = """
[[cell]]
name = "{}"
cluster = "sim"
runs = 1
seed = 1
time-limit = 2
rate = 40
workload = "register"
nemesis = "none"
"""


def test_shards_merge_into_one_result(capsys: pytest.CaptureFixture[str]) -> None:
    Path("night.toml").write_text(CELL.format("good") + CELL.format("bad") + 'bug = "short-majority"\n')
    assert command("nightly", "night.toml", "--merge", ".") == 3
    assert command("nightly", "night.toml", "--shard", "1/2", "--seed", "7") == 0
    assert command("nightly", "night.toml", "--merge", "results") == 2
    assert "Not fully checked: shard 2/2 is missing." in capsys.readouterr().out

    assert command("nightly", "night.toml", "--shard", "2/2", "--seed", "7") == 1
    assert "warning" not in capsys.readouterr().err
    summary = (LATEST / "night.json").resolve().rename("summary")  # as if the shard had been killed
    assert command("nightly", "night.toml", "--merge", "results", "--results", "killed") == 1
    assert "shard 2/2 is missing" in capsys.readouterr().out
    summary.rename(LATEST / "night.json")
    assert command("nightly", "night.toml", "--merge", "results") == 1
    summary = capsys.readouterr().out
    # A cell with a seed of its own measures its failure's rate with further runs.
    assert summary.startswith("1 unexpected failure. 5 runs: 1 valid, 4 invalid.\nFOUND "), (
        "neither a shard nor the first attempt is an earlier night"
    )
    assert {run.cell for run in read_result(LATEST).runs} == {"good", "bad"}
    for shard in LATEST.parent.glob("*of2"):
        shutil.rmtree(shard)
    assert command(*summary.rpartition(": raftstorm ")[2].split()) == 1


def test_a_shard_without_a_seed_gets_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    command("nightly", "missing.toml", "--shard", "1/2")
    assert "warning: without a common --seed" in capsys.readouterr().err


def test_the_gitlab_recipe_keeps_one_issue_per_failure(tmp_path: Path) -> None:
    [script] = yaml.safe_load((RECIPES / "gitlab-ci.yml").read_text())["nightly"]["after_script"]
    environment = install_tools(tmp_path) | {"GITLAB_TOKEN": "token", "CI_JOB_URL": "the job"}

    def night(state: str, text: str):
        shutil.rmtree(LATEST, ignore_errors=True)
        (LATEST / "issues" / state).mkdir(parents=True)
        (LATEST / "issues" / state / "raftstorm-1.md").write_text(f"# `stale` $(read) [raftstorm-1]\n\n{text}\n")
        subprocess.run(["sh", "-e", "-c", script], env=environment, check=True)
        [issue] = json.loads(Path("issues.json").read_text())
        assert issue["title"] == "`stale` $(read) [raftstorm-1]"
        return issue["open"], [line for line in issue["body"].splitlines() if line.isupper()]

    assert night("open", "NEW") == (True, ["NEW"])
    assert night("open", "KNOWN") == (True, ["NEW", "KNOWN"])
    assert night("untested", "UNTESTED") == (True, ["NEW", "KNOWN", "UNTESTED"])
    assert night("gone", "GONE") == (False, ["NEW", "KNOWN", "UNTESTED", "GONE"])
    assert night("open", "BACK") == (True, ["NEW", "KNOWN", "UNTESTED", "GONE", "BACK"])


@pytest.mark.skipif(shutil.which("actionlint") is None, reason="actionlint is not installed; conda-forge has it")
def test_the_github_recipe_passes_actionlint() -> None:
    subprocess.run(["actionlint", RECIPES / "github-actions.yml"], check=True)
