"""Worker processes: pool size, crashes and cleanup."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress

import pytest

from raftstorm.harness.batch import executors
from raftstorm.harness.batch.executors import ProcessExecutor, WorkerDied
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.simulation_task import SimulationTask
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.interrupts import interruptible
from tests.paths import ROOT

pytestmark = pytest.mark.processes

OWNER = f"""
from {__name__} import Experiment, ProcessExecutor, SimulationTask, pid_or_crash, time
executor = ProcessExecutor(1)
print(executor.submit(pid_or_crash, SimulationTask(Experiment())).result(), flush=True)
time.sleep(60)
"""


def pid_or_crash(trial: SimulationTask) -> int:
    if trial.number == 1:
        os._exit(1)
    return os.getpid()


def test_crashed_worker_loses_only_its_own_task() -> None:
    with ProcessExecutor(2) as executor:
        runner = Pool(executor, pid_or_crash, lambda trial, error: error)
        results = {
            trial.number: result for trial, result in runner.run(SimulationTask(Experiment(), n) for n in range(4))
        }
    assert isinstance(results.pop(1), WorkerDied)
    assert [isinstance(pid, int) and pid != os.getpid() for pid in results.values()] == [True] * 3


def interrupt_twice_and_hang(trial: SimulationTask) -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        os.kill(trial.number, number)
    time.sleep(60)


def test_the_second_interrupt_ends_a_worker_that_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executors, "ABORT_GRACE_S", 0.1)
    executor = ProcessExecutor(1)
    with suppress(KeyboardInterrupt), interruptible(print), executor:
        future = executor.submit(interrupt_twice_and_hang, SimulationTask(Experiment(), os.getpid()))
        [time.sleep(0.05) for _ in range(1200)]
    assert isinstance(future.exception(), WorkerDied)


def hang_unless_first(trial: SimulationTask) -> int:
    time.sleep(60 * trial.number)
    return trial.number


def test_a_task_that_hangs_times_out_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executors, "ABORT_GRACE_S", 0)
    monkeypatch.setattr("raftstorm.harness.batch.pool.time_limit_s", lambda trial: 0 if trial.number else 600)
    with ProcessExecutor(1) as executor:
        pool = Pool(executor, hang_unless_first, lambda trial, error: str(error))
        results = [result for _, result in pool.run(SimulationTask(Experiment(), number) for number in (1, 0))]
    assert results == ["The run timed out after 0 s.", 0]


def test_pool_size_follows_cpu_affinity(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {4, 5, 6}, raising=False)
    with ProcessExecutor() as executor:
        assert executor.capacity == 3


def test_workers_exit_with_their_parent() -> None:
    owner = subprocess.Popen([sys.executable, "-c", OWNER], cwd=ROOT, stdout=subprocess.PIPE)
    assert owner.stdout is not None
    worker = int(owner.stdout.readline())
    owner.send_signal(signal.SIGKILL)
    owner.wait()
    owner.stdout.close()
    until = time.monotonic() + 30
    while _is_running(worker):
        assert time.monotonic() < until
        time.sleep(0.05)


def terminate_fork_server(trial: SimulationTask) -> bool:
    os.kill(os.getppid(), signal.SIGTERM)
    time.sleep(0.2)
    return signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, [])


def test_sigterm_reaches_workers_but_not_their_fork_server() -> None:
    program = OWNER.replace("pid_or_crash", "terminate_fork_server").replace("time.sleep(60)", "")
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True) == "False\n"


def _is_running(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
