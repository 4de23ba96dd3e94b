"""Keeps the harness's threads on one CPU while the load makes them as busy as they can be.

Only one thread runs Python code at a time. Each blocking client has a thread, which gives up its turn at every system
call. If the threads are spread over several CPUs, one that waits then takes over at once, with cold caches, about eight
times for each operation. On one CPU, and with a policy under which a thread that wakes up does not displace another,
that happens about twice, and an operation takes a third less time.

A harness that is not that busy is left alone, because it responds sooner if it can use any free CPU. So is one that
finds its CPU taken by another process: it is then no longer that busy.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from functools import cache
from threading import Lock
from typing import Final

import psutil

from raftstorm.harness.world import World

PERIOD_S: Final = 0.2
BUSY_SHARE: Final = 0.8
"""The share of one CPU from which the harness counts as busy."""
NEW_PROCESS_EVENTS: Final = frozenset(
    {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system", "_posixsubprocess.fork_exec"}
)


class _Threads:
    """The threads of this process. A new process would inherit their restriction, so starting one ends it.

    Native code starts processes without an audit event, and so does multiprocessing before Python 3.14. Those are
    released with the threads, which happens as soon as they compete for the CPU."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._all_cpus: set[int] | None = None
        """What the threads could use before they were restricted, or None if they are not."""
        self._own_cpu: set[int] = set()
        self._has_started_process = False
        sys.addaudithook(self._on_audit_event)

    def _on_audit_event(self, event: str, arguments: tuple[object, ...]) -> None:
        if event in NEW_PROCESS_EVENTS:
            self._has_started_process = True
            self.release()

    def restrict(self) -> None:
        with self._lock:
            if self._has_started_process:  # it may not have been created yet
                self._has_started_process = False
            elif self._all_cpus is None and os.sched_getscheduler(0) == os.SCHED_OTHER:
                self._all_cpus = os.sched_getaffinity(0)
                self._own_cpu = {psutil.Process().cpu_num()}
                _schedule_threads(os.getpid(), self._own_cpu, os.SCHED_BATCH)

    def release(self) -> None:
        with self._lock:
            if self._all_cpus is not None:
                _schedule_threads(os.getpid(), self._all_cpus, os.SCHED_OTHER)
                self._release_descendants(self._all_cpus)
                self._all_cpus = None

    def _release_descendants(self, cpus: set[int]) -> None:
        """One that a user or a fault has restricted has another policy, and stays as it is."""
        for child in psutil.Process().children(recursive=True):
            with suppress(OSError):  # it has ended
                has_policy = os.sched_getscheduler(child.pid) == os.SCHED_BATCH
                if has_policy and os.sched_getaffinity(child.pid) == self._own_cpu:
                    _schedule_threads(child.pid, cpus, os.SCHED_OTHER)


@cache
def _threads() -> _Threads:
    """An audit hook cannot be removed, so it is added only once, and only if it is needed."""
    return _Threads()


def _schedule_threads(pid: int, cpus: set[int], policy: int) -> None:
    """A thread that starts meanwhile inherits the former settings, so this goes on until it finds no new one."""
    done: set[int] = set()
    while threads := set(map(int, os.listdir(f"/proc/{pid}/task"))) - done:
        done |= threads
        for thread in threads:
            with suppress(OSError):  # it has ended, or a sandbox forbids this
                os.sched_setaffinity(thread, cpus)
                os.sched_setscheduler(thread, policy, os.sched_param(0))


async def use_one_cpu_while_busy(world: World) -> None:
    """Runs until it is cancelled, except on a system without CPU affinity, such as macOS."""
    if not hasattr(os, "sched_setaffinity"):
        return
    threads = None
    try:
        while True:
            began_s = time.perf_counter()
            cpu_s = time.process_time()
            await world.sleep(PERIOD_S)
            if time.process_time() - cpu_s >= BUSY_SHARE * max(PERIOD_S, time.perf_counter() - began_s):
                threads = _threads()
                threads.restrict()
            elif threads is not None:
                threads.release()
    finally:
        if threads is not None:
            threads.release()
