"""Long-lived workers: each lives on from task to task, and one that dies costs its own task alone."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time

import pytest

from raftstorm.harness.batch.local_executors import ProcessExecutor, WorkerDied

OWNER = """
import os, time
from raftstorm.harness.batch.local_executors import Workers
if __name__ == "__main__":
    workers = Workers(1)
    print(workers.submit(os.getpid).result(), flush=True)
    time.sleep(60)
"""


def test_one_that_dies_costs_its_own_task() -> None:
    with ProcessExecutor(2) as workers:
        beside = workers.submit(time.sleep, 0.5)
        dies = workers.submit(os._exit, 1)
        with pytest.raises(WorkerDied):
            dies.result()
        assert beside.result() is None
        first, second = (workers.submit(os.getpid).result() for _ in range(2))
        assert os.getpid() not in (first, second)


def test_none_outlives_whoever_started_it() -> None:
    owner = subprocess.Popen([sys.executable, "-c", OWNER], stdout=subprocess.PIPE)
    assert owner.stdout is not None
    worker = int(owner.stdout.readline())
    owner.send_signal(signal.SIGKILL)
    owner.wait()
    owner.stdout.close()
    until = time.monotonic() + 30
    while _runs(worker):
        assert time.monotonic() < until
        time.sleep(0.05)


def _runs(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
