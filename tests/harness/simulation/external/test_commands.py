"""`--node-command` in each command, with an adapter written in Python."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.harness.simulation.external import conformance
from tests.command import command
from tests.harness.time_travel.simulator_driver import player

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]
SMALL = ("--seed", "1", "--nodes", "3", "--time-limit", "3", "--rate", "40")


def adapter(mode: str = "correct") -> str:
    return shlex.join([sys.executable, str(Path(__file__).with_name("python_adapter.py")), mode])


def run(mode: str, *options: str) -> int:
    return command("run", "--node-command", adapter(mode), "--name", "r", "--nemesis", "none", *SMALL, *options)


def stored(file: str) -> Any:
    return json.loads(Path("results/runs/r", file).read_text())


@pytest.mark.parametrize(("mode", "group"), [("correct", "checked"), ("minimal", "not_applicable")])
def test_report_lists_checked_and_inapplicable_invariants(mode: str, group: str) -> None:
    assert run(mode) == 0
    invariants = stored("run.json")["simulation"]["invariants"]
    assert sorted([*invariants["checked"], *invariants["not_applicable"]]) == sorted(INVARIANTS)
    assert "reads-are-confirmed" in invariants[group]
    assert "conventions" in invariants["not_applicable"]["commits-follow-the-match"]
    report = Path("results/runs/r/report.html").read_text()
    for text in ("Invariants of python &lt;core&gt;", f"{len(invariants['checked'])} checked", "AppendEntries"):
        assert text in report


@pytest.mark.parametrize(
    ("bug", "rule", "text"),
    [
        ("panic", "nodes-keep-running", "panicked at log.rs:7: index out of range"),
        ("ack-before-sync", "entries-are-durable-first", "before its disk has it"),
        ("apply-twice", "commits-in-order", "applies entry 1 after entry 1"),
    ],
)
def test_bug_is_explained_and_replayed(bug: str, rule: str, text: str) -> None:
    assert run(bug) == 1
    cause = stored("verdict.json")["cause"]
    assert cause["rule"] == rule
    assert text in cause["text"]
    assert command("replay", "results/runs/r", "--node-command", adapter(bug)) == 1


@pytest.mark.parametrize(
    ("mode", "options", "message"),
    [
        ("malformed", (), "unknown field `comitted`"),
        ("minimal", ("--nemesis", "membership"), "does not declare the features"),
        ("correct", ("--cluster", "local"), "only works in the simulator"),
        ("correct", ("--bug", "forget-vote"), "cannot be combined"),
        ("correct", ("--read-mode", "lease"), "cannot be combined"),
    ],
)
def test_errors_are_not_findings(
    mode: str, options: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(mode, *options) == 3
    assert message in capsys.readouterr().err


def test_another_users_command_is_not_executed(capsys: pytest.CaptureFixture[str], monkeypatch) -> None:
    assert run("ack-before-sync") == 1
    monkeypatch.setenv("XDG_STATE_HOME", "another-user")
    for subcommand in ("replay", "shrink", "pinpoint", "live"):
        capsys.readouterr()
        assert command(subcommand, "r") == 3
        assert f"--node-command {shlex.quote(adapter('ack-before-sync'))}" in capsys.readouterr().err
    assert command("shrink", "r", "--node-command", adapter()) == 3
    assert "does not fail" in capsys.readouterr().err


def test_another_users_search_needs_its_command_again(capsys: pytest.CaptureFixture[str], monkeypatch) -> None:
    options = ("--runs", "1", "--jobs", "1")
    search = ("--node-command", adapter("ack-before-sync"), "--keep-going", "--name", "s")
    assert command("explore", *search, *SMALL, *options) == 1
    printed = capsys.readouterr().out.splitlines()[-1].removeprefix("resume: raftstorm ")
    assert printed.startswith("explore --resume results/explore/s --keep-going --node-command ")
    monkeypatch.setenv("XDG_STATE_HOME", "another-user")
    assert command("explore", "--resume", "results/explore/s", *options) == 3
    assert "only be used if you name" in capsys.readouterr().err
    assert command(*shlex.split(printed), *options) == 1


@pytest.mark.parametrize(("mode", "code"), [("panic", 1), ("malformed", 3)])
def test_explore(mode: str, code: int) -> None:
    assert command("explore", "--node-command", adapter(mode), *SMALL, "--runs", "2", "--jobs", "2") == code


def test_nightly_resolves_the_command_against_its_file() -> None:
    Path("ci").mkdir()
    Path("ci/adapter.sh").write_text(f"exec {adapter('panic')}")
    Path("ci/night.toml").write_text(
        '[[cell]]\nname = "lib"\nnode-command = "sh ./adapter.sh"\nruns = 1\ntime-limit = 2\n'
    )
    assert command("nightly", "ci/night.toml") == 1
    assert any("nodes-keep-running" in path.read_text() for path in Path().rglob("night.json"))


def test_time_travel_replays_requests_into_a_new_process(tmp_path: Path) -> None:
    with player(tmp_path, node_command=adapter(), nodes=3, rate=100) as session:
        session.execute("run 4s")
        before = session.digest()
        session.execute("run 1s")
        after = session.digest()
        session.execute("back")
        assert session.digest() == before != after
        session.execute("run 1s")
        assert session.digest() == after


@pytest.mark.parametrize(("mode", "text"), [("minimal", "agree in all"), ("unseeded", "differ at step")])
def test_doctor_checks_determinism(mode: str, text: str, capsys: pytest.CaptureFixture[str], monkeypatch) -> None:
    if mode == "unseeded":  # the cases would repeat until each feature has been exercised by chance
        monkeypatch.setattr(conformance, "_CASES", ())
    assert (command("doctor", "--node-command", adapter(mode)) == 0) == (mode == "minimal")
    assert text in capsys.readouterr().out
