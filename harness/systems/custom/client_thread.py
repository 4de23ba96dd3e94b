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
from functools import cache
from importlib.machinery import ExtensionFileLoader
from inspect import isawaitable
from logging import Logger
from queue import SimpleQueue
from threading import Thread
from types import BuiltinFunctionType, FrameType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple


class Outcome(NamedTuple):
    """The result of a call. Errors travel as values, since asyncio treats several exception types specially."""

    value: Any = None
    error: BaseException | None = None


class ClientThread:
    """Executes functions in the order of submission, and awaits their results if necessary."""

    def __init__(self) -> None:
        self._jobs: SimpleQueue[tuple[Callable[[], Any], Future[Outcome]] | None] = SimpleQueue()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Future[Any] | None = None
        self._wake = asyncio.Event()
        self._thread = Thread(target=self._serve, name="raftstorm-client", daemon=True)
        self._thread.start()

    def submit(self, function: Callable[[], Any]) -> Future[Outcome]:
        future: Future[Outcome] = Future()
        self._jobs.put((function, future))
        self._call_in_loop(self._wake.set)
        return future

    def cancel(self) -> bool:
        """Cancels the current coroutine. Returns False if the client has only made blocking calls."""
        if self._task is not None:
            self._call_in_loop(self._task.cancel)
        return self._task is not None

    def stop(self) -> None:
        """Ends the thread after the jobs submitted so far."""
        self._jobs.put(None)
        self._call_in_loop(self._wake.set)

    def _call_in_loop(self, callback: Callable[[], object]) -> None:
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is already closed
                self._loop.call_soon_threadsafe(callback)

    def _serve(self) -> None:
        runner = asyncio.Runner()  # creates its loop on first use
        while (job := self._jobs.get()) is not None:
            function, future = job
            if future.set_running_or_notify_cancel():
                future.set_result(self._execute(function, runner))
            while self._loop is not None and self._jobs.empty():
                # Libraries run background tasks, such as keep-alives, between calls.
                self._loop.run_until_complete(self._wake.wait())
                self._wake.clear()
        runner.close()

    def _execute(self, function: Callable[[], Any], runner: asyncio.Runner) -> Outcome:
        try:
            value = function()
            if isawaitable(value):
                self._loop = runner.get_loop()
                self._task = asyncio.ensure_future(value, loop=self._loop)
                value = self._loop.run_until_complete(self._task)
        except BaseException as error:
            return Outcome(error=error)
        return Outcome(value)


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
