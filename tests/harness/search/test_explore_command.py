"""`raftstorm explore`, over real simulations."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
from itertools import repeat, takewhile
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.batch.executors import InlineExecutor, local_executor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.simulation_task import SimulationTask, simulation_pool
from raftstorm.harness.checking.stored_run import stored_experiment
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.search.search_limits import SearchLimits, read_limits, saving_limits
from raftstorm.harness.search.search_store import open_search
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.search.helpers import experiment, outcome
from tests.released.archives import RELEASED

SMALL = ("--nodes", "3", "--time-limit", "3", "--nemesis", "none", "--jobs", "1", "--workload", "register")
LEARNED = RELEASED / "version_0_1_0" / "search-that-learned"
"""A search stored by the first release, which could fork earlier runs."""

pytestmark = pytest.mark.usefixtures("in_tmp_path")


def explore(*arguments: str) -> int:
    return command("explore", *arguments)


def read_json(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    output: dict[str, Any] = json.loads(capsys.readouterr().out.splitlines()[-1])
    return output


def test_failure_is_stored_as_a_run(capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        explore("--bug", "short-majority", "--seed", "1", "--runs", "40", "--jobs", "1", "--name", "s", "--json") == 1
    )
    output = read_json(capsys)
    assert output["verdict"] == "invalid"
    assert output["states"] > 0
    [finding] = output["findings"]
    folder = RunFolder(Path(finding["run"]))
    run = folder.run()
    assert run["command"] == finding["command"]
    assert run["simulation"]["digest"] == finding["digest"]
    assert stored_experiment(decode_run(run)).bug == "short-majority"
    verdict = folder.verdict()
    assert verdict is not None
    assert verdict["verdict"] == "invalid"
    assert folder.report_path.exists()


@pytest.mark.heavy
def test_printed_shrink_command_works(capsys: pytest.CaptureFixture[str]) -> None:
    options = ("--nodes", "3", "--nemesis", "kill", "--nemesis-interval", "1", "--workload", "register", "--jobs", "1")
    assert command("explore", "--bug", "forget-vote", *options, "--time-limit", "4", "--seed", "1", "--runs", "5") == 1
    printed = capsys.readouterr().out.splitlines()[-2].removeprefix("shrink: raftstorm ")
    assert command(*shlex.split(printed), "--jobs", "1") == 0


@pytest.mark.heavy
def test_clean_search_can_be_resumed(capsys: pytest.CaptureFixture[str]) -> None:
    assert explore(*SMALL, "--runs", "2", "--seed", "5", "--name", "quiet") == 0
    assert "VALID: no failures in 2 conclusive runs" in capsys.readouterr().out
    assert explore("--resume", "results/explore/quiet", "--runs", "1", "--jobs", "1", "--json") == 0
    output = read_json(capsys)
    assert output["runs"] == 3
    assert output["verdict"] == "valid"


@pytest.mark.heavy
def test_a_resumed_search_has_what_is_left_of_its_runs(capsys: pytest.CaptureFixture[str]) -> None:
    explore(*SMALL, "--runs", "3", "--seed", "5", "--name", "killed")
    journal = Path("results/explore/killed/trials.jsonl")
    journal.write_text(journal.read_text().splitlines(keepends=True)[0])
    for _ in range(2):  # the second time, nothing is left
        assert explore("--resume", "results/explore/killed", "--jobs", "1") == 0
        assert len(journal.read_text().splitlines()) == 3
    assert capsys.readouterr().out.splitlines()[-1].endswith("--resume results/explore/killed --minutes 10")


def test_what_is_left_of_the_minutes_outlasts_a_kill(tmp_path: Path) -> None:
    progress = BatchProgress(now_s=lambda: 0.0)
    with saving_limits(tmp_path, SearchLimits(total_runs=7, seconds_left=60), progress):
        progress.now_s = lambda: 45.0
        progress.refresh()
        left = read_limits(tmp_path)
        progress.now_s = lambda: 61.0
    assert (left.budget_s, left.runs_left(5)) == (15, 2)
    assert read_limits(tmp_path).budget_s == 0


@pytest.mark.heavy
def test_a_search_uses_consecutive_seeds() -> None:
    assert explore(*SMALL, "--runs", "2", "--seed", "5", "--name", "kept") == 0
    outcomes = open_search(Path("results/explore/kept")).journal.read()
    assert [(outcome.seed, outcome.fork) for outcome in outcomes] == [(5, ()), (6, ())]


@pytest.mark.heavy
def test_search_with_forks_resumes_with_the_next_seed(capsys: pytest.CaptureFixture[str]) -> None:
    """The stored search has seeds 1 to 9, and three forks."""
    shutil.copytree(LEARNED, "learned")
    before = [*open_search(Path("learned")).journal.read()]
    assert explore("--resume", "learned", "--runs", "2", "--jobs", "1", "--json") in (0, 1)
    assert read_json(capsys)["runs"] == 14
    now = [*open_search(Path("learned")).journal.read()]
    assert now[:12] == before
    assert [(outcome.number, outcome.seed, outcome.fork) for outcome in now[12:]] == [(12, 10, ()), (13, 11, ())]


@pytest.mark.processes
def test_worker_processes_give_the_same_outcomes() -> None:
    tasks = [SimulationTask(experiment(seed=seed, nodes=3, time_limit=2, nemesis="none"), seed) for seed in (1, 2)]

    def outcomes(jobs: int) -> dict[int, str]:
        with local_executor(jobs) as executor:
            return {task.number: result.digest for task, result in simulation_pool(executor).run(tasks)}

    assert outcomes(2) == outcomes(1)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--bug", "no-such-bug"), "no-such-bug"),
        (("--runs", "0"), "--runs must be greater than 0"),
        (("--resume", "nowhere"), "not a search directory"),
        (("--resume", "nowhere", "--seed", "3"), "--seed cannot be combined"),
        (("--nodes", "99"), "--nodes"),
        (("--workload", "registre"), "register"),
    ],
)
def test_invalid_options(arguments: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert explore(*arguments) == 3
    assert message in capsys.readouterr().err
    assert not Path("results").exists()


def test_interrupted_search_reports_its_progress(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupted(task: SimulationTask) -> Any:
        os.kill(os.getpid(), signal.SIGTERM)
        return outcome()

    monkeypatch.setattr("raftstorm.harness.batch.simulation_task.run_simulation", interrupted)
    assert command("explore", *SMALL, "--runs", "3", "--seed", "5", "--name", "cut", "--json") == 130
    out, err = capsys.readouterr()
    output = json.loads(out.splitlines()[-1])["interrupted"]
    assert (output["runs"], output["of_runs"], output["of_seconds"]) == (1, 3, None)
    assert "interrupted: 1 of 3 runs" in err


def test_first_interrupt_is_graceful_and_second_aborts() -> None:
    output: list[str] = []

    def interrupted(task: SimulationTask) -> Any:
        os.kill(os.getpid(), signal.SIGINT)
        return outcome()

    with interruptible(output.append) as stopping:
        runner = Pool(InlineExecutor(), interrupted)
        first = runner.run(takewhile(lambda _: not stopping(), repeat(SimulationTask(experiment()))))
        assert len(list(first)) == 1
        with pytest.raises(KeyboardInterrupt):
            list(runner.run([SimulationTask(experiment())]))
    assert len(output) == 1
