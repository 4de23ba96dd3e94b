"""Keeps what is computed from a large object with that object, so that both are freed together."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import cached_property
from typing import Any, Self, TypeVar, TypeVarTuple

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


class KeepsDerived:
    @cached_property
    def _derived(self) -> dict[Hashable, Any]:
        return {}

    def derived(self, derive: Callable[[Self, *Arguments], T], *arguments: *Arguments) -> T:
        """Calls `derive` once for these arguments. Callers share the result, and must not change it."""
        call = derive, arguments
        if call not in self._derived:
            self._derived[call] = derive(self, *arguments)
        result: T = self._derived[call]
        return result
