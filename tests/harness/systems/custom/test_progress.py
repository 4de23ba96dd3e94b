"""Complete runs of a front end with a background worker that is stuck, slow or forgetful."""

import signal
import time
from collections import defaultdict
from contextlib import contextmanager
from math import inf

import pytest

import raftstorm
from raftstorm.client import Client
from raftstorm.clients.postgres import Postgres
from raftstorm.harness.checking import progress
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.run.real import recording
from raftstorm.harness.run.real.run_state import RunState
from tests.virtual_time import FakeSystem

pytestmark = pytest.mark.virtual_time

LIMIT_S = 1.5
KILL = """
[[fault]]
at = {at}
for = 0.05
kind = "kill"
nodes = ["n1"]
{condition}
"""
WAITS = "begin_when = {all_nodes = true, writes = 15}"


class Worker:
    """It lives in the test's process, and learns from the system when its node starts."""

    def __init__(self, *, stuck=False, job_s=0.0, redelivery_s=None, copies=1):
        self.stuck, self.job_s, self.redelivery_s, self.copies = stuck, job_s, redelivery_s, copies
        self.starts = 0
        self.jobs = defaultdict(list)
        self.free_at = 0.0
        self.held = None

    def enqueue(self, key, element):
        self.free_at = max(self.free_at, time.monotonic()) + self.job_s
        job = {"element": element, "due": inf if self.stuck and self.starts == 2 else self.free_at}
        if self.redelivery_s is not None and self.held is None and self.starts == 2:
            self.held, job["due"] = job, inf
        self.jobs[key].append(job)

    def start(self):
        self.starts += 1
        for job in (job for jobs in self.jobs.values() for job in jobs):
            if self.stuck and self.starts == 3:
                job["due"] = 0

    def healed(self):
        if self.held is not None:
            self.held["due"] = min(self.held["due"], time.monotonic() + self.redelivery_s)

    def done(self, key):
        return [job["element"] for job in self.jobs[key] if job["due"] <= time.monotonic()] * self.copies


def system(worker, **attributes):
    class Jobs(Client):
        read_modes = ("eventual",)
        convergence_timeout_s = LIMIT_S
        startup_timeout_s = 10

        def set_add(self, key, element):
            worker.enqueue(key, element)

        def set_read(self, key):
            return worker.done(key)

    class Restarting(FakeSystem):
        async def start(self, node):
            worker.start()
            return await super().start(node)

    return Restarting(type("Jobs", (Jobs,), attributes))


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(recording, "INTERRUPT_GRACE_S", 0.4)
    enter_phase = RunState.phase

    def run(worker, *, kills=(0.1,), condition=WAITS, stop_in=None, attributes=None, **options):
        @contextmanager
        def phase(state, name, seconds=None):
            with enter_phase(state, name, seconds):
                if name == "final reads":
                    worker.healed()
                if name == stop_in:
                    signal.raise_signal(signal.SIGINT)
                yield

        monkeypatch.setattr(RunState, "phase", phase)
        schedule = tmp_path / "schedule.toml"
        schedule.write_text("".join(KILL.format(at=at, condition=condition) for at in kills))
        defaults = {"cluster": "local", "nodes": 1, "rate": 100, "concurrency": 4, "keys": 1, "time_limit": 60}
        defaults |= {"schedule": str(schedule), "results": str(tmp_path), "ops_per_key": 40}
        return raftstorm.run(system=system(worker, **attributes or {}), **defaults | options).verdict()

    return run


def outcome(verdict):
    return verdict["verdict"], sorted({each["kind"] for each in verdict["anomalies"]})


def reasons(verdict):
    return " ".join(each["reason"] for each in verdict["checkers"] if each["reason"])


def never_drains(self):
    raise TimeoutError("jobs are waiting")


@pytest.mark.parametrize("final_restart", [False, True])
@pytest.mark.parametrize("attributes", [{}, {"before_final_reads": never_drains}], ids=["no hook", "hook"])
def test_a_stuck_worker_is_a_stall_whatever_cures_it_later(run, final_restart, attributes):
    verdict = run(Worker(stuck=True), final_restart=final_restart, attributes=attributes | {"startup_timeout_s": 3})
    assert outcome(verdict) == ("invalid", ["stalled"])
    text = verdict["anomalies"][0]["text"]
    assert text.startswith(("work stopped at", "work stopped sometime between"))
    assert "when n1 was killed" in text
    assert "after n1 returned" in text
    assert ("only after the final restart, and nothing was lost" in text) == final_restart


def test_the_next_fault_does_not_wait_for_a_redelivery(run):
    verdict = run(Worker(redelivery_s=0), kills=(0.1, 0.2))
    assert outcome(verdict) == ("valid", [])
    assert verdict["faults"][0]["effective"] == 2


@pytest.mark.parametrize(("limit_s", "expected"), [(30, ("valid", [])), (0.5, ("invalid", ["stalled"]))])
def test_a_later_fault_cures_the_worker(run, monkeypatch, limit_s, expected):
    monkeypatch.setattr(progress, "NOTABLE_PAUSE_S", 0.5)
    attributes = {"convergence_timeout_s": limit_s}
    verdict = run(Worker(stuck=True), kills=(0.1, 0.2), condition="begin_when = {writes = 150}", attributes=attributes)
    assert outcome(verdict) == expected
    assert any(
        "Work resumed only after n1 was killed" in each["text"] for each in verdict["gaps"] + verdict["anomalies"]
    )


def test_a_slow_worker_may_take_longer_than_the_limit(run):
    verdict = run(Worker(job_s=0.08), attributes={"startup_timeout_s": 120})
    assert outcome(verdict) == ("valid", [])
    assert any("exceeds the workers' capacity" in gap["text"] for gap in verdict["gaps"])


def test_one_job_is_lost_if_later_ones_complete(run):
    worker = Worker(redelivery_s=inf)
    verdict = run(worker)
    assert outcome(verdict) == ("invalid", ["lost"])
    assert [each["details"]["element"] for each in verdict["anomalies"]] == [worker.held["element"]]


def test_a_fresh_request_shows_that_the_last_jobs_are_lost_and_not_stalled(run):
    class LosesTail(Worker):
        is_healed = False

        def enqueue(self, key, element):
            if self.is_healed or sum(map(len, self.jobs.values())) < 5:
                super().enqueue(key, element)

        def healed(self):
            self.is_healed = True

    verdict = run(LosesTail(), kills=(0.5,), condition="", time_limit=2, attributes={"convergence_timeout_s": 4})
    assert outcome(verdict) == ("invalid", ["lost"])


def test_a_job_may_be_redelivered_just_inside_the_limit(run):
    assert outcome(run(Worker(redelivery_s=LIMIT_S - 0.1))) == ("valid", [])


@pytest.mark.parametrize("phase", ["main", "healing", "final reads"])
def test_a_run_that_is_interrupted_before_the_limit_is_unknown(run, phase):
    worker = Worker(redelivery_s=inf)
    assert outcome(run(worker, stop_in=phase, attributes={"convergence_timeout_s": 30})) == ("unknown", [])


@pytest.mark.parametrize("phase", ["restarting all nodes", "reads after restart"])
def test_an_interruption_after_the_limit_changes_nothing(run, phase):
    assert outcome(run(Worker(stuck=True), stop_in=phase, final_restart=True)) == ("invalid", ["stalled"])


def test_an_interrupted_run_still_reports_a_duplicate(run):
    verdict = run(Worker(redelivery_s=inf, copies=2), stop_in="final reads", attributes={"convergence_timeout_s": 30})
    assert outcome(verdict) == ("invalid", ["duplicated"])


@pytest.mark.parametrize("mode", ["eventual", "linearizable"])
def test_at_least_once_allows_duplicates_in_a_set(run, mode):
    assert outcome(run(Worker(copies=2), attributes={"at_least_once": True, "read_modes": (mode,)})) == ("valid", [])


def test_the_final_reads_follow_a_hook_that_fails(run):
    verdict = run(Worker(redelivery_s=inf), attributes={"before_final_reads": never_drains, "startup_timeout_s": 2})
    assert outcome(verdict) == ("invalid", ["lost"])
    assert "before_final_reads() did not succeed" in reasons(verdict)


def test_an_attribute_that_no_workload_uses_gets_a_warning():
    options = {"system": system(Worker(), at_least_once=True, isolation="serializable"), "cluster": "local"}
    assert prepare_plan(options)[1] == "warning: isolation has no effect on the workloads of this run (set)."


def test_an_attribute_of_a_ready_made_client_gets_no_warning():
    options = {"system": FakeSystem(type("Own", (Postgres,), {})), "cluster": "local", "workload": ["register"]}
    assert "no effect" not in prepare_plan(options)[1]


def test_a_convergence_timeout_gets_no_warning_because_restarts_and_cold_data_use_it_too():
    attributes = {"read_modes": ("linearizable",), "startup_timeout_s": 60, "convergence_timeout_s": 5}
    options = {"system": system(Worker(), **attributes), "cluster": "local", "final-restart": True}
    assert "has no effect" not in (prepare_plan(options)[1] or "")


def test_the_first_fault_waits_for_a_worker_that_is_still_starting(run):
    class StartsLate(Worker):
        def enqueue(self, key, element):
            self.free_at = self.free_at or time.monotonic() + 1.5
            super().enqueue(key, element)

    worker = StartsLate(stuck=True)
    verdict = run(worker, kills=(0.1, 0.2), attributes={"convergence_timeout_s": 4})
    assert outcome(verdict) == ("invalid", ["stalled"])
