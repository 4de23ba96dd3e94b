"""Long-lived processes as an executor: each takes one task at a time. One that dies costs the task that it had, and
another takes its place; a pool of the standard library would lose all tasks with it."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from queue import SimpleQueue
from typing import Any, ParamSpec, TypeVar

from raftstorm.harness.batch.runner import begin_worker, server_of_workers

P = ParamSpec("P")
T = TypeVar("T")


class WorkerDied(Exception):
    """The process that had this task."""


class ProcessExecutor(Executor):
    def __init__(self, count: int) -> None:
        self._hands = ThreadPoolExecutor(count, thread_name_prefix="hand")
        self._idle: SimpleQueue[ProcessPoolExecutor] = SimpleQueue()
        for _ in range(count):
            self._idle.put(_worker())

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        return self._hands.submit(self._hand_over, fn, args, kwargs)

    def _hand_over(self, task: Callable[..., T], arguments: tuple[Any, ...], named: dict[str, Any]) -> T:
        """Raises WorkerDied, and what the task raises."""
        worker = self._idle.get()
        try:
            return worker.submit(task, *arguments, **named).result()
        except BrokenProcessPool as error:
            worker.shutdown(wait=False)
            worker = _worker()
            raise WorkerDied from error
        finally:
            self._idle.put(worker)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._hands.shutdown(wait, cancel_futures=cancel_futures)
        while not self._idle.empty():
            self._idle.get().shutdown(wait, cancel_futures=cancel_futures)


def _worker() -> ProcessPoolExecutor:
    """Its process starts with its first task."""
    return ProcessPoolExecutor(1, mp_context=server_of_workers(), initializer=begin_worker)
