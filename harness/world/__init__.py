"""`World`, the harness's only access to time, randomness and the network.

Generators, the interpreter, clients, workloads and the nemesis may not import asyncio, time, random, socket or
threading, which a test enforces. They receive a real world (real.py, on asyncio) or a virtual one (virtual.py, a
discrete-event simulation), so the same coroutines run in both. They may await only objects that their world created;
sync.py builds queues and locks from its futures.
"""

from __future__ import annotations

import math
from asyncio import CancelledError as Cancelled
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from random import Random
from types import CoroutineType
from typing import Any, Generic, Protocol, Self, TypeVar

from raftstorm.checkers.units import NS

__all__ = [
    "Background",
    "Cancelled",
    "Connection",
    "Disconnected",
    "Future",
    "Task",
    "Unreachable",
    "World",
]

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class Unreachable(Exception):
    """The connection was refused, or broke before the server's greeting, so no request was sent."""


class Disconnected(Exception):
    """An open connection broke, so sent data may or may not have arrived."""


class Future(Protocol, Generic[T]):
    """A result that is set once and may have many waiters. Cancelling one waiter does not affect the others."""

    def done(self) -> bool: ...
    def set_result(self, value: T, /) -> None: ...
    def set_exception(self, error: BaseException, /) -> None: ...
    def __await__(self) -> Generator[Any, Any, T]: ...


class Task(Protocol, Generic[T_co]):
    """A concurrent coroutine. `cancel` raises Cancelled inside it, but cancelling a waiter does not affect it."""

    def done(self) -> bool: ...
    def cancel(self) -> object: ...
    def __await__(self) -> Generator[Any, Any, T_co]: ...


class Connection(Protocol):
    """A byte stream. Read it either with `receive` or with `receive_some`, not both."""

    def send(self, line: bytes) -> None:
        """Queues bytes for sending, without adding a newline.

        Raises Disconnected if the connection is known to be broken.
        """

    async def receive(self) -> bytes:
        """Returns the next line, including its newline. Raises Disconnected."""

    async def receive_some(self) -> bytes:
        """Returns the bytes that have arrived, waiting for at least one. Raises Disconnected."""

    def close(self) -> None: ...


class World(Protocol):
    """A world inherits `until` and `background`, and implements the rest."""

    def now(self) -> int:
        """Returns the monotonic nanoseconds since the run began."""

    async def sleep(self, seconds: float) -> None: ...

    def future(self) -> Future[Any]: ...

    def spawn(self, coroutine: Coroutine[Any, Any, T], *, name: str) -> Task[T]: ...

    def timeout(self, seconds: float) -> AbstractAsyncContextManager[Any]:
        """Returns a context manager that raises TimeoutError if its body takes longer than `seconds`."""

    async def wait(self, future: Future[Any], seconds: float) -> bool:
        """Waits for a future, but no longer than `seconds`. Returns whether it is done."""

    def random(self, name: str) -> Random:
        """Returns a new RNG that depends only on the seed and `name`."""

    async def connect(self, host: str, port: int, *, timeout_s: float) -> Connection:
        """Opens a TCP connection. Raises Unreachable."""

    async def until(
        self, condition: Callable[[], object], timeout_s: float | None = None, *, every_s: float = 0.02
    ) -> bool:
        """Waits until `condition()` is true. Returns False if it still is not after `timeout_s`.

        The condition is checked at once, then every `every_s`, and a last time at the deadline. It may be a coroutine
        function, whose call the deadline does not interrupt."""
        deadline_ns = math.inf if timeout_s is None else self.now() + timeout_s * NS
        while not await _holds(condition):
            remaining_ns = deadline_ns - self.now()
            if remaining_ns < 1:
                return False
            await self.sleep(min(every_s, remaining_ns / NS))
        return True

    def background(self) -> Background:
        """Returns a scope for tasks that must not outlive a `with` block."""
        return Background(self)


async def _holds(condition: Callable[[], object]) -> bool:
    result = condition()
    return bool(await result if isinstance(result, CoroutineType) else result)


class Background:
    """Tasks that are cancelled, in the order of their start, when a `with` block ends. It does not wait for them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._tasks: list[Task[Any]] = []

    def spawn(self, coroutine: Coroutine[Any, Any, T], *, name: str) -> Task[T]:
        task = self._world.spawn(coroutine, name=name)
        self._tasks.append(task)
        return task

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        for task in self._tasks:
            task.cancel()
