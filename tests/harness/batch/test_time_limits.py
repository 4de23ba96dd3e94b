"""The pool takes no run to hang while that run is within the limits that the user has set."""

import pytest

from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.pool import time_limit_s
from raftstorm.harness.batch.simulation_task import SimulationTask
from raftstorm.harness.options.experiment import Experiment
from tests.command import command_output
from tests.virtual_time import FakeSystem, Registers

RECOVERY_S = 1200


class Slow(Registers):
    client_ports = (7000,)
    durable = False
    recovery_timeout_s = RECOVERY_S


SYSTEM = FakeSystem(Slow)


def test_a_run_has_time_for_its_check():
    assert time_limit_s(SimulationTask(Experiment(cluster="local", check_timeout=7200))) > 7200


@pytest.mark.virtual_time
def test_a_run_has_time_to_wait_for_its_recovery_limit(monkeypatch):
    def finish(pool, job, finish=ClusterPool._finish):
        limits_s.append(job.limit_s)
        return finish(pool, job)

    limits_s = []
    monkeypatch.setattr(ClusterPool, "_finish", finish)
    options = ["--cluster=local", "--nodes=1", "--nemesis=none", "--workload=register", "--time-limit=1", "--rate=20"]
    _, out, err = command_output("run", f"--system={__file__}:SYSTEM", *options, "--runs=2", "--jobs=2")
    assert min(limits_s) > 2 * RECOVERY_S, out + err
