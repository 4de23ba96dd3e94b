"""Queues, events and locks that are built from a world's futures, and so behave the same in every world.

Coroutines run one at a time, so only the order of wake-ups matters. Waiters are woken in FIFO order, and one that is
cancelled after being woken passes the wake-up on.
"""

from __future__ import annotations

from collections import deque
from types import TracebackType
from typing import Generic, TypeVar

from raftstorm.harness.world import Future, World

T = TypeVar("T")


class _Waiters:
    def __init__(self, world: World) -> None:
        self._world = world
        self._futures: deque[Future[None]] = deque()

    async def wait(self) -> None:
        future: Future[None] = self._world.future()
        self._futures.append(future)
        try:
            await future
        except BaseException:
            self._leave(future)
            raise

    def wake_one(self) -> None:
        if self._futures:
            self._futures.popleft().set_result(None)

    def wake_all(self) -> None:
        while self._futures:
            self.wake_one()

    def _leave(self, future: Future[None]) -> None:
        if future.done():
            self.wake_one()
        else:
            self._futures.remove(future)


class Queue(Generic[T]):
    """An unbounded FIFO queue."""

    def __init__(self, world: World) -> None:
        self._items: deque[T] = deque()
        self._getters = _Waiters(world)

    def __len__(self) -> int:
        return len(self._items)

    def put(self, item: T) -> None:
        self._items.append(item)
        self._getters.wake_one()

    async def get(self) -> T:
        while not self._items:
            await self._getters.wait()
        return self._items.popleft()


class Event:
    def __init__(self, world: World) -> None:
        self._set = False
        self._waiters = _Waiters(world)

    def is_set(self) -> bool:
        return self._set

    def set(self) -> None:
        self._set = True
        self._waiters.wake_all()

    def clear(self) -> None:
        self._set = False

    async def wait(self) -> None:
        """Returns once the flag has been set, even if it is cleared again before this coroutine runs."""
        if not self._set:
            await self._waiters.wait()


class Lock:
    def __init__(self, world: World) -> None:
        self._held = False
        self._waiters = _Waiters(world)

    def locked(self) -> bool:
        return self._held

    async def __aenter__(self) -> None:
        while self._held:
            await self._waiters.wait()
        self._held = True

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._held, "the lock is not held"
        self._held = False
        self._waiters.wake_one()
