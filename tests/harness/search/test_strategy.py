"""How a search sizes and focuses its runs and judges their coverage, mostly with fake runs."""

from __future__ import annotations

import json
import shlex
import shutil
from collections import Counter
from pathlib import Path

import msgspec
import pytest

from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.batch.simulation_task import SimulationTask, run_simulation
from raftstorm.harness.plugins.node.trigger_steps import FOCUSES
from raftstorm.harness.run.finished_run import shortfalls
from raftstorm.harness.search.search_store import open_search
from raftstorm.harness.search.strategy import Strategy, varied_options
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.totals import SearchTotals
from tests.command import command
from tests.harness.search.helpers import experiment, outcome
from tests.released.archives import RELEASED

RARE, IMPOSSIBLE, *COMMON = FOCUSES
pytestmark = pytest.mark.usefixtures("in_tmp_path")


class FakeRunner:
    """Every run reaches the common windows, and the rare one if it focuses on it.

    With `in_reverse`, it starts all runs before it finishes any, like a very large pool of workers."""

    def __init__(self, *, in_reverse: bool = False) -> None:
        self.in_reverse = in_reverse

    def run(self, tasks, tick):
        for task in reversed([*tasks]) if self.in_reverse else tasks:
            windows = dict.fromkeys([*COMMON, *({RARE} & set(task.experiment.focus))], 1)
            yield task, outcome(task.experiment.seed, number=task.number, windows=windows)


def search(numbers: range, finished=(), runner=None, **given) -> list[tuple[SimulationTask, FinishedRun]]:
    base = experiment(**given)
    strategy = Strategy(base, varied_options(base, [name.replace("_", "-") for name in given]), finished)
    pairs = strategy.run(runner or FakeRunner(), ((each, 100 + each) for each in numbers), lambda: False, lambda: None)
    return sorted(pairs, key=lambda pair: pair[0].number)


def test_runs_start_small_and_grow_to_the_full_size() -> None:
    runs = [task.experiment for task, _ in search(range(200))]
    loads = [each.nodes * each.rate * each.time_limit for each in runs]
    assert max(loads[:2]) < max(loads[:16]) < max(loads) == 5 * 60 * 20
    assert runs[0].final_restart is None
    assert Counter(each.final_restart for each in runs) == {None: 50, False: 150}


def test_given_options_are_kept() -> None:
    runs = [task.experiment for task, _ in search(range(40), nodes=7, time_limit=5, nemesis="kill")]
    assert {(each.nodes, each.time_limit, each.focus) for each in runs} == {(7, 5, ())}
    assert len({each.rate for each in runs}) > 1


def test_focus_moves_to_rare_windows_and_away_from_impossible_ones() -> None:
    chosen = Counter(name for task, _ in search(range(256)) for name in task.experiment.focus)
    assert chosen[RARE] > 3 * max(chosen[name] for name in COMMON)
    assert chosen[IMPOSSIBLE] < 2 * chosen[RARE]


def test_a_search_does_not_depend_on_workers_or_interruptions() -> None:
    whole = search(range(80))
    assert search(range(80), runner=FakeRunner(in_reverse=True)) == whole
    journal = [msgspec.json.decode(msgspec.json.encode(each), type=FinishedRun) for _, each in whole[:41]]
    assert search(range(41, 80), journal) == whole[41:]


@pytest.mark.heavy
def test_small_runs_are_conclusive_together() -> None:
    small = [
        run_simulation(
            SimulationTask(
                experiment(
                    seed=seed, rate=8, time_limit=2, nodes=3, workload="register", nemesis="none", final_restart=False
                )
            )
        )
        for seed in range(8)
    ]
    assert {each.verdict for each in small} == {Verdict.UNKNOWN}
    totals = SearchTotals()
    totals.add(small[0])
    assert (totals.verdict, totals.unknown) == (Verdict.UNKNOWN, 1)
    for each in small[1:]:
        totals.add(each)
    assert (totals.verdict, totals.unknown) == (Verdict.VALID, 0)


def test_an_operation_that_never_succeeds_keeps_the_search_inconclusive() -> None:
    totals = SearchTotals()
    for seed in range(50):
        counts = {"register read": 100, "register cas": 0}
        totals.add(FinishedRun(seed=seed, outcome=Outcome.UNKNOWN, counts=counts, shortfalls={"register cas": 1}))
    assert (totals.verdict, totals.unknown) == (Verdict.UNKNOWN, 50)


def test_other_runs_do_not_make_up_for_a_checker_timeout() -> None:
    details = {"by_f": {}, "minimum": {"cas": 3}}
    few = Result(checker="register: statistics", verdict=Verdict.UNKNOWN, details=details)
    assert shortfalls([few]) == {"register cas": 3}
    assert not shortfalls([few, Result(checker="register: linearizable", verdict=Verdict.UNKNOWN)])


@pytest.mark.heavy
def test_the_command_of_a_hunt_repeats_its_run(capsys: pytest.CaptureFixture[str]) -> None:
    command("bugs", "hunt", "never-sync", "--runs-per-bug", "1", "--jobs", "1", "--json", "--store", "hunt.jsonl")
    printed = json.loads(capsys.readouterr().out.splitlines()[-1])["bugs"][0]["command"]
    assert command(*shlex.split(printed)[1:], "--name", "again") == 1
    digest = json.loads(Path("results/runs/again/run.json").read_text())["simulation"]["digest"]
    assert digest in Path("hunt.jsonl").read_text()


@pytest.mark.heavy
def test_a_search_of_an_earlier_release_keeps_its_options() -> None:
    shutil.copytree(RELEASED / "version_0_2_0" / "search", "old")
    assert command("explore", "--resume", "old", "--runs", "1", "--jobs", "1") == 0
    assert [*open_search(Path("old")).journal.read()][-1].choices == {}
