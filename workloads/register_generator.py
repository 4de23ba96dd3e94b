"""Generates operations for the register and follower-reads workloads.

Values never repeat within a key, so each read identifies its write and checking takes O(n log n). The generator tracks
recent values, so that most compare-and-sets can succeed.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import PENDING, Context, Generator, Step, bits
from raftstorm.harness.plugins.generator.from_values import fill

PROCESSES_PER_KEY: Final = 20
"""This exceeds the largest cluster size, so that every node serves every key."""
RECENT_VALUES: Final = 4
ARBITRARY_CAS_SHARE: Final = 0.1
"""The fraction of compare-and-sets that expect an arbitrary earlier value."""
RECENT_CAS_SHARE: Final = 0.15
"""The fraction of compare-and-sets that expect a random recent value."""


class Shares(msgspec.Struct, frozen=True):
    """The fractions of operations that are writes and compare-and-sets. All other operations are reads."""

    write: float
    cas: float = 0.0


class RegisterGenerator(msgspec.Struct, frozen=True):
    """Generates the operations on one key. `recent` holds its latest possible values, newest last."""

    key: str
    mode: str
    shares: Shares
    next_value: int = 1
    recent: tuple[int, ...] = ()
    nodes: int = 0

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        roll, writers = context.rng.fraction(), context.narrow(writer_threads(context.all, self.nodes))
        if roll < self.shares.write and writers.free:
            return self._put(writers, "write", self.next_value)
        if roll < self.shares.write + self.shares.cas and self.recent and writers.free:
            return self._put(writers, "cas", [self._expected(context), self.next_value])
        return fill(Invocation(f="read", key=self.key, read=self.mode), context), self

    def update(self, context: Context, event: Event) -> Generator:
        value = _observed_value(event)
        if value is None or self.recent[-1:] == (value,):
            return self
        others = [known for known in self.recent if known != value]
        recent = (*others, value)[-RECENT_VALUES:]
        return RegisterGenerator(self.key, self.mode, self.shares, self.next_value, recent, self.nodes)

    def _put(self, context: Context, f: str, value: Any) -> Step:
        after = RegisterGenerator(self.key, self.mode, self.shares, self.next_value + 1, self.recent, self.nodes)
        return fill(Invocation(f=f, key=self.key, value=value), context), after

    def _expected(self, context: Context) -> int:
        """Picks the expected value for a compare-and-set: usually the newest value, and sometimes an older one."""
        roll = context.rng.fraction()
        if roll < ARBITRARY_CAS_SHARE:
            return 1 + context.rng.below(self.next_value)
        if roll < ARBITRARY_CAS_SHARE + RECENT_CAS_SHARE:
            return self.recent[context.rng.below(len(self.recent))]
        return self.recent[-1]


@lru_cache(maxsize=64)
def writer_threads(threads: int, nodes: int = 0) -> int:
    """Selects the first half of a thread mask as writers, but at least one for each of the `nodes`.

    A write to an isolated leader blocks its process. Dedicated readers are needed to catch that leader serving stale
    data.
    """
    numbers = list(bits(threads))
    return sum(1 << number for number in numbers[: max(nodes, (len(numbers) + 1) // 2)])


def _observed_value(event: Event) -> int | None:
    """Returns the value that the key had, or may have, according to an event."""
    if event.type in (EventType.INVOKE, EventType.FAIL):
        return None
    value = event.value if event.actual is msgspec.UNSET else event.actual
    if isinstance(value, list):  # a compare-and-set that matched
        value = value[1]
    return value if isinstance(value, int) else None


def registers(
    prefix: str,
    mode: str,
    shares: Shares,
    *,
    keys: int,
    ops_per_key: int,
    processes: int,
    count_failures: bool = True,
    first_key: int = 0,
    nodes: int = 0,
) -> Generator:
    """Generates operations on `keys` registers at a time, named prefix0, prefix1 and so on."""
    per_key = max(PROCESSES_PER_KEY, math.ceil(processes / keys))
    return gen.independent(
        partial(key_name, prefix, first=first_key),
        lambda key: RegisterGenerator(key, mode, shares, nodes=nodes),
        processes_per_key=per_key,
        ops_per_key=ops_per_key,
        keys_at_once=keys,
        count_failures=count_failures,
    )


def key_name(prefix: str, number: int, first: int = 0) -> str:
    return f"{prefix}{first + number}"


@lru_cache(maxsize=4096)
def is_key(prefix: str, key: str | None) -> bool:
    """Returns whether the key consists of this prefix and a number."""
    return key is not None and re.fullmatch(f"{re.escape(prefix)}[0-9]+", key) is not None


def final_reads(prefix: str, mode: str, keys: Sequence[str], *, in_use: int, nodes: int = 0) -> Generator:
    """Generates final reads of the keys in use and an equal number of preceding keys.

    Each key is read through this many `nodes`, or by every process if that is 0."""
    own = [key for key in keys if is_key(prefix, key)]
    reads = [Invocation(f="read", key=key, read=mode) for key in own[-2 * in_use :]]
    return gen.each_node(reads, nodes)
