"""Executors that run tasks on this machine."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import ExitStack
from multiprocessing import connection, parent_process
from pathlib import Path
from queue import LifoQueue
from typing import Final

from raftstorm.harness import node_loader
from raftstorm.harness.batch.runner import IS_CANCELLED, TICK_S, Executor, R, T, WorkerDied
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.interrupts import ABORTS_S, treat_hangup_as_sigterm
from raftstorm.harness.runtime_tuning import tune_process
from raftstorm.python_child import process_pool

PRELOADED: Final = (
    "raftstorm.harness.run.in_memory_check",
    "raftstorm.harness.simulation.record",
    "raftstorm.workloads.client",
)
"""The fork server imports these modules once, on behalf of all workers."""
ABORT_GRACE_S: Final = 15.0
"""How long a worker has after the second interrupt to remove its cluster, before it is killed."""
_LOADED_NODE: Final = ExitStack()
"""Keeps a worker's node source loaded between tasks, because importing it takes seconds."""


def local_executor(jobs: int | None) -> Executor:
    """Returns an executor for simulations. A single job runs inline, so the caller must have loaded the node source."""
    return InlineExecutor() if (jobs or available_cpus()) == 1 else ProcessExecutor(jobs)


class InlineExecutor(Executor):
    """Runs each task in the calling thread, where it can use the terminal and handle signals."""

    def submit(self, function: Callable[[T], R], task: T) -> Future[R]:
        future: Future[R] = Future()
        try:
            future.set_result(function(task))
        except RaftstormError as error:
            future.set_exception(error)
        return future


class ThreadExecutor(Executor):
    """Runs tasks that mostly wait for another process. The default is one thread per available CPU."""

    def __init__(self, jobs: int | None = None) -> None:
        self.capacity = jobs or available_cpus()
        self._aborted = threading.Event()
        self._threads = ThreadPoolExecutor(self.capacity, "batch", IS_CANCELLED.set, (self._aborted.is_set,))

    def submit(self, function: Callable[[T], R], task: T) -> Future[R]:
        return self._threads.submit(self._execute, function, task)

    def _execute(self, function: Callable[[T], R], task: T) -> R:
        return function(task)

    def close(self, *, abort: bool) -> None:
        if abort:
            self._aborted.set()
        self._threads.shutdown(cancel_futures=True)


class ProcessExecutor(ThreadExecutor):
    """Runs simulations in long-lived worker processes, which start on first use.

    A worker that dies loses only its own task and is replaced. A shared ProcessPoolExecutor would lose every task.
    """

    def __init__(self, jobs: int | None = None) -> None:
        super().__init__(jobs)
        self._idle: LifoQueue[ProcessPoolExecutor] = LifoQueue()
        for _ in range(self.capacity):
            self._idle.put(_create_worker())

    def _execute(self, function: Callable[[T], R], task: T) -> R:
        worker = self._idle.get()
        try:
            submitted_s, future = time.monotonic(), worker.submit(_call_with_node_source, function, task)
            while not wait([future], TICK_S).done:
                if any(submitted_s < abort_s < time.monotonic() - ABORT_GRACE_S for abort_s in ABORTS_S):
                    for process in worker._processes.values():  # Python 3.14 has kill_workers()
                        process.kill()
            return future.result()
        except BrokenProcessPool as error:
            worker.shutdown(wait=False)
            worker = _create_worker()
            raise WorkerDied from error
        finally:
            self._idle.put(worker)

    def close(self, *, abort: bool) -> None:
        self._threads.shutdown(wait=not abort, cancel_futures=True)
        while not self._idle.empty():
            self._idle.get().shutdown(wait=not abort)


def _create_worker() -> ProcessPoolExecutor:
    return process_pool(1, _initialize_worker, PRELOADED, survive_sigterm=True)


def _initialize_worker() -> None:
    tune_process()
    treat_hangup_as_sigterm()
    # Ctrl-C reaches every process of the terminal, but the parent decides when workers stop.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_exit_with_parent, daemon=True).start()


def _exit_with_parent() -> None:
    """Exits when the parent does. An idle worker would otherwise wait for tasks forever."""
    parent = parent_process()
    assert parent is not None
    connection.wait([parent.sentinel])
    os._exit(1)


def _call_with_node_source(function: Callable[[T], R], task: T) -> R:
    """Loads the task's node source if necessary, then runs the task. Raises BadInput if the source does not load."""
    source = task.experiment.node_source
    if node_loader.active_node_source() != (source and str(Path(source).resolve())):
        _LOADED_NODE.close()
        _LOADED_NODE.enter_context(node_loader.use_node_source(task.experiment))
    return function(task)
