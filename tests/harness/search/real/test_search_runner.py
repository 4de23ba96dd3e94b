"""How the runs of a search are started, followed and stopped. The test stands in for their workers."""

import pytest

from raftstorm.harness.batch import executors, machine_load
from raftstorm.harness.batch.cluster_task import ClusterResult
from raftstorm.harness.batch.machine_load import ClusterLimit
from raftstorm.harness.batch.mailbox import Order, TaskStatus
from raftstorm.harness.batch.progress import BatchProgress, show_progress
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.progress import Progress, quiet_display
from raftstorm.harness.schedules import Script, from_timetable
from raftstorm.harness.search.real import search_runner
from raftstorm.harness.search.real.search_runner import SearchRunner
from raftstorm.harness.search.real.search_task import SearchTask
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.bugs.main_phase import MainPhase, Played
from tests.harness.batch.fake_workers import FakeWorkers
from tests.harness.search.real.fake_cluster import result_of
from tests.results.bugs.findings import finding_of
from tests.spans import span

KILL = from_timetable((span(1, 2, "kill", "all"),))


def task(number, script=KILL, **fields):
    return SearchTask(Experiment(seed=7), {}, number, {"workload": ["set"], "param": []}, script, **fields)


class Workers(FakeWorkers):
    def __init__(self, folder, behavior=None, jobs=None):
        super().__init__(behavior or (lambda each: ClusterResult(result_of(each, outcome=Outcome.VALID))))
        self.lines, self.now_s = [], 0
        self.store = create_search(folder / "search", SearchSettings(options={}, first_seed=1, version=""))
        self.progress = BatchProgress(now_s=lambda: self.now_s, budget_s=100, echo=self.lines.append)
        limit = ClusterLimit(jobs or self.capacity, is_fixed=jobs is not None, searching=True)
        self.tasks = SearchRunner(self.store, self.progress, self, limit)

    def run(self, *tasks):
        with self.tasks:
            return [*self.tasks.run(tasks, self.tick)]


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch):
    monkeypatch.setattr(executors, "TICK_S", 0)
    monkeypatch.setattr(machine_load, "affordable_jobs", lambda *_, **__: 1)


def test_a_calibration_runs_alone_and_the_other_runs_fill_the_jobs(tmp_path):
    workers = Workers(tmp_path, jobs=2)
    workers.run(task(0, calibrates=True), task(1), task(2), task(3))
    assert workers.seen == [[0], [1, 2], [2, 3], [3]]
    assert workers.lines == [f"run {number}: set, no faults\n  valid" for number in range(4)]


@pytest.mark.parametrize(("main_phase", "running"), [(None, [0]), (MainPhase(seconds=3, failovers_s=(1.0,)), [0, 1])])
def test_other_runs_start_once_the_first_has_measured_a_failover(tmp_path, monkeypatch, main_phase, running):
    monkeypatch.setattr(search_runner, "measure_early", lambda folder: main_phase)
    workers = Workers(tmp_path, jobs=2)
    follow(workers, [(0, TaskStatus("main")), (0, TaskStatus("main"))])
    workers.run(task(0, calibrates=True, is_first=True), task(1))
    assert workers.seen[:3] == [[0], [0], running]


def test_a_run_gets_its_directory_and_a_schedule_if_it_has_faults(tmp_path):
    workers = Workers(tmp_path, lambda each: ClusterResult(result_of(each, outcome=Outcome.INVALID)))
    done = workers.run(task(0), task(1, Script()), task(2, path=tmp_path / "reduced"))
    assert [each.experiment.name for each, _ in done] == ["trial-0-seed-7", "trial-1-seed-7", "reduced"]
    assert [bool(each.experiment.schedule) for each, _ in done] == [True, False, True]
    assert 'kind = "kill"' in (tmp_path / "reduced/schedule.toml").read_text()
    assert len(workers.lines) == 2  # a reduction reports its own runs


def test_of_the_runs_with_an_expected_failure_one_is_kept_for_each_circumstance(tmp_path):
    def behavior(each):
        after = {1: "failover", 2: "failover", 3: "no fault"}.get(each.number)
        expected = (finding_of("set: set-full", "lost", "", pattern="lost", after=(after,)),) if after else ()
        return ClusterResult(
            result_of(each, outcome=Outcome.UNKNOWN if each.number == 4 else Outcome.VALID, failures=expected)
        )

    workers = Workers(tmp_path, behavior)
    workers.run(*map(task, range(5)), task(5, Script()))
    assert sorted(path.name[6] for path in workers.store.folder.glob("runs/*")) == ["1", "3", "4"]


def test_a_calibration_without_a_failover_is_reported_once(tmp_path):
    main_phase = MainPhase(seconds=50, unanswered_s=(45,))
    workers = Workers(
        tmp_path, lambda each: ClusterResult(result_of(each, outcome=Outcome.VALID, main_phase=main_phase))
    )
    workers.run(*map(task, range(3)))
    assert [line.startswith("warning: no failover") for line in workers.lines] == [False, False, True, False]


@pytest.mark.parametrize(("failing", "finished"), [({0}, 0), ({1, 2, 3}, 3), ({1, 2, 4, 5}, None)])
def test_a_search_ends_if_its_first_run_cannot_start_or_three_in_a_row(tmp_path, failing, finished):
    def behavior(each):
        started = ClusterResult(result_of(each, outcome=Outcome.VALID))
        return CannotRun("No port.") if each.number in failing else started

    workers = Workers(tmp_path, behavior, jobs=1)
    if finished is None:
        assert workers.run(*map(task, range(6)))[1][1].reasons == ("it could not run: No port.",)
    else:
        with pytest.raises(CannotRun, match="No port"):
            workers.run(*map(task, range(6)))
        assert len(workers.lines) == finished


@pytest.mark.parametrize(
    ("late_s", "runs", "order"),
    [(30, 2, Order.END_LOAD), (70, 2, Order.STOP), (200, 2, Order.ABORT), (200, 1, Order.END_LOAD)],
)
def test_late_runs_are_stopped_and_then_aborted_except_for_the_first(tmp_path, late_s, runs, order):
    workers = Workers(tmp_path)
    workers.now_s = 100 + late_s
    workers.run(*map(task, range(runs)))
    assert max(workers.orders) is order


def test_a_search_that_completes_fewer_episodes_with_more_clusters_returns_to_fewer(tmp_path, monkeypatch):
    monkeypatch.setattr(machine_load, "affordable_jobs", lambda *_, **__: 3)

    def behavior(each):
        played = [Played("crash", "kill", 1.0, complete=each.number == 0)] * 30
        outcome = result_of(
            each, outcome=Outcome.VALID, seconds=300.0, main_phase=MainPhase(seconds=290, episodes=tuple(played))
        )
        return ClusterResult(outcome)

    workers = Workers(tmp_path, behavior)
    workers.run(*map(task, range(6)))
    assert workers.seen == [[0], [1, 2, 3], [2, 3], [3], [4], [5]]


def follow(workers, timeline):
    """Plays runs through a list of times and statuses, in which None ends a run. Returns when time ran out for them."""
    out_of_time = []

    def before_end():
        mailbox = workers.running[0].call.mailbox
        if mailbox.order() is Order.END_LOAD:
            out_of_time.append(workers.now_s)
        if not timeline:
            return None
        workers.now_s, status = timeline.pop(0)
        if status:
            mailbox.post(status)
        return status and "wait"

    workers.before_end = before_end
    return out_of_time


def test_the_last_main_phase_ends_as_long_before_the_limit_as_earlier_runs_took_to_finish(tmp_path):
    workers, main = Workers(tmp_path, jobs=1), TaskStatus("main")
    out_of_time = follow(workers, [(20, main), (50, None), (69, main), (71, main), (101, None)])
    assert len(workers.run(task(0), task(1))) == 2
    assert (out_of_time, max(workers.orders)) == ([71], Order.END_LOAD)


def test_building_images_counts_neither_against_the_limit_nor_as_the_overhead_of_a_run(tmp_path):
    workers = Workers(tmp_path, lambda each: ClusterResult(result_of(each, outcome=Outcome.VALID, seconds=530)))
    out_of_time = follow(workers, [(500, TaskStatus(is_building=True)), (520, TaskStatus("main")), (530, None)])
    [(_, outcome)] = workers.run(task(0))
    assert (workers.progress.time_left_s(), outcome.seconds, out_of_time) == (70, 30, [])


def test_a_search_within_a_night_tells_the_night_what_its_runs_wait_for(tmp_path):
    workers = Workers(tmp_path)
    follow(workers, [(1, TaskStatus(is_building=True)), (2, TaskStatus("main", long_waits_s=600)), (3, None)])
    task_of_night = Progress()
    reported = []

    with show_progress("exploring", within=quiet_display(task_of_night)) as progress:

        def tick():
            progress.refresh()
            reported.append((task_of_night.is_building, task_of_night.long_waits_s))
            workers.tick()

        with SearchRunner(workers.store, progress, workers, ClusterLimit(1)) as tasks:
            list(tasks.run([task(0)], tick))

    assert reported == [(False, 0), (True, 0), (False, 600)]
