"""Executors: where the pool's tasks run. The ones here use this machine."""

from __future__ import annotations

import os
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import ExitStack
from contextvars import ContextVar
from math import inf
from multiprocessing import connection, parent_process
from multiprocessing.process import BaseProcess
from pathlib import Path
from queue import Empty, LifoQueue
from typing import Any, Final, Protocol, Self, TypeVar

from raftstorm.harness import node_loader
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run import interrupts
from raftstorm.harness.runtime_tuning import tune_process
from raftstorm.python_child import process_pool

TICK_S: Final = 0.25
STDOUT: Final = 1
STDERR: Final = 2
IS_CANCELLED: Final[ContextVar[Callable[[], bool]]] = ContextVar("is_cancelled", default=lambda: False)
"""In the thread that waits for a task, this function tells whether the task has been abandoned."""
PRELOADED: Final = (
    "raftstorm.harness.run.in_memory_check",
    "raftstorm.harness.simulation.record",
    "raftstorm.workloads.client",
)
"""The fork server imports these modules once, on behalf of all workers."""
ABORT_GRACE_S: Final = 30.0
"""How long the worker of an abandoned task has to remove its cluster, before it is killed."""
_CREATION_LOCK: Final = threading.Lock()
_LOADED_NODE: Final = ExitStack()
"""Keeps a worker's node source loaded between tasks, because importing it takes seconds."""


class Task(Protocol):
    """A unit of work for the pool, implemented as a picklable dataclass.

    Executors read its experiment to find the files and node source that it needs. It may also have these attributes:

    extra_s            how long it works beyond one run of its experiment, as a search does
    needs_new_process  True if it loads a user's code that another task may have loaded in another version
    journal            the path of a file to which it appends, and which is of use even if the task does not end
    """

    @property
    def experiment(self) -> Experiment: ...


T = TypeVar("T", bound=Task)
R = TypeVar("R")


class WorkerDied(CannotRun):
    """A task has ended without a result, because its process was killed or has exited."""


class Executor(ABC):
    """Runs up to `capacity` tasks at a time, spread over `machines` machines."""

    capacity: int = 1
    machines: int = 1
    is_remote = False

    @abstractmethod
    def submit(self, function: Callable[[T], R], task: T) -> Future[R]: ...

    def abandon(self, future: Future[Any]) -> None:  # noqa: B027 - an inline task has ended already
        """Ends a task whose result is no longer wanted, if it does not end by itself soon."""

    def close(self, *, abort: bool) -> None:  # noqa: B027 - not every executor holds resources
        """Waits for the running tasks, and releases the workers. With `abort`, it first abandons those tasks."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.close(abort=error_type is not None)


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


class WaitingExecutor(Executor):
    """Has a thread for each task, which waits while another process executes it. The default is one for each CPU."""

    def __init__(self, jobs: int | None = None) -> None:
        self.capacity = jobs or available_cpus()
        self._threads = ThreadPoolExecutor(self.capacity, "batch")
        self._abandoned: dict[Future[Any], threading.Event] = {}
        """It has an event for each task that has not ended."""

    def submit(self, function: Callable[[T], R], task: T) -> Future[R]:
        abandoned = threading.Event()

        def execute() -> R:
            IS_CANCELLED.set(abandoned.is_set)
            return self._execute(function, task)

        future = self._threads.submit(execute)
        self._abandoned[future] = abandoned
        future.add_done_callback(self._abandoned.pop)
        return future

    @abstractmethod
    def _execute(self, function: Callable[[T], R], task: T) -> R: ...

    def abandon(self, future: Future[Any]) -> None:
        if abandoned := self._abandoned.get(future):
            abandoned.set()

    def close(self, *, abort: bool) -> None:
        if abort:
            for future in [*self._abandoned]:
                self.abandon(future)
        self._threads.shutdown(wait=False, cancel_futures=True)
        wait([*self._abandoned])  # unlike joining a thread, this can be interrupted and then repeated


class ProcessExecutor(WaitingExecutor):
    """Runs tasks in long-lived worker processes, which start on first use.

    A worker that dies loses only its own task and is replaced. A shared ProcessPoolExecutor would lose every task.
    """

    def __init__(self, jobs: int | None = None) -> None:
        super().__init__(jobs)
        self._idle: LifoQueue[ProcessPoolExecutor] = LifoQueue()

    def _execute(self, function: Callable[[T], R], task: T) -> R:
        is_reusable = not getattr(task, "needs_new_process", False)
        worker = self._idle_worker() if is_reusable else _create_worker()
        processes: list[BaseProcess] = []
        try:
            future = worker.submit(_call_with_node_source, function, task)
            processes += worker._processes.values()  # Python has no public way to kill a worker before 3.14
            return _wait_or_kill(processes, future)
        except BrokenProcessPool as error:
            is_reusable = False
            worker.shutdown()  # this collects the exit code
            raise WorkerDied(_describe_death(processes[0].exitcode if processes else None)) from error
        finally:
            if is_reusable:
                self._idle.put(worker)
            else:
                worker.shutdown()

    def _idle_worker(self) -> ProcessPoolExecutor:
        try:
            return self._idle.get_nowait()
        except Empty:
            return _create_worker()

    def close(self, *, abort: bool) -> None:
        super().close(abort=abort)
        while not self._idle.empty():
            self._idle.get().shutdown()


def _describe_death(exit_code: int | None) -> str:
    if exit_code is None or exit_code >= 0:
        return "A worker process died."
    number = -exit_code
    hint = " It may have run out of memory." if number == signal.SIGKILL else ""
    return f"A worker process died: it was terminated by signal {number} ({signal.strsignal(number)}).{hint}"


def _wait_or_kill(processes: list[BaseProcess], future: Future[R]) -> R:
    is_abandoned = IS_CANCELLED.get()
    kill_at_s = inf
    while not wait([future], TICK_S).done:
        if is_abandoned():
            kill_at_s = min(kill_at_s, time.monotonic() + ABORT_GRACE_S)
        if time.monotonic() > kill_at_s:
            for process in processes:
                process.kill()
    return future.result()


def _create_worker() -> ProcessPoolExecutor:
    with _CREATION_LOCK:  # the first one starts the fork server
        return process_pool(1, _initialize_worker, PRELOADED, survive_sigterm=True)


def _initialize_worker() -> None:
    tune_process()
    os.setpgid(0, 0)  # a signal to the terminal's processes goes to the parent alone, which decides when workers stop
    os.dup2(STDERR, STDOUT)  # what a client prints must not mix with the command's JSON
    threading.Thread(target=_exit_with_parent, daemon=True).start()


def _exit_with_parent() -> None:
    """Aborts the task and exits when the parent has gone. An idle worker would otherwise wait for tasks forever."""
    parent = parent_process()
    assert parent is not None
    connection.wait([parent.sentinel])
    deadline_s = time.monotonic() + ABORT_GRACE_S
    while interrupts.is_handling_interrupts() and time.monotonic() < deadline_s:
        interrupts.relay(interrupts.TO_ABORT)
        time.sleep(TICK_S)
    os._exit(1)


def _call_with_node_source(function: Callable[[T], R], task: T) -> R:
    """Loads the task's node source if necessary, then runs the task. Raises BadInput if the source does not load."""
    source = task.experiment.node_source
    if node_loader.active_node_source() != (source and str(Path(source).resolve())):
        _LOADED_NODE.close()
        _LOADED_NODE.enter_context(node_loader.use_node_source(task.experiment))
    return function(task)
