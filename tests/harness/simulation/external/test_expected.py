"""Searching past known bugs of a library with `--expected`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftstorm.harness.shrink.replay.comparison import compare_replays
from raftstorm.harness.time_travel.reopen_at_anomaly import reopen_request
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.simulation.external.test_commands import SMALL, adapter

pytestmark = pytest.mark.usefixtures("in_tmp_path")
CRASH = "nodes-keep-running"
ONE_RUN = ("--runs", "1", "--jobs", "1", "--json")


def explore(capsys, *options):
    capsys.readouterr()
    code = command("explore", *options, *ONE_RUN)
    return code, json.loads(capsys.readouterr().out)


@pytest.mark.processes
def test_a_known_panic_ends_the_run_but_not_the_search(capsys):
    library = ("--node-command", adapter("panic"))
    patterns = ("--expected", "Crash freedom containing log.rs:7: index", "--expected", "logs-match")
    assert explore(capsys, *library, *SMALL, *patterns, "--name", "s")[0] == 2
    code, result = explore(capsys, *library, "--resume", "results/explore/s")
    assert (code, result["findings"]) == (2, [])
    assert "an expected failure ended the run" in result["reason"]
    assert [each["seeds"] for each in result["expected"]] == [[1, 2], []]


@pytest.mark.processes
def test_another_panic_is_a_failure(capsys):
    options = ("--node-command", adapter("panic"), *SMALL, "--expected", "Crash freedom containing log.rs:8")
    assert explore(capsys, *options)[0] == 1


def test_a_run_continues_past_a_hazard_and_its_replay_does_too(capsys):
    options = ("--bug", "ack-before-sync", *SMALL, "--expected", "votes-are-durable-first")
    code, result = explore(capsys, *options)
    (finding,) = result["findings"]
    assert (code, [each["rule"] for each in finding["anomalies"]]) == (1, ["entries-are-durable-first"])
    assert result["expected"][0]["runs"] == 1
    assert command("replay", finding["run"], "--name", "again") == 1
    assert json.loads(Path("results/runs/again/run.json").read_text())["simulation"]["digest"] == finding["digest"]
    output = " ".join(capsys.readouterr().out.split())
    assert 'Anomaly "Entries synced before acknowledgement" violated: at' in output
    assert 'Reproduced: "Vote synced before response" violated (expected)' in output
    stored = RunFolder(Path(finding["run"]))
    assert "acknowledges entry" in reopen_request(stored, stored, "", {}).opening.response["text"]


def test_a_known_crash_does_not_pass_for_the_one_that_was_fixed():
    def crash(place, **expected):
        text = f"at 1.000 s: n1 panicked at {place}"
        return {"checker": "simulation", "kind": "crash", "text": text, "details": {"rule": CRASH}, **expected}

    known = crash("log.rs:7", expected="Crash freedom containing log.rs:7")
    recorded, fixed = ({"verdict": "invalid", "anomalies": each} for each in ([known, crash("raft.rs:9")], [known]))
    comparison = compare_replays("it", RunInfo(), recorded, [fixed])
    assert not comparison.reproduced
    assert list(comparison.lines())[:2] == [
        'Did not recur: "Crash freedom" violated',
        'Reproduced: "Crash freedom" violated (expected)',
    ]


def test_a_misspelled_name_is_refused_before_the_search_is_created(capsys):
    assert command("explore", "--expected", "logs-mach") == 3
    assert "did you mean 'logs-match'?" in capsys.readouterr().err
    assert not Path("results").exists()


@pytest.mark.processes
def test_nightly_passes_its_patterns_to_the_runs():
    cell = f'[[cell]]\nname = "lib"\nnode-command = "{adapter("panic")}"\nruns = 1\ntime-limit = 2\n'
    Path("night.toml").write_text(f'expected = ["Crash fredom containing log.rs:7"]\n{cell}')
    assert command("nightly", "night.toml") == 3
    Path("night.toml").write_text(f'expected = ["Crash freedom containing log.rs:7"]\n{cell}')
    assert command("nightly", "night.toml") == 0
