"""Lets the runs of one command reuse slow results that do not differ between them, such as a resolved compose file.

The search gives each run the results of the earlier ones. They are never stored, because they may contain secrets.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, TypeVar

T = TypeVar("T")

SEARCH_CACHE: Final[ContextVar[dict[str, Any] | None]] = ContextVar("search cache", default=None)
"""It is None outside a search or a series of runs."""
RECORDED_IMAGES: Final = "recorded images"
"""The key under which the cache may have each service's image id, to be used instead of building or pulling."""
BUILDS_VARIABLE: Final = "RAFTSTORM_BUILDS"
"""The runs of a night or a search are processes of their own. They note their builds in this variable's directory."""


@contextmanager
def shared_between_runs(cache: dict[str, Any] | None) -> Iterator[None]:
    token = SEARCH_CACHE.set(cache)
    try:
        yield
    finally:
        SEARCH_CACHE.reset(token)


def once_per_search(inputs: object, compute: Callable[[], T]) -> T:
    """Calls `compute`, unless an earlier run of the same search has done so for equal `inputs`."""
    cache, key = SEARCH_CACHE.get(), repr(inputs)
    if cache is None:
        return compute()
    if key not in cache:
        cache[key] = compute()
    result: T = cache[key]
    return result
