"""Takes the replay command that a failure printed, and runs it in a directory that holds only the artifacts."""

from __future__ import annotations

import html
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.processes

OPTIONS = "--cluster sim --nodes 3 --seed 1 --bug forget-vote --workload register --rate 40"
TEST_MODULE = """
import pytest

@pytest.mark.raftstorm(cluster="sim", nodes=3, seed=1, bug="forget-vote", workload="register")
def test_restart(raftstorm_cluster):
    raftstorm_cluster.sleep(2)
    raftstorm_cluster.kill("all", seconds=0.5)
    raftstorm_cluster.sleep(3)
"""
MATRIX = """
[[cell]]
name = "durability"
cluster = "sim"
bug = "forget-vote"
workload = "register"
nemesis = "kill"
nemesis-interval = 1
nodes = 3
rate = 20
time-limit = 8
runs = 2
"""


def output_of_failure(command: str, cwd: Path, stdin: str = "") -> str:
    words = [sys.executable, "-m", *shlex.split(command)]
    process = subprocess.run(words, cwd=cwd, input=stdin, capture_output=True, text=True, check=False, timeout=180)
    assert process.returncode == 1, process.stdout + process.stderr
    return process.stdout


def printed_command(text: str) -> str:
    match = re.search(r"raftstorm replay [^\n`<]+", text)
    assert match, text
    return html.unescape(match[0]).strip()


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


def assert_reproduces(command: str, project: Path, uploaded: str, archive_format: str | None = None) -> None:
    downloads = project.with_name("downloads")
    if archive_format is None:
        shutil.copytree(project / uploaded, downloads, symlinks=True)
    else:
        shutil.make_archive(str(downloads / "artifact"), archive_format, project / uploaded)
    shutil.rmtree(project)
    output = output_of_failure(command, downloads)
    assert "\nReproduced: " in output
    assert "Did not recur" not in output
    assert "New failure" not in output
    assert "The simulation is identical to the recording." in output


def test_simulated_run(project: Path) -> None:
    command = printed_command(output_of_failure(f"raftstorm run {OPTIONS} --nemesis kill --time-limit 12", project))
    assert printed_command((project / "results/runs/latest/report.html").read_text()) == command
    assert_reproduces(command, project, "results", "gztar")


def test_live_run(project: Path) -> None:
    output = output_of_failure(f"raftstorm live {OPTIONS}", project, "run 2s\nkill all --for 1s\nrun 3s\n")
    assert printed_command((project / "results/runs/latest/report.html").read_text()) == printed_command(output)
    assert_reproduces(printed_command(output), project, "results/runs/latest")


@pytest.mark.slow
def test_live_run_on_real_nodes(project: Path) -> None:
    (project / "test_restart.py").write_text(
        TEST_MODULE.replace('"sim"', '"local", rate=60').replace("forget-vote", "never-sync")
    )
    command = printed_command(output_of_failure("pytest", project))
    downloads = (project / "results").rename(project.with_name("downloads"))
    assert "\nReproduced: " in output_of_failure(command, downloads)


def test_pytest_failure(project: Path) -> None:
    (project / "test_restart.py").write_text(TEST_MODULE)
    assert_reproduces(printed_command(output_of_failure("pytest", project)), project, "results")


def test_nightly_run(project: Path) -> None:
    (project / "night.toml").write_text(MATRIX)
    command = printed_command(output_of_failure("raftstorm nightly night.toml --seed 1", project))
    nightly_folder = project / "results/nights/latest"
    assert printed_command((nightly_folder / "summary.md").read_text()) == command
    assert_reproduces(command, project, "results/nights/latest/failures", "zip")
