"""How the runs of a search are started, followed and stopped. The test stands in for their workers."""

import signal
from concurrent.futures import Future
from contextvars import copy_context
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.search_cache import once_per_search
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.runner import Executor
from raftstorm.harness.errors import CannotRun, PluginError
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.harness.trials import real_trial as worker
from raftstorm.harness.trials import real_trials
from raftstorm.harness.trials.reach import Played, Reach
from raftstorm.harness.trials.real_trial import SIGNALS_FILE, RealTrial, TrialResult, TrialStatus
from raftstorm.harness.trials.real_trials import CHECKING, RealTrials
from raftstorm.harness.trials.trial import Finding

KILL = Script((ScriptedFault(1, 2, "kill", "all"),))


def trial(number, script=KILL, **fields):
    return RealTrial(Experiment(seed=7), {}, number, {"workload": ["set"], "param": []}, script, **fields)


class Workers(Executor):
    """At each tick, calls `before_end` and ends the oldest run with the result or the error of `behavior`."""

    capacity = 3

    def __init__(self, folder, behavior=None, jobs=None, *, is_local=True):
        self.behavior = behavior or (lambda each: TrialResult(each.outcome(verdict=Verdict.VALID)))
        self.running, self.seen, self.lines, self.now_s = [], [], [], 0
        self.before_end = lambda: None
        self.store = create_search(folder / "search", SearchSettings(options={}, first_seed=1, version=""))
        self.mailbox = folder
        self.progress = BatchProgress(now_s=lambda: self.now_s, budget_s=100, echo=self.lines.append)
        self.trials = RealTrials(self.store, self.progress, self, jobs, folder if is_local else None)

    def submit(self, function, task):
        self.running.append((task, Future()))
        return self.running[-1][1]

    def tick(self):
        self.seen.append([task.number for task, _ in self.running])
        if self.before_end() != "wait":
            task, future = self.running.pop(0)
            result = self.behavior(task)
            future.set_exception(result) if isinstance(result, Exception) else future.set_result(result)

    def run(self, *trials):
        return [*self.trials.run(trials, self.tick)]

    @property
    def signals(self):
        return len(path.read_text()) if (path := self.mailbox / SIGNALS_FILE).exists() else 0


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch):
    monkeypatch.setattr("raftstorm.harness.batch.runner.TICK_S", 0)


def test_a_calibration_runs_alone_and_the_other_runs_fill_the_jobs(tmp_path):
    workers = Workers(tmp_path, jobs=2)
    workers.run(trial(0, calibrates=True), trial(1), trial(2), trial(3))
    assert workers.seen == [[0], [1, 2], [2, 3], [3]]
    assert workers.lines == [f"run {number}: set, no faults\n  valid" for number in range(4)]


@pytest.mark.parametrize(("reach", "running"), [(None, [0]), (Reach(seconds=3, failovers_s=(1.0,)), [0, 1])])
def test_other_runs_start_once_the_first_has_measured_a_failover(tmp_path, monkeypatch, reach, running):
    monkeypatch.setattr(real_trials, "measure_early", lambda folder: reach)
    workers = Workers(tmp_path, jobs=2)
    (tmp_path / "0").write_bytes(msgspec.json.encode(TrialStatus("main")))
    workers.before_end = lambda: "wait" if len(workers.seen) < 2 else None
    workers.run(trial(0, calibrates=True, is_first=True), trial(1))
    assert workers.seen[:2] == [[0], running]


@pytest.mark.parametrize(("jobs", "measures", "most"), [(None, True, 3), (None, False, 1), (2, True, 2)])
def test_the_jobs_follow_the_measured_cpu_use_unless_they_are_given(tmp_path, monkeypatch, jobs, measures, most):
    monkeypatch.setattr(real_trials, "affordable_jobs", lambda *_, **__: 9)
    result = {"tested": {"version": "1"}, "cpu": object() if measures else None}
    workers = Workers(tmp_path, lambda each: TrialResult(each.outcome(verdict=Verdict.VALID), **result), jobs)
    workers.run(*map(trial, range(6)))
    assert max(map(len, workers.seen)) == most
    assert workers.trials.tested == ({"version": "1"} if measures else None)


def test_a_run_that_is_being_checked_makes_room_and_its_notices_are_shown_once(tmp_path):
    workers, statuses = Workers(tmp_path, lambda each: TrialResult(None, notices=("slow disk", "late")), jobs=1), []

    def before_end():
        statuses.append(workers.trials.status())
        if len(statuses) == 1:
            (tmp_path / "0").write_bytes(msgspec.json.encode(TrialStatus(CHECKING, ["stopping now", "slow disk"])))
        if len(statuses) == 2:
            assert workers.lines == ["slow disk"]
        return len(statuses) < 3 and "wait"

    workers.before_end = before_end
    assert workers.run(trial(0), trial(1, path=tmp_path / "reduced")) == []
    assert statuses[::2] == [["run 0: running"], ["run 0: checking", "trial 1: running"]]
    assert workers.lines == ["slow disk", "run 0: stopped before its end, so it does not count", "late"]
    workers.run(trial(0))
    assert statuses[-1] == ["run 0: running"]


def test_a_run_gets_its_directory_and_a_schedule_if_it_has_faults(tmp_path):
    workers = Workers(tmp_path, lambda each: TrialResult(each.outcome(verdict=Verdict.INVALID)))
    done = workers.run(trial(0), trial(1, Script()), trial(2, path=tmp_path / "reduced"))
    assert [each.experiment.name for each, _ in done] == ["trial-0-seed-7", "trial-1-seed-7", "reduced"]
    assert [bool(each.experiment.schedule) for each, _ in done] == [True, False, True]
    assert 'kind = "kill"' in (tmp_path / "reduced/schedule.toml").read_text()
    assert len(workers.lines) == 2  # a reduction reports its own trials


def test_of_the_runs_with_an_expected_failure_one_is_kept_for_each_circumstance(tmp_path):
    def behavior(each):
        after = {1: "failover", 2: "failover", 3: "no fault"}.get(each.number)
        expected = (Finding("set: set-full", "lost", "", expected="lost", after=((after,),)),) if after else ()
        return TrialResult(
            each.outcome(verdict=Verdict.UNKNOWN if each.number == 4 else Verdict.VALID, expected=expected)
        )

    workers = Workers(tmp_path, behavior)
    workers.run(*map(trial, range(5)), trial(5, Script()))
    assert sorted(path.name[6] for path in workers.store.folder.glob("runs/*")) == ["1", "3", "4"]


def test_a_calibration_without_a_failover_is_reported_once(tmp_path):
    reach = Reach(seconds=50, unanswered_s=(45,))
    workers = Workers(tmp_path, lambda each: TrialResult(each.outcome(verdict=Verdict.VALID, reach=reach)))
    workers.run(*map(trial, range(3)))
    assert [line.startswith("warning: no failover") for line in workers.lines] == [False, False, True, False]


@pytest.mark.parametrize(("failing", "finished"), [({0}, 0), ({1, 2, 3}, 3), ({1, 2, 4, 5}, None)])
def test_a_search_ends_if_its_first_run_cannot_start_or_three_in_a_row(tmp_path, failing, finished):
    def behavior(each):
        started = TrialResult(each.outcome(verdict=Verdict.VALID), cpu=object())
        return CannotRun("No port.") if each.number in failing else started

    workers = Workers(tmp_path, behavior, jobs=1)
    if finished is None:
        assert workers.run(*map(trial, range(6)))[1][1].reasons == ("it could not run: No port.",)
    else:
        with pytest.raises(CannotRun, match="No port"):
            workers.run(*map(trial, range(6)))
        assert len(workers.lines) == finished


@pytest.mark.parametrize(("late_s", "runs", "signals"), [(30, 2, 0), (70, 2, 1), (200, 2, 2), (200, 1, 0)])
def test_late_runs_are_stopped_and_then_aborted_except_for_the_first(tmp_path, late_s, runs, signals):
    workers = Workers(tmp_path)
    workers.now_s = 100 + late_s
    workers.run(*map(trial, range(runs)))
    assert workers.signals == signals


@pytest.mark.parametrize("is_local", [True, False])
def test_an_interrupt_is_passed_on_to_the_runs_on_this_machine(tmp_path, is_local):
    workers = Workers(tmp_path, is_local=is_local)
    workers.progress.interrupted = lambda: True
    workers.run(trial(0), trial(1))
    assert workers.signals == is_local
    workers.trials.stop(abort=True)
    workers.trials.stop()
    assert workers.signals == 2 * is_local


@pytest.mark.parametrize(("phase", "ignored"), [("main", 0), (CHECKING, 1)])
def test_a_run_posts_its_status_and_acts_on_each_interrupt_once(tmp_path, monkeypatch, phase, ignored):
    sent = []
    monkeypatch.setattr(worker.os, "kill", lambda _, number: sent.append(number))
    worker._Mailbox(trial(3)).refresh()
    display = worker._Mailbox(trial(3, mailbox=tmp_path))
    display.progress.phase = phase
    display.echo("slow disk")
    for interrupts in ("", "!", "!", "!!"):
        (tmp_path / SIGNALS_FILE).write_text(interrupts)
        display.refresh()
        assert sent == [signal.SIGTERM] * (len(interrupts) - ignored)
    assert msgspec.json.decode((tmp_path / "3").read_bytes()) == {"phase": phase, "notices": ["slow disk"]}


class Refusal(CannotRun):
    pass


@pytest.mark.parametrize(
    ("error", "is_of_plugin", "raised"),
    [(Refusal("No."), False, CannotRun), (KeyError("k"), True, PluginError), (KeyError("k"), False, KeyError)],
)
def test_a_workers_error_reaches_the_search_in_a_form_that_it_can_rebuild(monkeypatch, error, is_of_plugin, raised):
    def fail(_):
        raise error

    groups = []
    monkeypatch.setattr(worker.os, "setpgid", lambda *ids: groups.append(ids))
    monkeypatch.setattr(worker, "gc", SimpleNamespace(collect=lambda: None))
    monkeypatch.setattr(worker, "_execute", fail)
    monkeypatch.setattr(worker.plugins, "raised_by_plugin", lambda _: is_of_plugin)
    with pytest.raises(raised) as caught:
        worker.execute_trial(trial(0))
    assert (caught.type, groups) == (raised, [(0, 0)])


def test_a_measurement_is_divided_among_the_runs_that_were_going_at_the_time(tmp_path, monkeypatch):
    running = []
    monkeypatch.setattr(real_trials, "affordable_jobs", lambda _, count, *__, **___: running.append(count) or 3)
    workers = Workers(tmp_path, lambda each: TrialResult(each.outcome(verdict=Verdict.VALID), cpu=object()), None)
    workers.run(*map(trial, range(4)))
    assert running == [1, 3, 2.5, 2]


def test_the_machine_is_measured_only_while_all_clusters_are_in_their_main_phase(tmp_path, monkeypatch):
    monkeypatch.setattr(real_trials, "MEASUREMENT_S", 0)
    monkeypatch.setattr(real_trials, "affordable_jobs", lambda *_, **__: 9)
    monkeypatch.setattr(Workers, "capacity", 9)
    workers, jobs = Workers(tmp_path), []
    phases = ["cluster up", "cluster up", "main", "main", "main"]

    def before_end():
        jobs.append(workers.trials.jobs)
        if not phases:
            return None
        (tmp_path / "0").write_bytes(msgspec.json.encode(TrialStatus(phases.pop(0))))
        return "wait"

    workers.before_end = before_end
    workers.run(trial(0))
    assert jobs == [1, 1, 1, 1, 3, 3]


def test_a_search_that_completes_fewer_episodes_with_more_clusters_returns_to_fewer(tmp_path, monkeypatch):
    monkeypatch.setattr(real_trials, "affordable_jobs", lambda *_, **__: 3)

    def behavior(each):
        played = [Played("crash", "kill", 1.0, complete=each.number == 0)] * 30
        outcome = each.outcome(verdict=Verdict.VALID, wall_s=300.0, reach=Reach(seconds=290, episodes=tuple(played)))
        return TrialResult(outcome, cpu=object())

    workers = Workers(tmp_path, behavior)
    workers.run(*map(trial, range(6)))
    assert workers.seen == [[0], [1, 2, 3], [2, 3], [3], [4], [5]]


@pytest.mark.parametrize(("is_local", "builds"), [(True, ["a", "b"]), (False, ["a", "a", "b", "a"])])
def test_runs_on_this_machine_reuse_what_earlier_ones_have_computed(tmp_path, monkeypatch, is_local, builds):
    built = []

    def execute(each):
        name = "aaba"[each.number]
        assert once_per_search(("build", name), lambda: built.append(name) or name) == name
        return TrialResult(each.outcome(verdict=Verdict.VALID), cache=each.cache)

    monkeypatch.setattr(worker.os, "setpgid", lambda *ids: None)
    monkeypatch.setattr(worker, "gc", SimpleNamespace(collect=lambda: None))
    monkeypatch.setattr(worker, "_execute", execute)
    workers = Workers(tmp_path, lambda each: copy_context().run(worker.execute_trial, each), 1, is_local=is_local)
    workers.run(*map(trial, range(4)))
    assert built == builds


def follow(workers, timeline):
    """Plays runs through a list of times and statuses, in which None ends a run. Returns when time ran out for them."""
    out_of_time = []

    def before_end():
        display = worker._Mailbox(trial(99, mailbox=workers.mailbox))
        display.refresh()
        if display.progress.is_out_of_time:
            out_of_time.append(workers.now_s)
        workers.now_s, status = timeline.pop(0)
        (workers.mailbox / str(workers.running[0][0].number)).write_bytes(msgspec.json.encode(status))
        return status and "wait"

    workers.before_end = before_end
    return out_of_time


def test_the_last_main_phase_ends_as_long_before_the_limit_as_earlier_runs_took_to_finish(tmp_path):
    workers, main = Workers(tmp_path, jobs=1), TrialStatus("main")
    out_of_time = follow(workers, [(20, main), (50, None), (69, main), (71, main), (101, None)])
    assert len(workers.run(trial(0), trial(1))) == 2
    assert (out_of_time, workers.signals) == ([71], 0)


def test_building_images_counts_neither_against_the_limit_nor_as_the_overhead_of_a_run(tmp_path):
    workers = Workers(tmp_path, lambda each: TrialResult(each.outcome(verdict=Verdict.VALID, wall_s=530)))
    out_of_time = follow(workers, [(500, TrialStatus(is_building=True)), (520, TrialStatus("main")), (530, None)])
    [(_, outcome)] = workers.run(trial(0))
    assert (workers.progress.time_left_s(), outcome.wall_s, out_of_time) == (70, 30, [])


def test_a_first_run_that_measures_no_failover_gets_company_once_its_cluster_is_up(tmp_path):
    workers, main = Workers(tmp_path, jobs=2), TrialStatus("main")
    follow(workers, [(1, TrialStatus("cluster up")), (2, main), (3, main)])
    wait = workers.before_end
    workers.before_end = lambda: len(workers.seen) <= 3 and wait()
    workers.run(trial(0, is_first=True), trial(1))
    assert workers.seen == [[0], [0], [0], [0, 1], [1]]
