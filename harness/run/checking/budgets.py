"""How long checkers may take, and how many processes judge keys."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from raftstorm.checkers.checker import Budget

if TYPE_CHECKING:
    from concurrent.futures import Executor

Budgets = Callable[[], Budget]

TIME_LIMIT_S: Final = 300.0
"""The default limit for each checker."""
PARALLEL_FROM: Final = 50_000
"""With fewer operations, starting processes costs more time than it saves."""
SAMPLE_THRESHOLD: Final = 1_000
"""With more keys, the FIRST are judged here before any is handed to another process."""
SAMPLE_SIZE: Final = 100
MIN_PARALLEL_KEY_S: Final = 0.002
"""If a key takes longer on average, handing it to another process pays."""
CHUNKS_PER_PROCESS: Final = 16
"""Each process gets its keys in this many parts, so that all processes finish at about the same time."""


@dataclass(frozen=True)
class Deadline:
    """Seconds left until a moment of the monotonic clock, which all processes of this machine share. It is an object,
    not a closure, because it is sent to other processes."""

    at_s: float

    def __call__(self) -> float:
        return self.at_s - time.monotonic()


@dataclass
class KeyProgress:
    """Progress: how many of the keys have been judged."""

    done: int = 0
    of: int = 0

    def words(self) -> str:
        """Empty if there is only one key."""
        return f"{self.done:,} of {self.of:,} keys" if self.of > 1 else ""


KEY_PROGRESS: Final = KeyProgress()


@contextmanager
def budgets(time_limit_s: float, operations: int, jobs: int | None = None) -> Iterator[Budgets]:
    """Budgets of `time_limit_s` seconds each, counted from their creation. `jobs`: how many processes judge keys; None:
    one for each processor, if there are enough operations to make that worthwhile."""
    _at_work(0, 0)
    if jobs is None:
        jobs = 1 if operations < PARALLEL_FROM else os.cpu_count() or 1
    if jobs == 1:
        yield lambda: Budget(Deadline(time.monotonic() + time_limit_s), _map_here, _at_work)
        return
    from concurrent.futures import ProcessPoolExecutor
    from multiprocessing import get_context

    _start_helper()
    with ProcessPoolExecutor(jobs, mp_context=get_context("forkserver"), initializer=_end_with_parent) as pool:
        spread = partial(_spread, pool, jobs)
        yield lambda: Budget(Deadline(time.monotonic() + time_limit_s), spread, _at_work)


def _map_here(function: Callable[[Any], Any], items: Iterable[Any]) -> Iterator[Any]:
    items = list(items)
    return _counted(map(function, items), len(items))


def _spread(pool: Executor, jobs: int, function: Callable[[Any], Any], items: Iterable[Any]) -> Iterator[Any]:
    """Distributes keys over the processes of a pool. Handing over a key takes as long as judging a short one, so if
    there are many, the first ones show whether it pays."""
    items = list(items)
    first = items[:SAMPLE_SIZE] if len(items) >= SAMPLE_THRESHOLD else []
    began = time.monotonic()
    answers = [function(item) for item in first]
    rest = items[len(first) :]
    if first and time.monotonic() - began < MIN_PARALLEL_KEY_S * len(first):
        return _counted(chain(answers, map(function, rest)), len(items))
    some = max(1, len(rest) // (CHUNKS_PER_PROCESS * jobs))
    return _counted(chain(answers, pool.map(function, rest, chunksize=some)), len(items))


def _at_work(done: int, of: int) -> None:
    KEY_PROGRESS.done, KEY_PROGRESS.of = done, of


def _counted(answers: Iterable[Any], of: int) -> Iterator[Any]:
    KEY_PROGRESS.of = of
    for KEY_PROGRESS.done, answer in enumerate(answers, start=1):
        yield answer


def _start_helper() -> None:
    """Starts the process that cleans up what a pool has shared. It would print a warning about doing so after a check
    was killed, as if something were wrong. (Warnings are ignored by how they begin.)"""
    from multiprocessing import resource_tracker

    sys.warnoptions.append("ignore:resource_tracker:UserWarning")
    try:
        resource_tracker.ensure_running()
    finally:
        sys.warnoptions.pop()


def _end_with_parent() -> None:
    """Makes a judging process end as soon as its parent is gone, for whatever reason. Otherwise it would wait for more
    work forever. When the last of them ends, so do the server that forked them and its helper."""
    import threading
    from multiprocessing import parent_process

    parent = parent_process()
    assert parent is not None

    def end() -> None:
        parent.join()
        os._exit(1)

    threading.Thread(target=end, daemon=True).start()
