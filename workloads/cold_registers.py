"""Generates deletes and large values, on registers of their own that are seldom written.

On a busy key, the next write would repair a lost delete or a damaged value before anyone reads it. These keys are
written once, deleted some seconds later, and read for the rest of the run. A few are then written again.

A delete is recorded as a write of null. A large value is recorded as its size in bytes. The client sends a text of that
size, which it derives from the key and the size. A read is recorded as that size only if it returns the text intact.
"""

from __future__ import annotations

from random import Random
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.events import Event
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import PENDING, Context, Generator, Step
from raftstorm.harness.plugins.generator.from_values import fill
from raftstorm.harness.plugins.system import Response
from raftstorm.workloads.client import registers
from raftstorm.workloads.register_generator import key_name, writer_threads

LIVE_KEYS: Final = 20
"""How many keys have a value at once. This bounds the servers' state. It also means that a node which is briefly down
already holds most of the values whose deletes it misses."""
LIFETIME_NS: Final = 3 * NS
"""A key is deleted at this age at the latest, so that even a short run of a slow system has deletes."""
UPDATE_SHARE: Final = 0.5
REWRITE_SHARE: Final = 0.2
"""The share of writes that go to a deleted key."""
LARGE_SHARE: Final = 0.25
LARGE: Final = 1024
"""The size of the smallest large value. Smaller numbers are written as they are."""


class _LiveKey(NamedTuple):
    number: int
    written_ns: int


class ColdRegisters(msgspec.Struct, frozen=True):
    """An immutable generator: `next` returns an operation together with the generator's next state."""

    prefix: str
    mode: str
    deletes: bool
    max_value_bytes: int
    live: tuple[_LiveKey, ...] = ()
    """The keys that have a value, oldest first."""
    used: int = 0
    """How many keys have ever been written. They are numbered from 0."""
    writes: int = 0
    nodes: int = 0

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        writers = context.narrow(writer_threads(context.all, self.nodes))
        if not writers.free or (self.used > 0 and context.rng.fraction() >= UPDATE_SHARE):
            key = key_name(self.prefix, context.rng.below(max(self.used, 1)))
            return fill(Invocation(f="read", key=key, read=self.mode), context), self
        if self._is_delete_due(context.time):
            delete = Invocation(f="write", key=key_name(self.prefix, self.live[0].number))
            return fill(delete, writers), msgspec.structs.replace(self, live=self.live[1:])
        return self._write(context, writers)

    def update(self, context: Context, event: Event) -> Generator:
        return self

    def _is_delete_due(self, now_ns: int) -> bool:
        if not self.deletes or not self.live:
            return False
        return len(self.live) >= LIVE_KEYS or now_ns - self.live[0].written_ns >= LIFETIME_NS

    def _write(self, context: Context, writers: Context) -> Step:
        number = self._key_to_write(context)
        write = Invocation(f="write", key=key_name(self.prefix, number), value=self._value(context))
        other_keys = [key for key in self.live if key.number != number]
        live = (*other_keys, _LiveKey(number, context.time))
        after = msgspec.structs.replace(self, live=live, used=max(self.used, number + 1), writes=self.writes + 1)
        return fill(write, writers), after

    def _key_to_write(self, context: Context) -> int:
        if len(self.live) >= LIVE_KEYS:  # there are no deletes to make room, so the oldest key is overwritten
            return self.live[0].number
        if self.used > LIVE_KEYS and context.rng.fraction() < REWRITE_SHARE:
            return context.rng.below(self.used)
        return self.used  # a new key

    def _value(self, context: Context) -> int:
        if self.max_value_bytes > LARGE and context.rng.fraction() < LARGE_SHARE:
            return int(LARGE * (self.max_value_bytes / LARGE) ** context.rng.fraction())  # each magnitude is as likely
        return 1 + self.writes % (LARGE - 1)


async def call(prefix: str, session: Any, invocation: Invocation, min_index: int) -> Response:
    """Performs an operation on any register. The keys of the cold ones start with `prefix`."""
    key, value = invocation.key, invocation.value
    if key is None or not key.startswith(prefix):
        return await registers(session, invocation, min_index)
    if invocation.f == "read":
        response = await registers(session, invocation, min_index)
        return msgspec.structs.replace(response, value=_recorded_value(key, response.value))
    if invocation.f == "write" and value is None:
        await session.delete(key)
        return Response()  # deleting a missing key need not get a log index of its own
    if invocation.f == "write" and isinstance(value, int) and value >= LARGE:
        written: Response = await session.write(key, large_text(key, value))
        return msgspec.structs.replace(written, value=None)
    return await registers(session, invocation, min_index)


def large_text(key: str, size: int) -> str:
    """Returns ASCII text of this size, which begins with the size and does not compress well."""
    filler = Random(f"{key} {size}").randbytes(size // 2).hex()
    return f"{size}x{filler}"[:size]


def _recorded_value(key: str, value: Any) -> Any:
    if not isinstance(value, str):
        return value
    if value == large_text(key, len(value)):
        return len(value)
    return f"damaged text of {len(value)} characters: {value[:20]}"
