"""The batch loop: submit tasks to an executor as capacity allows, and yield results as they complete."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextvars import ContextVar
from typing import Final, Generic, Protocol, Self, TypeVar

from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.storage.errors import StoreError

TICK_S: Final = 0.25
IS_CANCELLED: Final[ContextVar[Callable[[], bool]]] = ContextVar("is_cancelled", default=lambda: False)
"""A long task polls this function to learn that its result is no longer wanted. Executors set it."""


class Task(Protocol):
    """A unit of work in a batch, implemented as a picklable dataclass.

    Executors read its experiment to find the files and node source that it needs."""

    @property
    def experiment(self) -> Experiment: ...


T = TypeVar("T", bound=Task)
R = TypeVar("R")


class WorkerDied(CannotRun):
    def __init__(self, message: str = "A worker process died: it may have run out of memory or time.") -> None:
        super().__init__(message)


class Executor(ABC):
    """Runs up to `capacity` tasks at a time, spread over `machines` machines."""

    capacity: int = 1
    machines: int = 1

    @abstractmethod
    def submit(self, function: Callable[[T], R], task: T) -> Future[R]: ...

    def close(self, *, abort: bool) -> None:  # noqa: B027 - not every executor holds resources
        """Releases the workers. With `abort`, running tasks are abandoned."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.close(abort=error_type is not None)


class BatchRunner(Generic[T, R]):
    """Applies `function` to tasks on an executor.

    `on_error` may turn an error in one task into a result. Without it, the error ends the batch.
    """

    def __init__(
        self, executor: Executor, function: Callable[[T], R], on_error: Callable[[T, RaftstormError], R] | None = None
    ) -> None:
        self.concurrency = executor.capacity
        """The maximum number of running tasks. It may be changed during a batch."""
        self._executor = executor
        self._function = function
        self._on_error = on_error

    def run(self, tasks: Iterable[T], tick: Callable[[], object] = lambda: None) -> Iterator[tuple[T, R]]:
        """Yields each task with its result, in order of completion, calling `tick` while waiting.

        A task is taken only when a worker is free, so a generator can stop the batch depending on earlier results.
        Tasks that have already started are always awaited.
        """
        pending = iter(tasks)
        running: dict[Future[R], T] = {}
        while True:
            while len(running) < self.concurrency and (task := next(pending, None)) is not None:
                running[self._executor.submit(self._function, task)] = task
            if not running:
                return
            wait(running, TICK_S, FIRST_COMPLETED)
            tick()
            for future in [future for future in running if future.done()]:
                task = running.pop(future)
                yield task, self._result(task, future)

    def _result(self, task: T, future: Future[R]) -> R:
        try:
            return future.result()
        except RaftstormError as error:
            if self._on_error is None or isinstance(error, StoreError):  # later tasks could not be stored either
                raise
            return self._on_error(task, error)
