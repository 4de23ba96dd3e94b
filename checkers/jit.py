"""A type-preserving decorator that compiles hot loops with numba.

A compiled function uses only numpy arrays, numbers and other compiled functions of its module. Compilation takes about
a second on the first call and is cached in NUMBA_CACHE_DIR, next to the source, or in the user's cache directory. It
pays off only for large histories; small ones use a plain Python version, which is also the reference in tests.

Importing numba takes half a second, so compiled functions live in their own modules, which callers import late.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pickle import UnpicklingError
from typing import Any, ParamSpec, TypeVar

import numba

P = ParamSpec("P")
R = TypeVar("R")


def compiled(function: Callable[P, R]) -> Callable[P, R]:
    """Compiles a function with numba. The compiled function runs without holding the GIL."""
    fast: Callable[P, R] = numba.njit(nogil=True)(function)
    _enable_cache(fast)
    return fast


def _enable_cache(function: Any) -> None:
    """Enables the disk cache. If that is unwritable or corrupt, the function is recompiled instead of raising."""
    with suppress(RuntimeError):  # no writable cache directory
        function.enable_caching()
        function._cache._guard_against_spurious_io_errors = partial(suppress, OSError, EOFError, UnpicklingError)
