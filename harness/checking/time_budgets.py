"""Time limits for checkers, and the process pool that checks keys in parallel."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from raftstorm.checkers.checker import CHECK_TIME_LIMIT_S, Budget
from raftstorm.python_child import process_pool

if TYPE_CHECKING:
    from concurrent.futures import Executor

Budgets = Callable[[], Budget]

OPERATIONS_PER_LIMIT: Final = 100_000
"""By default, each checker gets CHECK_TIME_LIMIT_S for this many operations, and at least that."""
PARALLEL_FROM: Final = 50_000
"""With fewer operations, starting processes costs more time than it saves."""
SAMPLE_THRESHOLD: Final = 1_000
"""With at least this many keys, the first SAMPLE_SIZE are timed in this process before the pool is used."""
SAMPLE_SIZE: Final = 100
MIN_PARALLEL_KEY_S: Final = 0.002
"""Sending keys to another process pays off only if the average key takes longer than this."""
CHUNKS_PER_PROCESS: Final = 16
"""Each process gets its keys in this many parts, so that all processes finish at about the same time."""


@dataclass(frozen=True)
class Deadline:
    """A callable that returns the seconds left until a monotonic deadline.

    It is a class rather than a closure so that it can be pickled."""

    at_s: float

    def __call__(self) -> float:
        return self.at_s - time.monotonic()


@dataclass
class KeyProgress:
    """The number of keys checked so far."""

    done: int = 0
    of: int = 0

    def words(self) -> str:
        """Returns the progress as text, or an empty string if there is only one key."""
        return f"{self.done:,} of {self.of:,} keys" if self.of > 1 else ""


KEY_PROGRESS: Final = KeyProgress()


@contextmanager
def budgets(time_limit_s: float, operations: int, jobs: int | None = None) -> Iterator[Budgets]:
    """Yields a factory for budgets that each expire `time_limit_s` after their creation.

    `jobs` is the number of checking processes. By default, large histories get one per available CPU.
    """
    _set_progress(0, 0)
    if time_limit_s == CHECK_TIME_LIMIT_S:  # run.json does not say whether an option was given
        time_limit_s *= max(1, operations / OPERATIONS_PER_LIMIT)
    if jobs is None:
        jobs = 1 if operations < PARALLEL_FROM else available_cpus()
    if jobs == 1:
        yield lambda: Budget(Deadline(time.monotonic() + time_limit_s), _map_serial, _set_progress)
        return
    with process_pool(jobs, _exit_with_parent) as pool:
        map_keys = partial(_map_parallel, pool, jobs)
        yield lambda: Budget(Deadline(time.monotonic() + time_limit_s), map_keys, _set_progress)


def available_cpus() -> int:
    """Returns the number of CPUs that this process may run on."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def _map_serial(function: Callable[[Any], Any], items: Iterable[Any]) -> Iterator[Any]:
    items = list(items)
    return _with_progress(map(function, items), len(items))


def _map_parallel(pool: Executor, jobs: int, function: Callable[[Any], Any], items: Iterable[Any]) -> Iterator[Any]:
    """Checks keys in the process pool, unless a sample shows that checking them locally is quicker than sending
    them."""
    items = list(items)
    sample = items[:SAMPLE_SIZE] if len(items) >= SAMPLE_THRESHOLD else []
    began = time.monotonic()
    results = [function(item) for item in sample]
    rest = items[len(sample) :]
    if sample and time.monotonic() - began < MIN_PARALLEL_KEY_S * len(sample):
        return _with_progress(chain(results, map(function, rest)), len(items))
    chunk_size = max(1, len(rest) // (CHUNKS_PER_PROCESS * jobs))
    return _with_progress(chain(results, pool.map(function, rest, chunksize=chunk_size)), len(items))


def _set_progress(done: int, of: int) -> None:
    KEY_PROGRESS.done, KEY_PROGRESS.of = done, of


def _with_progress(results: Iterable[Any], of: int) -> Iterator[Any]:
    KEY_PROGRESS.of = of
    for KEY_PROGRESS.done, result in enumerate(results, start=1):
        yield result


def _exit_with_parent() -> None:
    """Makes a worker exit when its parent dies; otherwise it would wait for work forever.

    The fork server and the resource tracker exit with the last worker.
    """
    import threading
    from multiprocessing import parent_process

    parent = parent_process()
    assert parent is not None

    def end() -> None:
        parent.join()
        os._exit(1)

    threading.Thread(target=end, daemon=True).start()
