"""Brings things up and down in parallel, in such a way that everything that was begun can be removed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")


async def all_of(works: Sequence[Awaitable[T]]) -> list[T]:
    """All results, or the first exception once all have ended."""
    outcomes = await asyncio.gather(*works, return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            raise outcome
    return [outcome for outcome in outcomes if not isinstance(outcome, BaseException)]


async def to_the_end(work: Awaitable[T]) -> T:
    """Waits for the work to end even when cancelled, so that whatever it creates can be removed."""
    working = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(working)
    except asyncio.CancelledError:
        await asyncio.wait([working])
        with suppress(asyncio.CancelledError):
            working.exception()  # nobody else will look at it
        raise


async def in_thread(function: Callable[..., T], *arguments: Any) -> T:
    """Call a blocking function in a thread, and wait for it to finish even when cancelled."""
    return await to_the_end(asyncio.get_running_loop().run_in_executor(None, function, *arguments))
