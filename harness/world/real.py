"""The world of real runs: asyncio, the monotonic clock and TCP.

asyncio cancels whatever a cancelled coroutine is awaiting, which would affect other waiters. So each waiter gets its
own future, and tasks are shielded. Connections are asyncio protocols rather than streams, so that a line costs only one
callback and one wake-up.
"""

from __future__ import annotations

import asyncio
import logging
import time
import traceback
from collections import deque
from collections.abc import Coroutine, Generator, Mapping
from contextlib import AbstractAsyncContextManager
from random import Random
from typing import Any, Final, Generic, TypeVar, cast

from raftstorm.harness.world import Disconnected, Future, Unreachable, World
from raftstorm.harness.world.random_streams import stream

T = TypeVar("T")

MAX_LINE_BYTES: Final = 16 * 1024 * 1024
"""A peer that sends a longer line is considered broken."""


class RealWorld(World):
    """A `World` backed by asyncio and TCP. `now()` counts from the moment of construction."""

    def __init__(self, seed: int, direct_routes: Mapping[tuple[str, int], tuple[str, int]] | None = None) -> None:
        self._direct_routes = direct_routes or {}
        """Addresses that `connect` replaces with shorter paths to the same servers."""
        self.seed = seed
        self.mono_base_ns: Final = time.monotonic_ns()
        """CLOCK_MONOTONIC at run time 0."""
        self.wall_base_ns: Final = time.time_ns()
        """The wall clock at run time 0."""
        self._tasks: dict[asyncio.Task[Any], None] = {}
        """The running tasks, which the loop holds only weakly, and those whose exception nobody has received."""

    def now(self) -> int:
        return time.monotonic_ns() - self.mono_base_ns

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def future(self) -> RealFuture[Any]:
        return RealFuture()

    def spawn(self, coroutine: Coroutine[Any, Any, T], *, name: str) -> RealTask[T]:
        task = asyncio.get_running_loop().create_task(coroutine, name=name)
        self._tasks[task] = None
        task.add_done_callback(self._forget_unless_failed)
        return RealTask(task, self._tasks)

    def _forget_unless_failed(self, task: asyncio.Task[Any]) -> None:
        if task.cancelled() or task.exception() is None:
            self._tasks.pop(task, None)

    def cancel_all(self) -> None:
        for task in self._tasks:
            task.cancel()

    def has_unretrieved(self, kind: type[Exception]) -> bool:
        return any(task.done() and not task.cancelled() and isinstance(task.exception(), kind) for task in self._tasks)

    def raise_unretrieved(self) -> None:
        """Raises the exception of a task that nobody has awaited, as the virtual world does at the end of a run."""
        errors = []
        for task in [task for task in self._tasks if task.done()]:
            del self._tasks[task]
            if (error := _log_exception(task)) is not None:
                errors.append(error)
        if errors:
            raise errors[0]

    def timeout(self, seconds: float) -> AbstractAsyncContextManager[Any]:
        return asyncio.timeout(seconds)

    async def wait(self, future: Future[Any], seconds: float) -> bool:
        """A timeout would do, but its cancellation and its exceptions would cost a paced load a tenth of its time."""
        assert isinstance(future, RealFuture)
        if not future.done():
            waiter = future.add_waiter()
            timer = waiter.get_loop().call_later(seconds, _release, waiter)
            try:
                await waiter
            finally:
                timer.cancel()
        return future.done()

    def random(self, name: str) -> Random:
        return stream(self.seed, name)

    async def connect(self, host: str, port: int, *, timeout_s: float) -> LineConnection:
        loop, address = asyncio.get_running_loop(), self._direct_routes.get((host, port), (host, port))
        try:
            async with asyncio.timeout(timeout_s):
                _, connection = await loop.create_connection(LineConnection, *address)
        except TimeoutError:
            raise Unreachable(f"no connection to {host}:{port} within {timeout_s:g} s") from None
        except OSError as error:
            raise Unreachable(f"{host}:{port}: {error.strerror or error}") from error
        return connection


class RealFuture(Generic[T]):
    __slots__ = ("_done", "_error", "_result", "_waiters")

    def __init__(self) -> None:
        self._done = False
        self._result: T | None = None
        self._error: BaseException | None = None
        self._waiters: list[asyncio.Future[None]] = []

    def done(self) -> bool:
        return self._done

    def set_result(self, value: T, /) -> None:
        assert not self._done, "the future is already resolved"
        self._result = value
        self._settle()

    def set_exception(self, error: BaseException, /) -> None:
        assert not self._done, "the future is already resolved"
        self._error = error
        self._settle()

    def _settle(self) -> None:
        self._done = True
        for waiter in self._waiters:
            _release(waiter)
        self._waiters.clear()

    def add_waiter(self) -> asyncio.Future[None]:
        self._waiters.append(asyncio.get_running_loop().create_future())
        return self._waiters[-1]

    def __await__(self) -> Generator[Any, Any, T]:
        if not self._done:
            yield from self.add_waiter()
        if self._error is not None:
            raise self._error
        return cast(T, self._result)


def _release(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)


class RealTask(Generic[T]):
    """An asyncio task that continues when a waiter is cancelled."""

    __slots__ = ("_task", "_unretrieved")

    def __init__(self, task: asyncio.Task[T], unretrieved: dict[asyncio.Task[Any], None]) -> None:
        self._task = task
        self._unretrieved = unretrieved

    def done(self) -> bool:
        return self._task.done()

    def cancel(self) -> object:
        return self._task.cancel()

    def __await__(self) -> Generator[Any, Any, T]:
        try:
            return (yield from asyncio.shield(self._task))
        except Exception:
            self._unretrieved.pop(self._task, None)
            raise


def start_background(coroutine: Coroutine[Any, Any, T], *, name: str) -> asyncio.Task[T]:
    """Starts a task that nobody will await, outside a world. Like a thread, it prints the exception that ends it.

    asyncio alone would report that exception only when the task is collected, and never if it is cancelled first."""
    task = asyncio.get_running_loop().create_task(coroutine, name=name)
    task.add_done_callback(_report_exception)
    return task


def _report_exception(task: asyncio.Task[Any]) -> None:
    if (error := _log_exception(task)) is not None:
        traceback.print_exception(error)


def _log_exception(task: asyncio.Task[Any]) -> BaseException | None:
    error = None if task.cancelled() else task.exception()
    if error is not None:
        error.add_note(f"in the background task {task.get_name()}")
        logging.getLogger("raftstorm").error("a background task failed", exc_info=error)
    return error


class LineConnection(asyncio.Protocol):
    """A TCP connection with one reader at a time. Its buffer stays small, since servers only respond to requests."""

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None
        self._lines: deque[bytes] = deque()
        self._partial_line = b""
        self._broken: str | None = None
        self._reader: asyncio.Future[None] | None = None

    def send(self, line: bytes) -> None:
        transport = self._transport
        if self._broken is not None or transport is None or transport.is_closing():
            raise Disconnected(self._broken or "closed")
        transport.write(line)

    async def receive(self) -> bytes:
        while not self._lines:
            if self._broken is not None:
                raise Disconnected(self._broken)
            await self._wait_for_data()
        return self._lines.popleft()

    async def receive_some(self) -> bytes:
        while not self._lines and not self._partial_line:
            if self._broken is not None:
                raise Disconnected(self._broken)
            await self._wait_for_data()
        data = b"".join((*self._lines, self._partial_line))
        self._lines.clear()
        self._partial_line = b""
        return data

    def close(self) -> None:
        self._break("closed")
        if self._transport is not None:
            self._transport.abort()

    async def _wait_for_data(self) -> None:
        assert self._reader is None, "another coroutine is already receiving"
        self._reader = asyncio.get_running_loop().create_future()
        try:
            await self._reader
        finally:
            self._reader = None

    def _wake(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)

    def _break(self, reason: str) -> None:
        if self._broken is None:
            self._broken = reason
        self._wake()

    # asyncio.Protocol callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        self._lines.extend([line + b"\n" for line in lines])
        self._wake()
        if len(self._partial_line) > MAX_LINE_BYTES:
            self._break(f"a line of more than {MAX_LINE_BYTES} bytes")
            self.close()

    def connection_lost(self, error: Exception | None) -> None:
        self._break(str(error) if error is not None else "closed by the peer")
