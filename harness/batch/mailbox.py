"""How the pool follows and stops a task that runs a cluster in another process: through two small files.

The pool writes its latest order, and the task its latest status. Both are states rather than messages, so it does not
matter whether the task has started yet, or how often either side looks.
"""

from __future__ import annotations

import gc
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path
from typing import Any, Final, Generic, NamedTuple, Self

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE, shared_between_runs
from raftstorm.harness.batch.executors import R, T
from raftstorm.harness.batch.machine_load import CpuMeter, CpuUse
from raftstorm.harness.errors import BadInput, CannotRun, OutOfCapacity, PluginError, RaftstormError
from raftstorm.harness.run import interrupts
from raftstorm.harness.run.progress import Display, Progress, start_stopwatch
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import write_atomically

POLL_S: Final = 0.2


class Order(IntEnum):
    """Each includes the ones before it."""

    GO_ON = 0
    END_LOAD = 1
    """End the main phase as its time limit would."""
    STOP = 2
    """As at the first interrupt: heal, and check what has been recorded."""
    ABORT = 3


_INTERRUPTS: Final = {Order.STOP: interrupts.TO_STOP, Order.ABORT: interrupts.TO_ABORT}


class TaskStatus(msgspec.Struct, omit_defaults=True):
    phase: str = "starting"
    notices: list[str] = []
    is_building: bool = False
    detail: str = ""
    long_waits_s: float = 0.0

    def __str__(self) -> str:
        return self.detail or self.phase


class Mailbox(NamedTuple):
    directory: Path
    name: str

    def give(self, order: Order) -> None:
        with suppress(StoreError):  # on a full disk, an abandoned task is still killed
            write_atomically(self.directory / f"{self.name}.order", b"%d" % order)

    def order(self) -> Order:
        try:
            return Order(int((self.directory / f"{self.name}.order").read_bytes()))
        except OSError:
            return Order.GO_ON

    def post(self, status: TaskStatus) -> None:
        with suppress(StoreError):
            write_atomically(self.directory / f"{self.name}.status", msgspec.json.encode(status))

    def status(self) -> TaskStatus | None:
        try:
            return msgspec.json.decode((self.directory / f"{self.name}.status").read_bytes(), type=TaskStatus)
        except OSError:
            return None

    def remove(self) -> None:
        for suffix in ("order", "status"):
            (self.directory / f"{self.name}.{suffix}").unlink(missing_ok=True)


class Aborted(CannotRun):
    """Interrupts have ended a task before it had a result."""


class Finished(NamedTuple, Generic[R]):
    result: R
    cpu: CpuUse | None = None
    notices: tuple[str, ...] = ()
    cache: dict[str, Any] | None = None


@dataclass
class _RecordingDisplay:
    progress: Progress
    notices: list[str] = field(default_factory=list)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def refresh(self) -> None:
        self.progress.sample()

    def echo(self, text: str) -> None:
        if self.progress.is_news(text):
            self.notices.append(mask(str(text)))  # the pool may not know this process's secrets

    def status(self) -> TaskStatus:
        progress = self.progress
        return TaskStatus(progress.phase, [*self.notices], progress.is_building, progress.detail, progress.long_waits_s)


@dataclass(frozen=True)
class ClusterCall(Generic[T, R]):
    """The function that a worker process calls for a task of the `ClusterPool`."""

    function: Callable[[T, Display], R]
    mailbox: Mailbox | None = None
    """A Dask worker adds one of its own."""
    cache: dict[str, Any] | None = field(default=None, repr=False)
    """What earlier tasks on this machine have computed (search_cache.py). The task adds to it."""
    is_brief: bool = False
    """True to leave out the details that a run prints when it is the only one."""

    def __call__(self, task: T) -> Finished[R]:
        meter = CpuMeter()
        display = _RecordingDisplay(Progress(now_s=start_stopwatch(), notices=set() if self.is_brief else None))
        try:
            with (
                _portable_errors(),
                interrupts.interruptible(display.echo),
                self._following_orders(display),
                shared_between_runs(self.cache),
            ):
                result = self.function(task, display)
        finally:
            gc.collect()  # a history is full of cycles, and this process seldom collects its oldest objects by itself
        return Finished(result, meter.read(), tuple(display.notices), self.cache)

    @contextmanager
    def _following_orders(self, display: _RecordingDisplay) -> Iterator[None]:
        mailbox = self.mailbox
        if mailbox is None:
            yield
            return
        os.environ.setdefault(BUILDS_VARIABLE, str(mailbox.directory))  # the cache reaches others only at the end
        has_ended = threading.Event()

        def follow() -> None:
            posted = TaskStatus()
            while not has_ended.wait(POLL_S):
                if (status := display.status()) != posted:
                    mailbox.post(status)
                    posted = status
                order = mailbox.order()
                if order is Order.END_LOAD:
                    display.progress.is_out_of_time = True
                interrupts.relay(_INTERRUPTS.get(order, 0))

        thread = threading.Thread(target=follow, daemon=True)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()
            mailbox.post(display.status())  # an error has no notices of its own


@contextmanager
def _portable_errors() -> Iterator[None]:
    """Replaces errors by ones that another process can rebuild, without the secrets that it may not know."""
    try:
        yield
    except KeyboardInterrupt:
        raise Aborted("The run was aborted by a signal.") from None
    except (OutOfCapacity, StoreError):
        raise
    except BadInput as error:
        raise BadInput(mask(str(error))) from None
    except RaftstormError as error:
        raise CannotRun(mask(str(error))) from None
    except Exception as error:
        if not plugins.raised_by_plugin(error):  # only the traceback shows that, and it is lost on the way
            raise
        raise PluginError(mask(f"Error in a plug-in: {plugins.describe(error)}.")) from None
