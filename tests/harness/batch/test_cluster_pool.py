"""How the pool starts, follows and stops tasks with clusters. The tests stand in for the workers."""

import signal
import time
from concurrent.futures import CancelledError
from contextlib import suppress
from types import SimpleNamespace

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE, once_per_search
from raftstorm.harness.batch import executors, machine_load, mailbox
from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.executors import WorkerDied
from raftstorm.harness.batch.machine_load import ClusterLimit
from raftstorm.harness.batch.mailbox import Aborted, ClusterCall, Finished, Mailbox, Order, TaskStatus
from raftstorm.harness.batch.simulation_task import SimulationTask
from raftstorm.harness.errors import BadInput, CannotRun, NameTaken, OutOfCapacity, PluginError, RaftstormError
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.backend import Cleanup
from raftstorm.harness.run.interrupts import interrupt_count, interruptible
from raftstorm.results.storage import masking
from raftstorm.results.storage.masking import Secrets
from tests.harness.batch.fake_workers import FakeWorkers

LOCAL = Experiment(cluster="local")


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(executors, "TICK_S", 0)
    monkeypatch.setattr(mailbox, "POLL_S", 0.001)
    monkeypatch.setattr(mailbox, "gc", SimpleNamespace(collect=bool))
    monkeypatch.setattr(machine_load, "affordable_jobs", lambda *_, **__: 9)
    monkeypatch.setenv(BUILDS_VARIABLE, "")


class Workers(FakeWorkers):
    def __init__(self, behavior=lambda task: "done", jobs=None, function=None, *, is_remote=False, **options):
        super().__init__(behavior)
        self.is_remote = is_remote
        self.lines = []
        limit = ClusterLimit(jobs or self.capacity, is_fixed=jobs is not None)
        self.pool = ClusterPool(self, function, limit, self.lines.append, lambda task, error: str(error), **options)

    def run(self, count):
        with self.pool:
            tasks = (SimulationTask(LOCAL, number) for number in range(count))
            return {task.number: result for task, result in self.pool.run(tasks, self.tick)}

    def post(self, *statuses):
        """The oldest task posts one of these at each tick, and ends after the last."""
        waiting = [*statuses]

        def before_end():
            if not waiting:
                return None
            self.running[0].call.mailbox.post(waiting.pop(0))
            return "wait"

        self.before_end = before_end


@pytest.mark.parametrize(("jobs", "measures", "most"), [(None, True, 3), (None, False, 1), (2, True, 2)])
def test_the_jobs_follow_the_measured_cpu_use_unless_they_are_given(jobs, measures, most):
    workers = Workers(lambda task: "done" if measures else Finished("done"), jobs)
    workers.run(6)
    assert max(map(len, workers.seen)) == most


def test_the_first_task_runs_alone_until_its_cluster_is_up():
    workers = Workers(jobs=2)
    workers.post(TaskStatus("cluster up"), TaskStatus("main"), TaskStatus("main"))
    workers.run(2)
    assert workers.seen == [[0], [0], [0], [0, 1], [1]]


def test_a_task_that_is_being_checked_makes_room_and_its_notices_are_shown_once():
    workers = Workers(lambda task: Finished("done", notices=("slow disk", "late")), jobs=1)
    workers.post(TaskStatus("main", ["slow disk"]), TaskStatus("checking", ["slow disk"]), TaskStatus("checking"))
    workers.run(2)
    assert (workers.seen[2:4], workers.lines) == ([[0], [0, 1]], ["slow disk", "late"])


def test_a_measurement_is_divided_among_the_tasks_that_were_going_at_the_time(monkeypatch):
    running = []
    monkeypatch.setattr(machine_load, "affordable_jobs", lambda _, count, **__: running.append(count) or 3)
    Workers().run(4)
    assert running == [1, 3, 2.5, 2]


def test_the_machine_is_measured_only_while_all_clusters_are_in_their_main_phase(monkeypatch):
    monkeypatch.setattr(machine_load, "MEASUREMENT_S", 0)
    limit, jobs = ClusterLimit(9), []
    for is_in_main_phase in (False, False, True, True, True):
        limit.during_runs([is_in_main_phase])
        jobs.append(limit.jobs)
    assert jobs == [1, 1, 1, 3, 3]


def test_a_task_for_which_the_engine_has_no_room_waits_and_fewer_clusters_are_used():
    refused = [3]

    def behavior(task):
        if task.number not in refused:
            return "done"
        refused.clear()
        return OutOfCapacity("No subnet is free.")

    workers = Workers(behavior, jobs=3)
    assert workers.run(8) == dict.fromkeys(range(8), "done")
    assert workers.seen[3:] == [[3, 4, 5], [4, 5], [5, 3], [3, 6], [6, 7], [7]]
    assert workers.lines == ["warning: using at most 2 clusters at once. No subnet is free."]


def test_no_room_for_a_single_cluster_is_an_error():
    assert Workers(lambda task: OutOfCapacity("No subnet is free.")).run(1) == {0: "No subnet is free."}


@pytest.mark.parametrize(("is_remote", "ending"), [(False, Aborted("By a signal.")), (True, CancelledError())])
def test_an_interrupt_stops_every_task_and_keeps_their_results(is_remote, ending):
    workers = Workers(lambda task: ending if task.number == 2 else "done", jobs=3, is_remote=is_remote)

    def interrupt_once():
        if len(workers.seen) == 2:
            signal.raise_signal(signal.SIGTERM)
            return "wait"
        return None

    workers.before_end = interrupt_once
    with interruptible(bool):
        assert workers.run(9) == {0: "done", 1: "done", 3: "done"}
    assert workers.abandoned == ([1, 2, 3] if is_remote else [])
    assert is_remote or workers.orders == [Order.GO_ON, *3 * [Order.STOP]]


def test_a_second_interrupt_aborts_the_tasks():
    workers = Workers()
    workers.before_end = lambda: [signal.raise_signal(signal.SIGINT) for _ in range(2)]
    with pytest.raises(KeyboardInterrupt), interruptible(bool):
        workers.run(2)
    assert workers.abandoned == [0]


def test_the_cluster_of_a_dead_worker_is_removed(monkeypatch):
    monkeypatch.setattr(LocalBackend, "remove_crashed", lambda _: Cleanup(warnings=["Its data is in /aside."]))
    workers = Workers(lambda task: "done" if task.number else WorkerDied("It died."))
    assert (workers.run(2), workers.lines) == ({0: "It died.", 1: "done"}, ["Its data is in /aside."])


@pytest.mark.parametrize(("is_building", "result"), [(False, "The run timed out after 100 s."), (True, "Aborted.")])
def test_a_task_times_out_unless_it_is_building_images(monkeypatch, is_building, result):
    workers = Workers(lambda task: Aborted("Aborted."))
    started_s = time.monotonic()
    monkeypatch.setattr("raftstorm.harness.batch.pool.time_limit_s", lambda task: 100)
    monkeypatch.setattr(time, "monotonic", lambda: started_s + 60 * len(workers.seen))
    workers.post(*3 * [TaskStatus(is_building=is_building)])
    assert workers.run(1) == {0: result}


@pytest.mark.parametrize(("is_remote", "builds"), [(False, ["a", "b"]), (True, ["a", "a", "b", "a"])])
def test_tasks_on_this_machine_reuse_what_earlier_ones_have_computed(is_remote, builds):
    built = []

    def build(task, display):
        name = "aaba"[task.number]
        return once_per_search(("build", name), lambda: built.append(name) or name)

    calls = []
    workers = Workers(lambda task: calls[-1](task), 1, build, is_remote=is_remote, cache={})
    workers.before_end = lambda: calls.append(workers.running[0].call)
    assert ("".join(workers.run(4).values()), built) == ("aaba", builds)


# The worker's side


@pytest.mark.parametrize(("order", "expected"), [(Order.END_LOAD, 0), (Order.STOP, 1), (Order.ABORT, None)])
def test_a_task_posts_its_status_and_counts_an_order_once(tmp_path, order, expected):
    box = Mailbox(tmp_path, "3")
    box.give(order)

    def work(task, display):
        display.progress.begin("main")
        display.echo("slow disk")
        while order is Order.ABORT or not (interrupt_count() or display.progress.is_out_of_time):
            time.sleep(0.001)
        time.sleep(0.02)
        return interrupt_count()

    interrupts = None
    with suppress(Aborted):
        interrupts = ClusterCall(work, box)(SimulationTask(LOCAL)).result
    assert (interrupts, box.status()) == (expected, TaskStatus("main", ["slow disk"]))


@pytest.mark.parametrize(
    ("error", "is_of_plugin", "raised"),
    [(NameTaken("it"), False, CannotRun), (KeyError("k"), True, PluginError), (KeyError("k"), False, KeyError)],
)
def test_an_error_reaches_the_pool_in_a_form_that_it_can_rebuild(monkeypatch, error, is_of_plugin, raised):
    def fail(task, display):
        raise error

    monkeypatch.setattr(plugins, "raised_by_plugin", lambda _: is_of_plugin)
    with pytest.raises(raised) as caught:
        ClusterCall(fail)(SimulationTask(LOCAL))
    assert caught.type is raised


@pytest.mark.parametrize("error_type", [BadInput, CannotRun, KeyError])
def test_an_error_has_no_secret_that_only_the_worker_knows(monkeypatch, error_type):
    """A client may `conceal` a value, which the pool's own process then cannot mask."""

    def fail(task, display):
        secrets.add_variables({"DB_PASSWORD": "opensesame77"})
        raise error_type("cannot log in with opensesame77")

    secrets = Secrets()
    monkeypatch.setattr(masking, "known_secrets", lambda: secrets)
    monkeypatch.setattr(plugins, "raised_by_plugin", lambda _: True)
    with pytest.raises(RaftstormError, match=r"with \[masked DB_PASSWORD\]"):
        ClusterCall(fail)(SimulationTask(LOCAL))
