"""values-with-ttl: values that expire, are renewed, and take part in transactions.

A server goes wrong where two of these meet: a renewal races with the expiry, or a transaction that rolls back restores
a value without its TTL. So the TTLs are about as long as the pauses between a key's operations. A key is retired soon,
because only its last value shows that an expiry has been forgotten. checkers/invariants/expiring_values.py has the
operations.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Protocol

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.invariants.expiring_values import (
    COMMITTED,
    EXCHANGE,
    ROLL_BACK,
    SAW,
    STORE,
    SWAP,
    ExpiringValues,
    expiry_limit_s,
    ttl_of,
)
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Generator, Source
from raftstorm.harness.plugins.generator.base import PENDING, Step, with_time
from raftstorm.harness.plugins.generator.from_values import fill
from raftstorm.harness.plugins.session import Transactions, ValuesWithTtl
from raftstorm.harness.plugins.system import Refused, Registers, Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.guarantees import LINEARIZABLE
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload

OPERATIONS: Final = 12
"""The number of operations per key."""
SHORT_TTLS_S: Final = (0.02, 0.05, 0.1, 0.2, 0.5, 1.0)
LONG_TTL_S: Final = 3600.0
"""Such a value must not expire, but a later one with a short TTL must."""
TTLS_S: Final = (*SHORT_TTLS_S, LONG_TTL_S, None)
RENEW: Final = "renew"
MIX: Final = (STORE, STORE, STORE, STORE, RENEW, RENEW, SWAP, EXCHANGE, ROLL_BACK, ROLL_BACK, *["read"] * 6)
REREAD_NS: Final = NS // 4
READ: Final = Invocation(f="read", read=LINEARIZABLE)


class _Session(ValuesWithTtl, Transactions, Registers, Protocol): ...


class KeyOperations(msgspec.Struct, frozen=True):
    """Generates the operations of one key. `stored` is the value that it has last tried to store."""

    number: int = 0
    stored: Any = None

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        kind = MIX[context.rng.below(len(MIX))] if self.stored else STORE
        stored, permanent = self.stored, [self.number, None]
        if kind == STORE:
            stored = [self.number, TTLS_S[context.rng.below(len(TTLS_S))]]
        invocation = {
            STORE: Invocation(f=STORE, value=stored),
            RENEW: Invocation(f=STORE, value=stored),
            SWAP: Invocation(f=SWAP, value=[stored, permanent]),
            EXCHANGE: Invocation(f=EXCHANGE, value=permanent),
            ROLL_BACK: Invocation(f=ROLL_BACK, value=permanent),
            "read": READ,
        }[kind]
        return fill(invocation, context), KeyOperations(self.number + 1, stored)

    def update(self, context: Context, event: Event) -> Generator:
        return self


class FinalReads(msgspec.Struct, frozen=True):
    """Reads each key, and again while it has a value that should expire, until that is overdue."""

    waiting: tuple[Invocation, ...]
    limit_s: float
    running: int = 0
    until_ns: int | None = None

    def next(self, context: Context) -> Step:
        if not self.waiting:
            return PENDING if self.running else None
        if not context.free:
            return PENDING
        read = with_time(fill(self.waiting[0], context), max(context.time, self.waiting[0].time))
        return read, replace(self, waiting=self.waiting[1:], running=self.running + 1)

    def update(self, context: Context, event: Event) -> Generator:
        if event.process == NEMESIS or event.type is EventType.INVOKE or not self.running:
            return self
        waiting, until_ns = self.waiting, self.until_ns
        if event.type is EventType.OK and ttl_of(event.value) in SHORT_TTLS_S:
            until_ns = until_ns or event.time + round(self.limit_s * NS) + NS
            if event.time < until_ns:
                waiting += (replace(READ, key=event.key, time=event.time + REREAD_NS),)
        return replace(self, waiting=waiting, running=self.running - 1, until_ns=until_ns)


def operations(options: WorkloadOptions, processes: int) -> Source:
    return gen.limit(OPERATIONS, KeyOperations())


def final_operations(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    limit_s = expiry_limit_s(max(SHORT_TTLS_S), options.lease_share or 1.0)
    return FinalReads(tuple(replace(READ, key=key) for key in keys), limit_s)


async def call(session: _Session, invocation: Invocation, min_index: int) -> Response:
    key, argument = invocation.key, invocation.value
    assert key is not None
    if invocation.f == STORE:
        ttl_s = ttl_of(argument)
        return await (session.write(key, argument) if ttl_s is None else session.write_for(key, argument, ttl_s))
    if invocation.f == SWAP:
        expected, new = argument
        response = await session.cas(key, expected, new)
        return Response(value={SAW: expected if response.matched else response.value}, log_index=response.log_index)
    if invocation.f == EXCHANGE:
        response = await session.transact([["r", key, None], ["w", key, argument]])
        _, _, before = response.value[0]
        return Response(value={SAW: before}, log_index=response.log_index)
    if invocation.f == ROLL_BACK:
        return await _roll_back(session, key, argument)
    return await session.read(key, mode=LINEARIZABLE)


async def _roll_back(session: Transactions, key: str, new: Any) -> Response:
    try:
        await session.transact([["w", key, new], ["at-least", f"{key}/unused", 1]])
    except Refused as refusal:
        if str(refusal) != "condition-failed":
            raise
        return Response(value={COMMITTED: False})
    return Response(value={COMMITTED: True})


WORKLOAD: Final = KeyedWorkload(
    name="values-with-ttl",
    prefix="ttl",
    needs=(ValuesWithTtl, Transactions, Registers),
    call=call,
    operations=operations,
    checkers=lambda options: [ExpiringValues(options.lease_share)],
    minimum={STORE: MIN_SUCCESSES, "read": MIN_SUCCESSES},
    final_operations=final_operations,
)
