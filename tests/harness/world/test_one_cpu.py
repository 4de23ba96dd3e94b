"""A case that changes how a process is scheduled has a process of its own."""

import asyncio
import os
import subprocess

import pytest

from raftstorm.harness.world import one_cpu
from raftstorm.harness.world.real import RealWorld
from raftstorm.python_child import python_argv

PROGRAM = """
import asyncio, multiprocessing, os, subprocess, sys, threading, time
from raftstorm.harness.world import one_cpu
from raftstorm.harness.world.real import RealWorld

one_cpu.PERIOD_S = 0.01
done = threading.Event()
other = threading.Thread(target=done.wait, daemon=True)
other.start()

def settings():
    return {(len(os.sched_getaffinity(each)), os.sched_getscheduler(each)) for each in (0, other.native_id)}

async def become(is_busy):
    one_cpu.BUSY_SHARE = 0 if is_busy else 100
    while settings() != ({(1, os.SCHED_BATCH)} if is_busy else usual):
        await asyncio.sleep(0.01)

async def main():
    task = asyncio.create_task(one_cpu.use_one_cpu_while_busy(RealWorld(0)))
    await become(True)
    await become(False)
    await become(True)
    child = "import os; print({(len(os.sched_getaffinity(0)), os.sched_getscheduler(0))})"
    assert subprocess.check_output([sys.executable, "-S", "-c", child], text=True).strip() == str(usual)
    await become(True)
    unannounced = multiprocessing.get_context("spawn").Process(target=time.sleep, args=[100], daemon=True)
    unannounced.start()
    await become(False)
    assert {(len(os.sched_getaffinity(unannounced.pid)), os.sched_getscheduler(unannounced.pid))} == usual
    await become(True)
    task.cancel()
    await asyncio.wait([task])
    assert settings() == usual

usual = settings()
asyncio.run(main())
"""


@pytest.mark.processes
@pytest.mark.skipif(os.sched_getscheduler(0) != os.SCHED_OTHER, reason="a policy that the user has chosen is kept")
def test_only_a_busy_harness_is_restricted_and_never_its_children():
    subprocess.run(python_argv("-c", PROGRAM), check=True, timeout=120)


def test_a_system_without_cpu_affinity_is_left_alone(monkeypatch):
    monkeypatch.setattr(one_cpu, "PERIOD_S", 0.001)
    monkeypatch.setattr(one_cpu, "BUSY_SHARE", 0)
    for name in ("sched_getaffinity", "sched_setaffinity", "sched_getscheduler"):  # as on macOS
        monkeypatch.delattr(os, name)

    async def main():
        await asyncio.wait_for(one_cpu.use_one_cpu_while_busy(RealWorld(0)), timeout=10)

    asyncio.run(main())
