"""Whole nights, as small as they can be."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import pytest

from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, decode_entries, run_id
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_a_folder_of_its_own")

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


def begin(text: str, *options: str) -> int:
    Path("night.toml").write_text(text, "utf-8")
    return command("nightly", "night.toml", *options)


def journal() -> list[JournalEntry]:
    (path,) = Path("results/nights").glob("2*/journal.jsonl")
    return decode_entries(path.read_bytes())


def test_a_night_of_both_kinds(capsys: pytest.CaptureFixture[str]) -> None:
    assert begin(SIMULATED.format(name="quick", runs=2) + REAL + CANARY, "--json") == 0
    told = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert told["verdict"] == "valid"
    ended = journal()
    came = Counter((one.cell, one.place, one.came) for one in ended if not one.canary)
    assert came == {("quick", "sim", Outcome.VALID): 2, ("real", "local", Outcome.VALID): 1}
    assert any(one.canary and one.came is Outcome.INVALID for one in ended)
    assert all(
        one.canary or one.figures["throughput"] > 0 for one in ended
    )  # it may be found before anything is served
    assert all(one.tested.raftstorm and one.ended for one in ended)
    assert not [path for path in Path(told["night"], "runs").glob("*") if path.is_dir()]  # figures are enough
    assert command("nightly", "night.toml", "--resume") == 0
    assert journal() == ended


def test_a_failure_is_kept_once_and_can_be_made_again(capsys: pytest.CaptureFixture[str]) -> None:
    bad = SIMULATED.format(name="bad", runs=4).replace('"none"', '"kill"\nnemesis-interval = 1')
    assert begin(bad + 'bug = "forget-vote"\nseed = 1\n') == 1
    summary = capsys.readouterr().out
    failed = [one for one in journal() if one.came is Outcome.INVALID]
    (kept,) = [one.run for one in failed if one.run]
    (night,) = Path("results/nights").glob("2*")
    assert json.loads((night / kept / "verdict.json").read_bytes())["verdict"] == "invalid"
    assert {seen.failure.rule for one in failed for seen in one.failures} == {"votes-are-kept"}
    replay = summary.splitlines()[-1]
    assert re.match(r"replay \(1 fault, \d+ operations?, 3 nodes, [\d.]+ s\): raftstorm run ", replay)
    assert command(*replay.split(" raftstorm ")[1].split()) == 1
    capsys.readouterr()
    assert command(*failed[-1].command.split()[1:], "--json") == 1
    again = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert again["anomalies"][0]["text"] == failed[-1].failures[0].text


def test_a_night_that_is_killed_goes_on_and_makes_every_run_once() -> None:
    Path("night.toml").write_text(SIMULATED.format(name="quick", runs=8), "utf-8")
    night = subprocess.Popen([sys.executable, "-m", "raftstorm", "nightly", "night.toml"], stderr=subprocess.DEVNULL)
    while night.poll() is None and not (_lines() >= 2):
        time.sleep(0.02)
    night.kill()
    assert night.wait() == -9
    before = journal()
    assert command("nightly", "night.toml", "--resume") == 0
    ended = journal()
    assert ended[: len(before)] == before
    assert sorted(map(run_id, ended)) == [("quick", number) for number in range(8)]


def _lines() -> int:
    return sum(path.read_bytes().count(b"\n") for path in Path("results/nights").glob("2*/journal.jsonl"))


def test_a_canary_that_is_not_found_is_not_green(capsys: pytest.CaptureFixture[str]) -> None:
    canary = '[canary]\nbug = "forget-vote"\nruns = 1\ntime-limit = 1\nnemesis = "none"\nworkload = "register"\n'
    assert begin(SIMULATED.format(name="quick", runs=1) + canary) == 2
    assert "The canary was not found in 1 run: this night could not have found much." in capsys.readouterr().out
