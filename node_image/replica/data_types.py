"""The data types that a key can hold besides a plain value. The first command on a key fixes its type.

`value` returns an object's content for reads and snapshots, and the constructor accepts the same form. It is always a
copy, so that responses and cached session results do not change with the object. Sets keep insertion order, so that
equal logs give equal snapshots.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any, ClassVar, Final

Element = str | int
"""Set elements are limited to types whose Python equality matches JSON's. In Python, 1 equals true."""


class Set:
    kind: ClassVar = "set"

    def __init__(self, elements: Iterable[Element] = ()) -> None:
        self.elements: dict[Element, None] = dict.fromkeys(elements)

    def value(self) -> list[Element]:
        return list(self.elements)


class Counter:
    kind: ClassVar = "counter"

    def __init__(self, total: int = 0) -> None:
        self.total = total

    def value(self) -> int:
        return self.total


class Queue:
    """A FIFO queue."""

    kind: ClassVar = "queue"

    def __init__(self, elements: Iterable[Any] = ()) -> None:
        self.elements = deque(elements)

    def value(self) -> list[Any]:
        return list(self.elements)


class List:
    """An append-only list."""

    kind: ClassVar = "list"

    def __init__(self, elements: Iterable[Any] = ()) -> None:
        self.elements = list(elements)

    def value(self) -> list[Any]:
        return list(self.elements)


class Lock:
    """A lock with fencing tokens.

    `holder` is None while the lock is free, and otherwise holds the token and the acquiring session, if any. The token
    is the log index of the acquire, so tokens increase across all locks.
    """

    kind: ClassVar = "lock"

    def __init__(self, holder: dict[str, Any] | None = None) -> None:
        self.holder = holder

    def value(self) -> dict[str, Any] | None:
        return None if self.holder is None else dict(self.holder)


Object = Set | Counter | Queue | List | Lock
OBJECTS: Final[dict[str, type[Object]]] = {kind.kind: kind for kind in (Set, Counter, Queue, List, Lock)}
