"""`raftstorm bugs hunt` with fake runs, one simulated bug, and a fake Docker backend."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.executors import InlineExecutor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.simulation_task import SimulationTask
from raftstorm.harness.cli.hunt import _run_on_docker
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.search.bug_detection_benchmark import BugResult, Hunt, HuntSettings, HuntStore, result_json
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.search.helpers import experiment, outcome

HUNTING = HuntSettings(options={"nodes": 5}, first_seed=1, version="0")
NEVER = 1 << 30
FOUND_AT = {"easy": 1, "hard": 7, "too-hard": NEVER, None: NEVER}
"""The seed at which each is found."""


pytestmark = pytest.mark.usefixtures("in_tmp_path")


class Clock:
    """Each run takes ten seconds."""

    def __init__(self) -> None:
        self.s = 0.0
        self.tried: list[tuple[str | None, int]] = []

    def __call__(self, task: SimulationTask) -> FinishedRun:
        self.s += 10
        bug, seed = task.experiment.bug, task.experiment.seed or 0
        self.tried.append((bug, seed))
        return outcome(seed, found=seed >= FOUND_AT[bug], number=task.number)


def run_hunt(
    clock: Clock, *, seconds_per_bug: float = 100, stops: Callable[[], bool] = lambda: False, runs: int | None = None
) -> dict[str | None, BugResult]:
    record = HuntStore(Path("hunt.jsonl"), HUNTING)
    hunt = Hunt(experiment(), record, seconds_per_bug, runs)
    progress = BatchProgress(now_s=lambda: clock.s, interrupted=stops)
    return {row.bug: row for row in hunt.run(list(FOUND_AT), Pool(InlineExecutor(), clock), progress)}


def test_results_per_bug() -> None:
    rows = run_hunt(Clock())
    assert list(rows) == ["easy", "hard", "too-hard", None]
    assert {bug: (row.runs, row.wall_s, row.found is not None) for bug, row in rows.items()} == {
        "easy": (1, 10, True),
        "hard": (7, 70, True),
        "too-hard": (10, 100, False),
        None: (10, 100, False),
    }
    assert rows["hard"].virtual_s == 140
    easy = result_json(rows["easy"], "raftstorm run")
    assert (easy["found"], easy["checkers"], easy["seed"]) == (True, ["simulation"], 1)
    assert result_json(rows[None], None)["found"] is False


def test_run_limit() -> None:
    assert {bug: row.runs for bug, row in run_hunt(Clock(), runs=3).items()} == {
        "easy": 1,
        "hard": 3,
        "too-hard": 3,
        None: 3,
    }


def test_interrupted_hunt_resumes() -> None:
    """A resumed hunt repeats no run, counts earlier time, and prints the same table."""
    first, second = Clock(), Clock()
    assert set(run_hunt(first, stops=lambda: len(first.tried) >= 4)) == {"easy"}
    rows = run_hunt(second)
    tried = first.tried + second.tried
    assert len(tried) == len(set(tried)) == 28
    assert {bug: (row.runs, row.wall_s) for bug, row in rows.items()} == {
        "easy": (1, 10),
        "hard": (7, 70),
        "too-hard": (10, 100),
        None: (10, 100),
    }
    third = Clock()
    assert run_hunt(third).keys() == rows.keys()
    assert not third.tried


def test_incomplete_entry_is_repeated() -> None:
    run_hunt(Clock(), runs=2)
    path = Path("hunt.jsonl")
    path.write_bytes(path.read_bytes()[:-10])
    again = Clock()
    run_hunt(again, runs=2)
    assert again.tried == [(None, 2)]


def test_journal_with_other_settings_is_refused() -> None:
    run_hunt(Clock(), runs=1)
    with pytest.raises(BadInput, match="other settings"):
        HuntStore(Path("hunt.jsonl"), msgspec.structs.replace(HUNTING, first_seed=2))


def hunt_command(*arguments: str) -> int:
    return command("bugs", "hunt", *arguments)


@pytest.mark.heavy
def test_simulated_bug_and_control(capsys: pytest.CaptureFixture[str]) -> None:
    arguments = (
        "short-majority",
        "--jobs",
        "1",
        "--runs-per-bug",
        "2",
        "--time-limit",
        "8",
        "--seed",
        "3",
        "--workload",
        "register",
    )
    code = hunt_command(*arguments, "--json")
    output = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert [row["bug"] for row in output["bugs"]] == ["short-majority", None]
    assert code == (0 if output["bugs"][0]["found"] else 2)
    assert not output["bugs"][1]["found"]
    assert Path("results/hunts/sim.jsonl").exists()
    assert hunt_command(*arguments) == code
    assert "(no bug)" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("short-majoritty",), "short-majority"),
        (("--bug", "short-majority"), "raftstorm bugs hunt short-majority"),
        (("--minutes-per-bug", "0"), "--minutes-per-bug must be greater than 0"),
    ],
)
def test_invalid_options(arguments: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert hunt_command(*arguments) == 3
    assert message in capsys.readouterr().err


def verdict(found: bool) -> dict[str, Any]:
    anomalies = [{"checker": "register: linearizable", "kind": "stale-read", "text": text} for text in ("one", "two")]
    return {
        "verdict": "invalid" if found else "valid",
        "checkers": [],
        "anomalies": anomalies if found else [],
        "faults": [{"kind": "kill", "effective": 2, "asked": 3}],
    }


class FakeRuns:
    """Replaces real runs. Every bug is found with seed 2."""

    def __init__(self, interrupted_at: int = NEVER) -> None:
        self.made: list[tuple[str | None, int | None, str]] = []
        self._interrupted_at = interrupted_at

    def __call__(self, plan: Plan, folder: RunFolder, display: object, keep_data: bool) -> RunRecord:
        assert folder.path.is_dir()
        experiment = plan.experiment
        self.made.append((experiment.bug, experiment.seed, experiment.cluster))
        if len(self.made) >= self._interrupted_at:
            signal.raise_signal(signal.SIGINT)
        return RunRecord(verdict(experiment.bug is not None and experiment.seed == 2))


def test_docker_runs_are_sequential(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    runs = FakeRuns()
    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", runs)
    assert hunt_command("forget-vote", "--cluster", "docker", "--runs-per-bug", "3", "--json") == 0
    output = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert runs.made == [("forget-vote", 1, "docker"), ("forget-vote", 2, "docker")] + [
        (None, seed, "docker") for seed in (1, 2, 3)
    ]
    found = output["bugs"][0]
    assert (found["runs"], found["seed"], found["checkers"]) == (2, 2, ["register: linearizable"])
    assert found["anomalies"] == [
        {
            "checker": "register: linearizable",
            "kind": "stale-read",
            "text": "one",
            "group": 1,
            "id": "register:stale-read",
        }
    ]
    assert found["command"].endswith("--seed 2 --bug forget-vote")
    assert Path("results/hunts/docker.jsonl").exists()


def test_interrupted_docker_run_ends_the_hunt(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    runs = FakeRuns(interrupted_at=1)
    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", runs)
    assert hunt_command("forget-vote", "--cluster", "docker") == 2
    assert len(runs.made) == 1
    assert "interrupted: " in capsys.readouterr().err


@pytest.mark.heavy
def test_simulator_only_bugs_are_skipped_on_docker(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    runs = FakeRuns()
    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", runs)
    hunt_command("--cluster", "docker", "--runs-per-bug", "1")
    made = {bug for bug, _, _ in runs.made}
    assert {"forget-vote", None} <= made
    assert "cut-at-every-append" not in made


def test_outcome_of_a_docker_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", FakeRuns())
    made = _run_on_docker(("usual",), SimulationTask(build_experiment({"seed": 5, "bug": "forget-vote"}), 4))
    assert (made.number, made.seed, made.verdict, made.unexpected) == (4, 5, Verdict.VALID, ())
    assert made.faults == {"kill": 2}
