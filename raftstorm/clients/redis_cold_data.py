"""The cold data of the Redis client: groups of many small strings, and of one large key of each other type.

Each group has a hash tag, and so a slot, of its own. Before maintenance, some *expendable* strings are deleted.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final, NamedTuple

GROUPS: Final = 32
STRINGS: Final = 1000
"""In each group. As many again are expendable."""
ELEMENTS: Final = 600
"""Too many for the compact encodings."""


class Piece(NamedTuple):
    """The commands that store and read one type of a group. `expected` has the entries that the read must return."""

    write: list[Any]
    read: list[Any]
    expected: list[str]
    in_pairs: bool = False
    is_ordered: bool = False

    def intact(self, reply: list[Any]) -> int:
        """Counts the expected entries of a reply, less any that it should not have."""
        entries = [f"{a} {b}" for a, b in zip(reply[::2], reply[1::2], strict=False)] if self.in_pairs else reply
        if self.is_ordered:
            right = sum(a == b for a, b in zip(entries, self.expected, strict=False))
        else:
            right = len({*entries} & {*self.expected})
        return max(0, right - max(0, len(entries) - len(self.expected)))


def expendable_keys(group: str) -> list[str]:
    return [f"{group}:{number}" for number in range(STRINGS, 2 * STRINGS)]


def pieces(group: str) -> Iterator[tuple[str, Piece]]:
    """`group` is the common start of the keys."""
    keys = [f"{group}:{number}" for number in range(STRINGS)]
    strings = chain.from_iterable((key, f"of {key}") for key in (*keys, *expendable_keys(group)))
    yield "strings", Piece(["MSET", *strings], ["MGET", *keys], [f"of {key}" for key in keys], is_ordered=True)
    numbers = [str(number) for number in range(ELEMENTS)]
    names = [f"e{number}" for number in numbers]
    pairs = [f"{name} {number}" for name, number in zip(names, numbers, strict=True)]
    key = f"{group}:hash"
    fields = chain.from_iterable(zip(names, numbers, strict=True))
    yield "hashes", Piece(["HSET", key, *fields], ["HGETALL", key], pairs, in_pairs=True)
    key = f"{group}:zset"
    scores = chain.from_iterable(zip(numbers, names, strict=True))
    yield "sorted sets", Piece(["ZADD", key, *scores], ["ZRANGE", key, 0, -1], names, is_ordered=True)
    key = f"{group}:set"
    yield "sets", Piece(["SADD", key, *names], ["SMEMBERS", key], names)
    key = f"{group}:list"
    yield "lists", Piece(["RPUSH", key, *names], ["LRANGE", key, 0, -1], names, is_ordered=True)
