"""Runs and cancels groups of tasks in any world."""

from __future__ import annotations

import logging
from collections.abc import Collection, Coroutine, Hashable, Mapping
from contextlib import suppress
from typing import Any, TypeVar

from raftstorm.harness.world import Cancelled, Future, Task, World

log = logging.getLogger("raftstorm")

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")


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


async def wait_at_most(world: World, future: Future[Any], seconds: float) -> bool:
    """Waits for a future, but no longer than `seconds`. Returns whether it is done."""
    with suppress(TimeoutError):
        async with world.timeout(seconds):
            await future
    return future.done()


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
