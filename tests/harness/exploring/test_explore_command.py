"""`raftstorm explore`, over real simulations."""

from __future__ import annotations

import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.batch.runner import Pool, interruptible
from raftstorm.harness.exploring.search_store import open_search
from raftstorm.harness.exploring.trial import Trial
from raftstorm.harness.run.checking.stored_run import stored_experiment
from raftstorm.results.store import RunFolder
from tests.command import command
from tests.harness.exploring.helpers import experiment, outcome
from tests.paths import ROOT

SMALL = ("--nodes", "3", "--time-limit", "3", "--nemesis", "none", "--jobs", "1", "--workload", "register")
LEARNED = ROOT / "tests" / "released" / "version_0_1_0" / "search-that-learned"
"""Written by version 0.1.0, which could vary runs."""

pytestmark = pytest.mark.usefixtures("in_a_folder_of_its_own")


def explore(*arguments: str) -> int:
    """Its exit code."""
    return command("explore", *arguments)


def told(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    said: dict[str, Any] = json.loads(capsys.readouterr().out.splitlines()[-1])
    return said


def test_a_bug_is_found_and_kept_as_a_run(capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        explore("--bug", "short-majority", "--seed", "1", "--runs", "40", "--jobs", "1", "--name", "s", "--json") == 1
    )
    said = told(capsys)
    assert said["verdict"] == "invalid"
    assert said["states"] > 0
    [finding] = said["findings"]
    folder = RunFolder(Path(finding["run"]))
    run = folder.run()
    assert run["command"] == finding["command"]
    assert run["simulation"]["digest"] == finding["digest"]
    assert stored_experiment(run).bug == "short-majority"
    verdict = folder.verdict()
    assert verdict is not None
    assert verdict["verdict"] == "invalid"
    assert folder.report_path.exists()


def test_nothing_found_and_going_on(capsys: pytest.CaptureFixture[str]) -> None:
    assert explore(*SMALL, "--runs", "2", "--seed", "5", "--name", "quiet") == 0
    assert "nothing was found" in capsys.readouterr().out
    assert explore("--resume", "results/explore/quiet", "--runs", "1", "--jobs", "1", "--json") == 0
    said = told(capsys)
    assert said["runs"] == 3
    assert said["verdict"] == "valid"


@pytest.mark.parametrize(("asked", "said"), [("--blind", False), ("--learn", True)])
def test_learning_and_not_learning_are_the_same(asked: str, said: bool, capsys: pytest.CaptureFixture[str]) -> None:
    assert explore(*SMALL, asked, "--runs", "2", "--seed", "5", "--name", "kept") == 0
    assert ("--learn has no effect" in capsys.readouterr().err) is said
    outcomes = open_search(Path("results/explore/kept")).outcomes()
    assert [(outcome.seed, outcome.fork) for outcome in outcomes] == [(5, ()), (6, ())]


def test_a_stored_search_that_learned_goes_on_with_its_next_seed(capsys: pytest.CaptureFixture[str]) -> None:
    """Of its twelve runs nine had seeds of their own, 1 to 9; the others were variations."""
    shutil.copytree(LEARNED, "learned")
    before = [*open_search(Path("learned")).outcomes()]
    assert explore("--resume", "learned", "--runs", "2", "--jobs", "1", "--json") in (0, 1)
    assert told(capsys)["runs"] == 14
    now = [*open_search(Path("learned")).outcomes()]
    assert now[:12] == before
    assert [(outcome.number, outcome.seed, outcome.fork) for outcome in now[12:]] == [(12, 10, ()), (13, 11, ())]


def test_processes_give_the_same_outcomes() -> None:
    trials = [Trial(experiment(seed=seed, nodes=3, time_limit=2, nemesis="none"), seed) for seed in (1, 2)]

    def outcomes(jobs: int) -> dict[int, str]:
        waiting = list(trials)
        with Pool(jobs) as pool:
            return {o.number: o.digest for _, o in pool.run(lambda: waiting.pop() if waiting else None)}

    assert outcomes(2) == outcomes(1)


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (("--bug", "no-such-bug"), "no-such-bug"),
        (("--runs", "0"), "--runs takes more than 0"),
        (("--resume", "nowhere"), "holds no search"),
        (("--resume", "nowhere", "--seed", "3"), "leave --seed out"),
        (("--resume", "nowhere", "--learn"), "leave --learn out"),
        (("--resume", "nowhere", "--blind"), "leave --blind out"),
        (("--nodes", "99"), "--nodes"),
        (("--workload", "registre"), "register"),
    ],
)
def test_what_cannot_be_searched(arguments: tuple[str, ...], sentence: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert explore(*arguments) == 3
    assert sentence in capsys.readouterr().err
    assert not Path("results").exists()


def test_a_search_that_was_cut_short_says_so(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupted(trial: Trial) -> Any:
        os.kill(os.getpid(), signal.SIGTERM)
        return outcome()

    monkeypatch.setattr("raftstorm.harness.cli.explore.Pool", lambda jobs: Pool(1, interrupted))
    assert command("explore", *SMALL, "--runs", "3", "--seed", "5", "--name", "cut", "--json") == 130
    out, err = capsys.readouterr()
    said = json.loads(out.splitlines()[-1])["interrupted"]
    assert (said["runs"], said["of_runs"], said["of_seconds"]) == (1, 3, None)
    assert "interrupted: 1 of 3 runs" in err


def test_the_first_interrupt_ends_in_order_and_the_second_at_once() -> None:
    said: list[str] = []

    def interrupted(trial: Trial) -> Any:
        os.kill(os.getpid(), signal.SIGINT)
        return outcome()

    with interruptible(said.append) as stopping, Pool(1, interrupted) as pool:
        first = pool.run(lambda: None if stopping() else Trial(experiment()))
        assert len(list(first)) == 1
        with pytest.raises(KeyboardInterrupt):
            list(pool.run(lambda: Trial(experiment())))
    assert len(said) == 1
