"""How many real clusters run at once."""

import os
import time

import pytest

from raftstorm.harness.batch import machine_load
from raftstorm.harness.batch.machine_load import (
    CpuMeter,
    CpuUse,
    RunThroughput,
    affordable_jobs,
    productive_jobs,
)


@pytest.mark.parametrize(
    ("use", "running", "cap", "jobs"),
    [
        pytest.param(CpuUse(2, 0.5, 0.4), 1, None, 2, id="a light run on an idle machine"),
        pytest.param(CpuUse(2, 1.0, 0.4), 1, None, 1, id="a heavy run"),
        pytest.param(CpuUse(2, 0.5, 26.0), 1, None, 1, id="a loaded machine"),
        pytest.param(CpuUse(8, 4.0, 8.0), 8, None, 4, id="the load has risen"),
        pytest.param(CpuUse(64, 2.0, 2.0), 4, None, 8, id="at most twice as many"),
        pytest.param(CpuUse(64, 2.0, 2.0), 4, 5, 5, id="a cap"),
        pytest.param(CpuUse(2, 0.0, 0.0), 1, None, 2, id="nothing measurable"),
    ],
)
def test_affordable_jobs(use, running, cap, jobs):
    assert affordable_jobs(use, running, cap) == jobs


def test_a_search_fills_the_cpus_and_backs_off_when_they_are_saturated():
    assert affordable_jobs(CpuUse(2, 0.9, 3.0), 1, searching=True) == 2
    assert affordable_jobs(CpuUse(2, 1.99, 9.0), 2, searching=True) == 1


def test_the_meter_averages_over_its_lifetime(monkeypatch):
    assert machine_load._busy_cpu_s() > 0
    with monkeypatch.context() as patch:
        patch.setattr(machine_load, "_busy_cpu_s", iter([100.0, 115.0]).__next__)
        patch.setattr(time, "monotonic", iter([20.0, 30.0]).__next__)
        patch.setattr(os, "getloadavg", lambda: (3.0, 0.0, 0.0))
        use = CpuMeter().read()
    assert (use.busy, use.load) == (1.5, 3.0)
    assert [affordable_jobs(CpuUse(2, busy, 3.0), 1, searching=True) for busy in (1.1, 1.4)] == [2, 1]


def test_a_search_grows_faster_than_a_batch():
    assert affordable_jobs(CpuUse(64, 0.5, 0.5), 1, searching=True) == 4


@pytest.mark.parametrize(
    ("runs", "jobs"),
    [
        pytest.param([], 5, id="nothing measured"),
        pytest.param([(3, 60, 300), (4, 50, 300)], 5, id="more clusters do more"),
        pytest.param([(3, 60, 300), (4, 40, 300)], 5, id="the difference may be chance"),
        pytest.param([(3, 30, 150), (3, 30, 150), (4, 30, 300)], 3, id="more clusters do clearly less"),
        pytest.param([(3, 60, 300), (4, 10, 100)], 5, id="too little time to tell"),
        pytest.param([(3, 60, 300), (6, 5, 300)], 5, id="only what the CPUs allow counts"),
    ],
)
def test_a_search_returns_to_the_number_of_clusters_that_completed_most_episodes(runs, jobs):
    assert productive_jobs(5, [RunThroughput(*run) for run in runs]) == jobs


IDLE = CpuUse(available=8, busy=1, load=1)


def limit_with(jobs):
    limit = machine_load.ClusterLimit(8, searching=True)
    limit.jobs = jobs
    return limit


def test_an_overload_drops_one_cluster_and_keeps_it_away_for_a_while(monkeypatch):
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)
    monkeypatch.setattr(machine_load, "available_cpus", lambda: 2)
    limit = limit_with(4)

    limit.back_off(4, may_be_brief=False)
    limit.back_off(3, may_be_brief=False)
    limit.adjust(IDLE, 3)
    assert limit.jobs == 3

    monkeypatch.setattr(time, "monotonic", lambda: 100.0 + machine_load.BACK_OFF_S)
    limit.adjust(IDLE, 3)
    assert limit.jobs == 8

    limit.back_off(4, may_be_brief=False)
    monkeypatch.setattr(time, "monotonic", lambda: 100.0 + 2 * machine_load.BACK_OFF_S)
    limit.adjust(IDLE, 3)
    assert limit.jobs == 3, "the second pause is longer"


def test_an_overload_leaves_a_cluster_for_each_cpu(monkeypatch):
    monkeypatch.setattr(machine_load, "available_cpus", lambda: 2)
    limit = limit_with(3)
    limit.back_off(2, may_be_brief=False)
    assert limit.jobs == 2


def test_an_overload_during_the_start_of_a_cluster_only_prevents_the_next():
    limit = limit_with(5)
    limit.back_off(4, may_be_brief=True)
    assert limit.jobs == 4


def test_a_requested_number_of_clusters_outlasts_an_overload():
    limit = machine_load.ClusterLimit(4, is_fixed=True)
    limit.back_off(4, may_be_brief=False)
    assert limit.jobs == 4
