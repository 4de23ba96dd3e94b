"""Runs are simulated and checked in memory, deterministically."""

from __future__ import annotations

import pickle
import shlex
import signal

import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.simulation_task import SimulationTask, run_simulation
from raftstorm.harness.cli.run import run
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.execute import store_simulation
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.results.storage.store import create
from tests.harness.search.helpers import BUGGY, experiment, first_finding


def test_failure_is_deterministic() -> None:
    tried, outcome = first_finding(**BUGGY)
    assert outcome.verdict is Verdict.INVALID
    assert any(found.failure.checker == "simulation" and found.failure.kind == "safety" for found in outcome.unexpected)
    again = run_simulation(SimulationTask(tried, coverage=True))
    assert (again.digest, again.unexpected) == (outcome.digest, outcome.unexpected)
    assert again.states
    assert not outcome.states
    assert pickle.loads(pickle.dumps(again)) == again


@pytest.mark.heavy
def test_unknown_verdict_has_no_findings() -> None:
    outcome = run_simulation(SimulationTask(experiment(rate=1, time_limit=2, nemesis="none")))
    assert outcome.verdict is Verdict.UNKNOWN
    assert outcome.reasons
    assert not outcome.unexpected
    assert outcome.error is None


def test_harness_error_is_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: object, **options: object) -> None:
        raise ZeroDivisionError("by us")

    monkeypatch.setattr("raftstorm.harness.simulation.simulate.simulate", fail)
    outcome = run_simulation(SimulationTask(experiment()))
    assert outcome.verdict is Verdict.UNKNOWN
    assert "by us" in (outcome.error or "")


@pytest.mark.heavy
def test_fork_keeps_the_earlier_history() -> None:
    plain, forked = (simulate(create_plan(experiment(time_limit=3, fork=fork))) for fork in ((), ("1.5:1",)))
    common = sum(1 for one, other in zip(plain.history, forked.history, strict=False) if one == other)
    before = [line for line in plain.history if int(line.split(b'"time":')[1].split(b",")[0]) < 1_500_000_000]
    assert len(before) > 20
    assert forked.history[: len(before)] == before
    assert common < len(plain.history)
    assert forked.digest != plain.digest


def test_run_command_recreates_the_experiment() -> None:
    tried = experiment(fork=("1.5:2", "3:1:network+machine"), nodes=3, **BUGGY)
    words = shlex.split(run_command(tried))
    assert words[:2] == ["raftstorm", "run"]
    parsed = run.make_context("run", words[2:]).params
    given = {
        name.replace("_", "-"): value
        for name, value in parsed.items()
        if value is not None and name not in ("as_json", "debug", "experiment", "verbose")
    }
    assert build_experiment(given) == tried


def test_a_batch_that_is_stopping_still_stores_the_whole_of_a_task(tmp_path) -> None:
    tried, folder = experiment(time_limit=1, rate=10), create(tmp_path, "it")
    with interruptible(bool):
        signal.raise_signal(signal.SIGINT)
        store_simulation(create_plan(tried), folder)
    stored = folder.run()
    assert (stored["simulation"]["digest"], stored["command"]) == (
        run_simulation(SimulationTask(tried)).digest,
        run_command(tried),
    )
