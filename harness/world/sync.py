"""Queues, events and locks that are built from a world's futures, and so behave the same in every world.

Coroutines run one at a time, so only the order of wake-ups matters. Waiters are woken in FIFO order, and one that is
cancelled after being woken passes the wake-up on.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Collection, Coroutine, Hashable, Mapping
from types import TracebackType
from typing import Any, Generic, TypeVar

from raftstorm.harness.world import Cancelled, Future, Task, World

T = TypeVar("T")

log = logging.getLogger("raftstorm")

K = TypeVar("K", bound=Hashable)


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


# Runs and cancels groups of tasks in any world.


async def gather(world: World, coroutines: Mapping[K, Coroutine[Any, Any, T]], *, name: str) -> dict[K, T]:
    """Runs coroutines concurrently. The first exception, in mapping order, is raised only after all have finished."""
    tasks = {key: world.spawn(coroutine, name=f"{name}-{key}") for key, coroutine in coroutines.items()}
    results: dict[K, T] = {}
    errors: list[Exception] = []
    try:
        for key, task in tasks.items():
            try:
                results[key] = await task
            except Exception as error:
                if errors:
                    log.warning("%s-%s failed too", name, key, exc_info=error)
                errors.append(error)
    except BaseException:
        for task in tasks.values():
            task.cancel()
        raise
    if errors:
        raise errors[0]
    return results


async def cancel_all(tasks: Collection[Task[Any]]) -> None:
    """Cancels the tasks and waits for them to finish. Their exceptions are only logged."""
    for task in tasks:
        task.cancel()
    for task in tasks:
        try:
            await task
        except Cancelled:
            pass
        except Exception:
            log.exception("a cancelled task failed")
