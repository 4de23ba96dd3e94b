"""A map of pending requests, each with its own deadline.

Most requests finish long before their deadline, so the entries are not kept sorted. The map only tracks a lower bound
on the deadlines and scans all entries when it passes. Under steady traffic that is one scan per timeout period.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Generic, TypeVar

T = TypeVar("T")


class DeadlineMap(Generic[T]):
    def __init__(self) -> None:
        self._waiting: dict[int, tuple[float, T]] = {}
        self._earliest = inf
        """A lower bound on all deadlines, in monotonic seconds."""

    def __len__(self) -> int:
        return len(self._waiting)

    def __contains__(self, number: int) -> bool:
        return number in self._waiting

    @property
    def deadline(self) -> float:
        """The time at which to call `pop_expired`, or infinity if the map is empty."""
        return self._earliest if self._waiting else inf

    def add(self, number: int, deadline: float, item: T) -> None:
        self._waiting[number] = (deadline, item)
        self._earliest = min(self._earliest, deadline)

    def pop(self, number: int) -> T | None:
        found = self._waiting.pop(number, None)
        return None if found is None else found[1]

    def pop_expired(self, now: float) -> list[T]:
        """Removes and returns the items whose deadline has passed."""
        if now < self._earliest:
            return []
        late = [number for number, (deadline, _) in self._waiting.items() if deadline <= now]
        items = [self._waiting.pop(number)[1] for number in late]
        self._earliest = min((deadline for deadline, _ in self._waiting.values()), default=inf)
        return items

    def pop_matching(self, predicate: Callable[[T], bool]) -> list[T]:
        """Removes and returns the matching items, oldest first."""
        numbers = [number for number, (_, item) in self._waiting.items() if predicate(item)]
        return [self._waiting.pop(number)[1] for number in numbers]
