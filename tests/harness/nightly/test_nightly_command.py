"""Small nightly runs, end to end."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import chdir
from pathlib import Path

import pytest

from raftstorm.harness.nightly import runners
from raftstorm.harness.nightly.cell_run import execute_real_run
from raftstorm.harness.nightly.journal_entries import TaskResult
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.run.progress import Display
from raftstorm.results.analysis.rates import ENOUGH_FAILURES
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, run_id
from raftstorm.results.nightly.reader import ENTRY_LINES, read_entries
from tests.command import command
from tests.main_phase import extend_main_phase
from tests.sampling import sizes

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]

SIMULATED = """
[[cell]]
name = "{name}"
cluster = "sim"
runs = {runs}
time-limit = 3
rate = 40
workload = "register"
nemesis = "none"
"""
REAL = """
[[cell]]
name = "real"
cluster = "local"
nodes = 3
runs = 1
time-limit = 3
rate = 60
workload = "register"
nemesis = "none"
"""
CANARY = """
[canary]
bug = "short-majority"
time-limit = 5
rate = 60
"""


def nightly(text: str, *options: str) -> int:
    Path("night.toml").write_text(text, "utf-8")
    return command("nightly", "night.toml", *options)


def journal() -> list[CellRun]:
    (path,) = Path("results/nights").glob("2*/journal.jsonl")
    return read_entries(path, ENTRY_LINES)


def execute_extended(run: PlannedRun, display: Display) -> TaskResult:
    extend_main_phase()  # in the worker process
    return execute_real_run(run, display)


@pytest.mark.smoke
def test_simulated_and_real_cells(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runners, "execute_real_run", execute_extended)
    assert nightly(SIMULATED.format(name="quick", runs=2) + REAL + CANARY, "--json") == 0
    response = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert response["verdict"] == "valid"
    entries = journal()
    outcomes = Counter((entry.cell, entry.backend, entry.outcome) for entry in entries if not entry.canary)
    assert outcomes == {("quick", "sim", Outcome.VALID): 2, ("real", "local", Outcome.VALID): 1}
    assert any(entry.canary and entry.outcome is Outcome.INVALID for entry in entries)
    # The canary may fail before any operation completes, and a real run has no figures if the machine was starved.
    measured = [entry for entry in entries if not entry.canary and (entry.backend == "sim" or entry.figures)]
    assert all(entry.figures["throughput"] > 0 for entry in measured)
    assert all(entry.tested.raftstorm and entry.ended for entry in entries)
    assert not [
        path for path in Path(response["night"], "runs").glob("*") if path.is_dir()
    ]  # valid runs are not stored
    assert command("nightly", "night.toml", "--resume") == 0
    assert journal() == entries


def test_the_rate_of_a_chosen_seed_is_measured_with_other_seeds() -> None:
    bad = SIMULATED.format(name="bad", runs=1) + 'bug = "forget-vote"\nseed = 1\n'
    assert nightly(bad) == 1
    failing_seeds = {entry.seed for entry in journal() if entry.outcome is Outcome.INVALID}
    assert 1 in failing_seeds
    assert len(failing_seeds) > ENOUGH_FAILURES


def test_failure_is_stored_once_and_replays_from_the_artifact(capsys: pytest.CaptureFixture[str]) -> None:
    bad = SIMULATED.format(name="bad", runs=4).replace('"none"', '"kill"\nnemesis-interval = 1')
    assert nightly(bad + 'bug = "forget-vote"\nseed = 1\n') == 1
    summary = capsys.readouterr().out
    failed = [entry for entry in journal() if entry.outcome is Outcome.INVALID]
    (kept,) = [entry.run for entry in failed if entry.run]
    (nightly_folder,) = Path("results/nights").glob("2*")
    assert json.loads((nightly_folder / kept / "verdict.json").read_bytes())["verdict"] == "invalid"
    assert {seen.failure.rule for entry in failed for seen in entry.failures} == {"votes-are-kept"}
    replay = summary.splitlines()[-1]
    assert re.match(
        r"  replay \([01] faults?, \d+ operations?, 3 nodes, [\d.]+ s\): raftstorm replay results/nights/\S+/failures/",
        replay,
    )
    shutil.copytree(nightly_folder / "failures", "download" / nightly_folder / "failures")  # what the CI recipes upload
    shutil.rmtree(nightly_folder)
    with chdir("download"):
        assert command(*shlex.split(replay.partition(": raftstorm ")[2]), "--json") == 1
    assert json.loads(capsys.readouterr().out.splitlines()[-1])["cause"]["rule"] == "votes-are-kept"
    assert command(*failed[-1].command.split()[1:], "--json") == 1
    again = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert again["anomalies"][0]["text"] == failed[-1].failures[0].text


KILLED_AFTER_TWO_RUNS = """
import os
from raftstorm.harness.cli import main
from raftstorm.harness.batch.journal import Journal
def append(journal, entry, append=Journal.append):
    append(journal, entry)
    if len([*journal.read()]) == 2:
        os.kill(os.getpid(), 9)
Journal.append = append
main()
"""
"""A signal from the test could arrive after the night has ended."""


@sizes("runs", 4, slow=8)
def test_resume_after_kill_executes_every_run_once(runs: int) -> None:
    Path("night.toml").write_text(SIMULATED.format(name="quick", runs=runs), "utf-8")
    assert subprocess.run([sys.executable, "-c", KILLED_AFTER_TWO_RUNS, "nightly", "night.toml"]).returncode == -9
    before = journal()
    assert command("nightly", "night.toml", "--resume") == 0
    entries = journal()
    assert entries[: len(before)] == before
    assert sorted(map(run_id, entries)) == [("quick", number) for number in range(runs)]


def test_missed_canary_is_inconclusive(capsys: pytest.CaptureFixture[str]) -> None:
    canary = '[canary]\nbug = "forget-vote"\nruns = 1\ntime-limit = 1\nnemesis = "none"\nworkload = "register"\n'
    canary += "final-restart = false\n"  # a restart would expose the bug
    assert nightly(SIMULATED.format(name="quick", runs=1) + canary) == 2
    assert "Not fully checked: the canary was not found." in capsys.readouterr().out
