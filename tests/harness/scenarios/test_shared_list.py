"""Several clusters share a list of scenarios. In virtual time, each cluster starts once the one before it has ended."""

import json
import signal
import subprocess
from concurrent.futures import Future
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest

from benchmarks.raft_invariants import system
from raftstorm.harness.batch import machine_load, scenario_clusters
from raftstorm.harness.batch.executors import ProcessExecutor, WorkerDied
from raftstorm.harness.batch.mailbox import ClusterCall, TaskStatus
from raftstorm.harness.batch.scenario_clusters import ScenarioClusters
from raftstorm.harness.batch.series import SeriesRun, why_one_cluster
from raftstorm.harness.checking import stored_run
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.scenarios.catalog import SCENARIOS, leaving_traces, longest_first
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.harness.scenarios.shared_list import SharedList
from raftstorm.python_child import python_argv
from raftstorm.results.storage.store import RunFolder
from tests.command import command_output
from tests.harness.batch.fake_workers import Submitted
from tests.harness.scenarios.test_command import CLUSTER, outcomes

FOUR = ["short-log-campaigns", "two-candidates", "figure-8", "short-stale-log"]


@pytest.fixture
def workers(textbook, monkeypatch):
    """Has each task that was submitted. A task executes once the pool starts no more, and counts as playing before."""
    submitted = []
    looks = count(1)

    def submit(executor, function, task):
        function.mailbox.post(TaskStatus("main"))
        submitted.append(Submitted(function, task, Future()))
        return submitted[-1].future

    def execute(*_):
        if next(looks) < 5:
            return
        call, task, future = next(each for each in submitted if not each.future.done())
        try:
            future.set_result(call(task))
        except CannotRun as error:
            future.set_exception(error)

    monkeypatch.setattr(ProcessExecutor, "submit", submit)
    monkeypatch.setattr(ScenarioClusters, "_is_worth_adding", lambda *_: True)
    monkeypatch.setattr("raftstorm.harness.batch.pool.wait", execute)
    return submitted


def run(names, *arguments):
    return command_output("run", *CLUSTER, "--scenario", ",".join(names), "--runs=1", *arguments)


def shares(verdict):
    return [RunFolder(Path(each["run"])).run()["options"]["scenario"] for each in verdict["runs"]]


def test_a_scenario_is_taken_once_and_a_dismissed_run_keeps_only_its_own(tmp_path):
    (path := tmp_path / "list").touch()
    first, second = SharedList(path, "first"), SharedList(path, "second")
    assert [first.take("a"), second.take("a"), second.take("b"), first.take("b")] == [True, False, True, False]
    with first.edit() as state:
        state.dismissed.add("second")
    assert [second.take("b"), second.take("c"), first.take("c")] == [True, False, True]


@pytest.mark.heavy
def test_the_result_is_one_checklist_and_one_summary(workers):
    code, out, err = run(FOUR, "--jobs=2")
    assert (code, out.count("VALID"), "Scenarios     4 passed, on 2 clusters\n" in out) == (0, 1, True), out
    assert [err.count(f"✓ {name} passed") for name in FOUR] == [1, 1, 1, 1]


@pytest.mark.heavy
def test_each_run_records_its_share_and_only_the_first_times_a_failover(workers, monkeypatch):
    timings = []

    def time_failover(player, followers, time_failover=ScenarioPlayer._time_failover):
        timings.append(followers)
        return time_failover(player, followers)

    monkeypatch.setattr(ScenarioPlayer, "_time_failover", time_failover)
    verdict = json.loads(run(FOUR, "--jobs=2", "--json")[1])
    assert shares(verdict) == [[FOUR[0], *FOUR[2:]], [FOUR[1]]]
    assert [*outcomes(verdict).items()] == [(name, "passed") for name in FOUR]
    assert len(timings) == 1
    assert [len(RunFolder(Path(each["run"])).run()["scenarios"]["voters"]) for each in verdict["runs"]] == [3, 3]


@pytest.mark.heavy
def test_a_violation_on_a_further_cluster_is_the_verdict(workers):
    names = ["two-candidates", "figure-8", "short-stale-log"]
    code, out, _ = run(names, "--jobs=2", "--param=mistake=commit-old-terms")
    assert (code, "2 passed; 1 violated (figure-8), on 2 clusters" in out) == (1, True), out


@pytest.mark.heavy
def test_one_interrupt_during_the_check_of_a_further_cluster_keeps_its_violation(workers, monkeypatch):
    def check_run(folder, check_run=stored_run.check_run, **options):
        if folder.name == workers[1].task.folder.name:
            signal.raise_signal(signal.SIGINT)
        return check_run(folder, **options)

    monkeypatch.setattr(stored_run, "check_run", check_run)
    code, out, _ = run(["two-candidates", "figure-8"], "--jobs=2", "--param=mistake=commit-old-terms")
    assert (code, "1 violated (figure-8)" in out) == (1, True), out


@pytest.mark.heavy
def test_a_share_that_cannot_be_reached_does_not_make_the_list_unknown(workers):
    verdict = json.loads(run(["two-candidates", "late-acknowledgement"], "--jobs=2", "--json")[1])
    assert (verdict["verdict"], [each["verdict"] for each in verdict["runs"]]) == ("valid", ["valid", "unknown"])


@pytest.mark.heavy
def test_the_share_of_a_cluster_that_cannot_start_is_played_by_another(workers, monkeypatch):
    def execute(task, plan, display, execute=SeriesRun.execute):
        if task is workers[1].task:
            raise CannotRun("No port is free.")
        return execute(task, plan, display)

    monkeypatch.setattr(SeriesRun, "execute", execute)
    code, out, err = run(FOUR[:2], "--jobs=2")
    assert (code, "2 passed" in out, "no more are added. No port is free." in err) == (0, True, True), out


@pytest.fixture
def dying(workers, monkeypatch):
    """The workers of the clusters with these names die, and leave their runs unchecked."""
    names = set()

    def call(cluster_call, task, call=ClusterCall.__call__):
        finished = call(cluster_call, task)
        if task.folder.name in names:
            (task.folder.path / "verdict.json").unlink()
            raise WorkerDied("It was killed.")
        return finished

    monkeypatch.setattr(ClusterCall, "__call__", call)
    monkeypatch.setattr(ScenarioClusters, "_is_worth_adding", lambda *_: False)
    return names


@pytest.mark.heavy
def test_a_new_cluster_takes_the_place_of_one_whose_worker_has_died(dying):
    dying.add("1")
    code, out, err = run(FOUR[:2], "--jobs=2")
    assert (code, "2 passed" in out, "cluster 1 has died" in err) == (0, True, True), out + err


@pytest.mark.heavy
def test_a_violation_outlasts_its_worker(dying):
    dying.add("1")
    code, out, _ = run(["figure-8", "two-candidates"], "--jobs=2", "--param=mistake=commit-old-terms")
    assert (code, "1 passed; 1 violated (figure-8)" in out) == (1, True), out


@pytest.mark.heavy
def test_a_list_whose_workers_keep_dying_stores_what_was_played(dying):
    dying.update("123")
    code, _, err = run(FOUR[:2], "--jobs=2", "--name=list")
    folder = RunFolder(Path("results/runs/list"))
    assert (code, sorted(each.name for each in folder.path.glob("lost/*"))) == (3, ["1", "2"]), err
    assert [*outcomes(folder.verdict()).values()] == ["passed", "passed"]
    assert (folder.junit_path.exists(), folder.report_path.exists()) == (True, True)


@pytest.mark.heavy
def test_two_clusters_that_find_one_violation_print_what_is_counted(workers, monkeypatch):
    def exchange(player, exchange=ScenarioPlayer._exchange_lessons):
        exchange(player)
        player._listed = {}  # as if the other cluster had not found it yet

    monkeypatch.setattr(ScenarioPlayer, "_exchange_lessons", exchange)
    names = ["short-log-campaigns", "old-log-campaigns"]
    _, out, err = run(names, "--jobs=2", "--param=mistake=no-back-up", "--json")
    assert outcomes(json.loads(out)) == dict(zip(names, ["violated", "not reached"], strict=True))
    assert ("✗ short-log-campaigns violated" in err, "? old-log-campaigns not reached" in err) == (True, True)


@pytest.mark.heavy
@pytest.mark.parametrize(("affordable", "is_dismissed"), [([2] * 99, False), ([2] + [1] * 99, True)])
def test_the_number_of_clusters_follows_the_cpu_use(workers, monkeypatch, affordable, is_dismissed):
    dismissed, finish = [], ScenarioClusters._finish

    def note(clusters, *arguments):
        with clusters._list.edit() as state:
            dismissed.append(bool(state.dismissed))
        finish(clusters, *arguments)

    monkeypatch.setattr(ScenarioClusters, "_finish", note)
    monkeypatch.setattr(machine_load, "affordable_jobs", Mock(side_effect=affordable))
    monkeypatch.setattr(machine_load, "MEASUREMENT_S", 0)
    monkeypatch.setattr(scenario_clusters, "MIN_SHARE", 1)
    verdict = json.loads(run(FOUR, "--json")[1])
    assert (verdict["verdict"], len(workers), dismissed[0]) == ("valid", 2, is_dismissed)


def test_further_clusters_begin_with_the_end_of_the_list_and_then_with_its_longest_scenarios():
    names = tuple(SCENARIOS)
    last = leaving_traces(names)
    reordered = longest_first(names)

    assert last == names[-len(last) :] == reordered[-len(last) :]
    assert sorted(reordered) == sorted(names)
    assert reordered.index("crash-at-each-vote-step") < reordered.index("figure-8")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [(["--scenario=all"], "with scenarios in the simulator"), ([], "add --runs or --scenario")],
)
def test_jobs_are_not_ignored(arguments, message):
    code, _, error = command_output("run", "--cluster=sim", "--jobs=2", *arguments)
    assert (code, message in error) == (3, True), error


def test_hosts_have_one_cluster():
    assert "hosts" in why_one_cluster(Mock(experiment=Experiment(inventory="hosts.toml")))


@pytest.mark.processes
def test_real_clusters_play_side_by_side(tmp_path):
    names = ["deposed-leader-is-asked", "deposed-leader-appends", "short-stale-log"]
    options = ["--system", f"{system.__file__}:TEXTBOOK", "--cluster=local", "--nodes=3", f"--results={tmp_path}"]
    command = python_argv("-m", "raftstorm", "run", *options, "--scenario", ",".join(names), "--jobs=2", "--json")
    verdict = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    assert (verdict["verdict"], [*outcomes(verdict)]) == ("valid", names)
    first, second = shares(verdict)
    assert (sorted(first + second), first[0], second[0]) == (sorted(names), names[0], names[1])
