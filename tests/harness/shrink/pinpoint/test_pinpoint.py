"""`raftstorm pinpoint`: runs whose decisive moment is known, and runs that have none."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.shrink.pinpoint.forked_replay import ForkableSimulation
from raftstorm.harness.shrink.pinpoint.measurement import response_directory
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.harness.world.random_streams import Fork
from raftstorm.results.storage.failure_curve import Curve, read_curve
from tests.command import command
from tests.harness.search.helpers import experiment
from tests.sampling import slow_after

SMALL = ("--cluster", "sim", "--no-swarm", "--nodes", "3", "--workload", "register", "--time-limit", "8")
CALM = (*SMALL, "--rate", "10", "--concurrency", "1n")
RESTARTED = (*CALM, "--bug", "forget-vote", "--nemesis", "restart", "--nemesis-interval", "8", "--seed", "34")
"""An early restart of all nodes exposes the lost votes at once, which keeps the search short."""


def failing_run(runs: Path, *options: str) -> Path:
    assert command("run", *options, "--results", str(runs), "--name", "it") == 1
    return runs / "it"


def pinpointed(capsys: pytest.CaptureFixture[str], run: Path, *options: str) -> Curve:
    capsys.readouterr()
    assert command("pinpoint", str(run), "--json", *options) == 0
    curve = read_curve(run)
    assert curve is not None
    assert json.loads(capsys.readouterr().out) == {"run": str(run), **json.loads(msgspec.json.encode(curve))}
    return curve


@pytest.mark.heavy
@pytest.mark.parametrize("at_s", slow_after(1, [1.5, 0.2, 3.3]))
def test_forking_mid_run_equals_the_fork_option(at_s: float) -> None:
    """This covers active faults, future faults, and faults that end simultaneously."""
    options = {"time_limit": 4.0, "nemesis": "kill,partition,clock,packets,restart", "nemesis_interval": 1.0}
    requested = experiment(seed=1, workload="register", swarm=False, nodes=3, rate=20.0, **options)
    known = simulate(create_plan(msgspec.structs.replace(requested, fork=(f"{at_s}:7",))))
    turned: list[int] = []

    def before(due_ns: int) -> None:
        if not turned and due_ns >= round(at_s * 1e9):
            turned.append(due_ns)
            again.apply_fork(Fork(at_s, 7))

    again = ForkableSimulation(create_plan(requested), before)
    assert again.run().digest == known.digest != simulate(create_plan(requested)).digest


@pytest.fixture(scope="module")
def restarted(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return failing_run(tmp_path_factory.mktemp("restarted"), *RESTARTED)


@pytest.mark.processes
def test_decisive_fault_is_found(restarted: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (restart_s,) = (
        event["time"] / 1e9
        for event in map(json.loads, (restarted / "history.jsonl").read_text().splitlines())
        if event["f"] == "restart" and event["type"] == "ok" and event["value"]["action"] == "begin"
    )
    curve = pinpointed(capsys, restarted, "--tries", "10")
    assert curve.step is not None
    assert curve.step.before.at_s <= restart_s <= curve.step.after.at_s <= curve.step.before.at_s + 0.01
    assert curve.answer.startswith("The failure became inevitable between ")
    assert curve.step.events == (f"restart storm-all on n1, n2, n3 began ({restart_s:.3f} s)",)


@pytest.mark.processes
def test_inevitable_failure_has_no_step(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Scheduled faults occur in every fork."""
    schedule = tmp_path / "story.toml"
    schedule.write_text('[[fault]]\nat = 0.1\nuntil = 0.2\nkind = "kill"\nvariant = "all"\n')
    run = failing_run(tmp_path, *CALM, "--bug", "forget-vote", "--seed", "1", "--schedule", str(schedule))
    curve = pinpointed(capsys, run, "--tries", "10", "--jobs", "1")
    assert curve.step is None
    assert curve.answer.startswith("No decisive moment: the failure was inevitable from the start")


@pytest.mark.slow
@pytest.mark.processes
def test_random_failure_has_no_step(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Two clients get the same log index if their requests overlap, which depends on a millisecond of latency."""
    run = failing_run(tmp_path, *CALM, "--rate", "4", "--bug", "cas-at-proposal", "--nemesis", "none", "--seed", "1")
    curve = pinpointed(capsys, run, "--tries", "10", "--jobs", "1")
    assert curve.step is None
    assert curve.answer.startswith("No decisive moment: ")
    assert "chance" in curve.answer
    assert all(0.2 < point.share < 1 for point in curve.points)


TALKATIVE = """
from raftstorm.harness.run import progress
from raftstorm.harness.cli import main
progress.LINE_EVERY_S = 0.2
main()
"""
"""Runs the command without the delay before progress is shown."""


@pytest.mark.processes
def test_interrupt_keeps_partial_results(restarted: Path, tmp_path: Path) -> None:
    run = tmp_path / "it"
    shutil.copytree(restarted, run, ignore=shutil.ignore_patterns("pinpoint.json"))
    arguments = [sys.executable, "-c", TALKATIVE, "pinpoint", str(run), "--tries", "1000", "--jobs", "1"]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        for line in process.stderr:
            if "forks" in line and "| 0 of" not in line:
                break
        process.send_signal(signal.SIGINT)
        content, _ = process.communicate(timeout=60)
    assert process.returncode == 130
    curve = read_curve(run)
    assert curve is not None
    assert not curve.complete
    assert 0 < sum(point.tries for point in curve.points) < 1000
    assert "The search was interrupted before it had a result." in " ".join(content.split())


def test_a_response_during_the_cleanup_does_not_keep_the_replays_going(monkeypatch: pytest.MonkeyPatch) -> None:
    remove_directory = os.rmdir

    def respond_first(*arguments: Any, **options: Any) -> None:
        with suppress(FileNotFoundError):
            (directory / "0.jsonl").touch()
        remove_directory(*arguments, **options)

    with response_directory() as directory:
        (directory / "0.jsonl").touch()
        monkeypatch.setattr(os, "rmdir", respond_first)
    assert not directory.parent.exists()


def refused(capsys: pytest.CaptureFixture[str], run: Path) -> str:
    capsys.readouterr()
    assert command("pinpoint", str(run), "--tries", "10", "--jobs", "1") == 3
    assert not (run / "pinpoint.json").exists()
    return capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize(
    ("file", "change", "message"),
    [
        ("run.json", {"simulation": None}, "ran on real nodes: only simulated runs"),
        ("run.json", {"simulation": {"by_hand": [{}]}}, "was an interactive run"),
        ("run.json", {"simulation": {}}, "does not contain the options"),
        ("verdict.json", None, "has no verdict: run `raftstorm check {run}` first"),
        ("verdict.json", {"verdict": "valid"}, "is valid, so there is no failure to analyse"),
        ("verdict.json", {"verdict": "unknown"}, "is unknown, so there is no failure to analyse"),
    ],
)
def test_unsuitable_runs_are_refused(
    file: str,
    change: dict[str, Any] | None,
    message: str,
    restarted: Path,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    run = tmp_path / "it"
    shutil.copytree(restarted, run, ignore=shutil.ignore_patterns("pinpoint.json"))
    if change is None:
        (run / file).unlink()
    else:
        (run / file).write_text(json.dumps(json.loads((run / file).read_text()) | change))
    assert message.format(run=run) in refused(capsys, run)


@pytest.mark.processes
@pytest.mark.parametrize(
    ("version", "message"),
    [("0.0.9", "raftstorm 0.0.9 recorded it"), (None, "raftstorm or one of its dependencies")],
)
def test_diverging_replay_is_refused(
    version: str | None, message: str, restarted: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = tmp_path / "it"
    shutil.copytree(restarted, run, ignore=shutil.ignore_patterns("pinpoint.json"))
    content = json.loads((run / "run.json").read_text())
    content["version"] = version or content["version"]
    (run / "run.json").write_text(json.dumps(content))
    history = (run / "history.jsonl").read_text()
    first, rest = history.split('"time":', 1)
    (run / "history.jsonl").write_text(f'{first}"time":1{rest[rest.index(",") :]}')
    assert message in refused(capsys, run)
