"""Runs a user's client on its own thread, where it cannot block the harness.

Asyncio clients get a thread too, with a private event loop, because a coroutine can block or ignore cancellation. The
threads are daemons and are never joined, so a stuck call delays neither the run nor the exit of the process.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import cache, lru_cache, partial
from importlib.machinery import ExtensionFileLoader
from inspect import isawaitable
from logging import Logger
from math import inf
from queue import SimpleQueue
from threading import Thread
from types import BuiltinFunctionType, FrameType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

_PLAIN: Final = frozenset({type(None), bool, int, str, list})
"""Asking whether a value is awaitable is slow, and these are not."""


class CallResult(NamedTuple):
    """The result of a call. Errors travel as values, since asyncio treats several exception types specially."""

    value: Any = None
    error: BaseException | None = None


class Job:
    """A call that the harness's loop awaits. A concurrent future with `asyncio.timeout` costs several times as much."""

    __slots__ = ("deadline", "function", "is_running", "outcome")

    def __init__(self, function: Callable[[], Any], outcome: asyncio.Future[CallResult], deadline: float) -> None:
        self.function, self.outcome, self.deadline = function, outcome, deadline
        self.is_running = False


class _Mailbox:
    """Carries outcomes to one event loop. Waking it takes three system calls, so those that wait share one wake-up."""

    def __init__(self) -> None:
        self._outcomes: deque[tuple[Job, CallResult]] = deque()
        self._is_announced = False

    def post(self, job: Job, outcome: CallResult) -> None:
        self._outcomes.append((job, outcome))
        if not self._is_announced:
            self._is_announced = True
            with suppress(RuntimeError):  # the loop is already closed
                job.outcome.get_loop().call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        self._is_announced = False  # first, so that whatever is posted after the last look gets its own wake-up
        while self._outcomes:
            job, outcome = self._outcomes.popleft()
            if not job.outcome.done():
                job.outcome.set_result(outcome)


@lru_cache(maxsize=1)  # a process has one run at a time. With more, they would only share fewer wake-ups.
def _mailbox_of(loop: asyncio.AbstractEventLoop) -> _Mailbox:
    return _Mailbox()


class ClientThread:
    """Executes functions in the order of submission, and awaits their results if necessary."""

    def __init__(self) -> None:
        self._jobs: SimpleQueue[Callable[[asyncio.Runner], None] | None] = SimpleQueue()
        self._awaited: deque[Job] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Future[Any] | None = None
        self._wake = asyncio.Event()
        self._thread = Thread(target=self._serve, name="raftstorm-client", daemon=True)
        self._thread.start()

    def submit(self, function: Callable[[], Any]) -> Future[CallResult]:
        """Executes a function whose result no event loop needs to wait for."""
        future: Future[CallResult] = Future()

        def run(runner: asyncio.Runner) -> None:
            if future.set_running_or_notify_cancel():
                future.set_result(self._execute(function, runner))

        self._put(run)
        return future

    def call(self, function: Callable[[], Any], loop: asyncio.AbstractEventLoop, deadline: float) -> Job:
        """Executes a function for the running `loop`. Its outcome raises TimeoutError at that loop's time `deadline`.

        One timer serves many calls, so a finite deadline must not precede that of an earlier call."""
        job = Job(function, loop.create_future(), deadline)
        while self._awaited and self._awaited[0].outcome.done():
            self._awaited.popleft()
        if deadline < inf:
            self._awaited.append(job)
            self._timer = self._timer or loop.call_at(deadline, self._expire, loop)
        self._put(partial(self._run, job, _mailbox_of(loop)))
        return job

    def _expire(self, loop: asyncio.AbstractEventLoop) -> None:
        while self._awaited and (self._awaited[0].outcome.done() or self._awaited[0].deadline <= loop.time()):
            if not (outcome := self._awaited.popleft().outcome).done():
                outcome.set_exception(TimeoutError())
        self._timer = loop.call_at(self._awaited[0].deadline, self._expire, loop) if self._awaited else None

    def _run(self, job: Job, mailbox: _Mailbox, runner: asyncio.Runner) -> None:
        job.is_running = True  # first, so that whoever gives up on the call either sees this, or prevents the call
        outcome = CallResult() if job.outcome.done() else self._execute(job.function, runner)
        job.is_running = False
        mailbox.post(job, outcome)

    def _put(self, job: Callable[[asyncio.Runner], None] | None) -> None:
        self._jobs.put(job)
        if self._loop is not None:
            self._call_in_loop(self._wake.set)

    def cancel(self) -> bool:
        """Cancels the current coroutine. Returns False if the client has only made blocking calls."""
        if self._task is not None:
            self._call_in_loop(self._task.cancel)
        return self._task is not None

    def stop(self) -> None:
        """Ends the thread after the jobs submitted so far."""
        self._put(None)

    def _call_in_loop(self, callback: Callable[[], object]) -> None:
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is already closed
                self._loop.call_soon_threadsafe(callback)

    def _serve(self) -> None:
        runner = asyncio.Runner()  # creates its loop on first use
        while (job := self._jobs.get()) is not None:
            job(runner)
            while self._loop is not None and self._jobs.empty():
                # Libraries run background tasks, such as keep-alives, between calls.
                self._loop.run_until_complete(self._wake.wait())
                self._wake.clear()
        runner.close()

    def _execute(self, function: Callable[[], Any], runner: asyncio.Runner) -> CallResult:
        try:
            value = function()
            if type(value) not in _PLAIN and isawaitable(value):
                self._loop = runner.get_loop()
                self._task = asyncio.ensure_future(value, loop=self._loop)
                value = self._loop.run_until_complete(self._task)
        except BaseException as error:
            return CallResult(error=error)
        return CallResult(value)


# Finds out whether a client uses a library with native code.
#
# Closing such a client during a call is unsafe. psycopg, for example, frees the connection that the waiting call still
# points to, and the whole harness dies of a segmentation fault.


MAX_OBJECTS: Final = 2000
_CODE: Final = (ModuleType, type, FunctionType, BuiltinFunctionType)
_OPAQUE: Final = (*_CODE, FrameType, Logger, asyncio.AbstractEventLoop)
"""These refer to much of the process, most of which the client does not use."""
_OWN_PACKAGE: Final = __name__.partition(".")[0]


def uses_native_code(client: object) -> bool:
    """Returns True if the client refers to a third-party package that has an extension module.

    It looks at the objects that the client holds, and at the globals that its methods name. The stack of the stuck
    call would be more exact, but walking another thread's frames can crash Python 3.11."""
    classes = [each for each in type(client).__mro__ if _package(each) != _OWN_PACKAGE]
    methods = [each for cls in classes for each in vars(cls).values() if isinstance(each, FunctionType)]
    used_globals = [method.__globals__.get(name) for method in methods for name in method.__code__.co_names]
    packages = set(map(_package, _reachable([*vars(client).values(), *used_globals])))
    return any(map(_has_extension, packages - sys.stdlib_module_names))


def _reachable(roots: Iterable[object]) -> Iterator[object]:
    """Yields the nearest objects first, and does not look inside code or the harness's own objects."""
    queue, seen = deque(roots), set[int]()
    while queue and len(seen) < MAX_OBJECTS:
        value = queue.popleft()
        if id(value) not in seen:
            seen.add(id(value))
            yield value
            if not issubclass(type(value), _OPAQUE) and _package(value) != _OWN_PACKAGE:
                queue += gc.get_referents(value)


def _package(value: object) -> str:
    owner: Any = value if issubclass(type(value), _CODE) else type(value)
    name = getattr(owner, "__name__" if isinstance(owner, ModuleType) else "__module__", "")
    return str(name).partition(".")[0]


@cache
def _has_extension(package: str) -> bool:
    """Returns True if a package, or a companion package such as psycopg_binary, has loaded an extension module."""
    return any(
        isinstance(getattr(module, "__loader__", None), ExtensionFileLoader)
        for name, module in sys.modules.copy().items()
        if name == package or name.startswith((f"{package}.", f"{package}_"))
    )
