"""leases: locks that expire after a time to live.

A slow holder may still believe that it has an expired lock, so the guarantees concern fencing tokens: each is greater
than all earlier ones, and an old token releases nothing. An unreleased lease must also last for its full TTL, and
expire soon afterwards if the leader is stable.

If the system can renew leases, some holders keep theirs for several times its TTL. Only such a lease lives through a
change of leader, which must hand its timer over. Those holders take up most of a lock's time, so every second lock has
none: its lease is usually one that must expire.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final, cast

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.events import OTHER_SESSION, Event, EventType
from raftstorm.checkers.invariants import FencedLocks, LeaseExpiry, LeaseTimes
from raftstorm.checkers.invariants.lease_expiry import GRACE_S
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import ClientFactory, Invocation
from raftstorm.harness.plugins.generator import Context, Generator, Rng, Source
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import Leases, RenewableLeases
from raftstorm.harness.plugins.system import Response, System
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.client import client_factory
from raftstorm.workloads.lock import LockGenerator
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload
from raftstorm.workloads.register_generator import key_name

TTL_S: Final = WorkloadOptions().lease_ttl_s
KEPT: Final = 0.4
ABANDONED: Final = 0.2
RENEWING: Final = 0.5
"""The share of new holders that renew their lease."""
RENEWS_AGAIN: Final = 0.9
RENEWALS_PER_TTL: Final = 3
MINIMUM_WITH_RENEWALS: Final = {"acquire": 5, "release": 1}
"""Locks change hands less often if they are renewed."""


class RenewingGenerator(LockGenerator, frozen=True):
    """Also generates renewals. `renewing` has the threads that renew their lease instead of releasing it."""

    ttl_s: float = TTL_S
    renewing: frozenset[int] = frozenset()

    def _turn(self, holder: int, rng: Rng) -> Invocation:
        if holder in self.renewing:
            return Invocation(f="renew", value=self.held[holder])
        return super()._turn(holder, rng)

    def update(self, context: Context, event: Event) -> Generator:
        holder, rng = context.thread_of(event.process), context.rng
        assert isinstance(holder, int), "the nemesis takes no locks"
        if event.f == "renew" and event.type is not EventType.INVOKE:
            after, renews = self, event.error not in ("not-held", OTHER_SESSION) and rng.fraction() < RENEWS_AGAIN
        elif event.f == "acquire" and event.type is EventType.OK:
            after = cast(RenewingGenerator, super().update(context, event))
            renews = holder in after.held and rng.fraction() < RENEWING
        else:
            return super().update(context, event)
        if not renews:
            return after._with(renewing=self.renewing - {holder})
        next_ns = context.time + round(self.ttl_s / RENEWALS_PER_TTL * NS)
        busy = {other: until for other, until in self.busy.items() if until > context.time} | {holder: next_ns}
        return after._with(renewing=self.renewing | {holder}, busy=busy)


def operations(options: WorkloadOptions, processes: int) -> Source:
    """Generates lock operations. Leases expire, so a key stays usable after an indeterminate outcome."""
    abandoned = 0.0 if options.first_key else ABANDONED  # the next probe would have to wait for the lease to expire
    if options.renews_leases:
        return RenewingGenerator(after_unknown=None, kept=KEPT, abandoned=abandoned, ttl_s=options.lease_ttl_s)
    return LockGenerator(after_unknown=None, kept=KEPT, abandoned=abandoned)


async def call(session: Leases, invocation: Invocation, min_index: int, ttl_s: float = TTL_S) -> Response:
    assert invocation.key is not None
    if invocation.f == "acquire":
        return await session.acquire_for(invocation.key, ttl_s)
    if invocation.f == "renew":
        return await cast(RenewableLeases, session).renew_for(invocation.key, invocation.value, ttl_s)
    return await session.release(invocation.key, invocation.value)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    ttl_s, share = options.lease_ttl_s, options.lease_share
    if share is None:
        return (FencedLocks(lease=True),)
    return (FencedLocks(lease=True), LeaseTimes(ttl_s * share), LeaseExpiry(ttl_s, ttl_s / share + GRACE_S))


class LeaseWorkload(KeyedWorkload):
    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(system, nodes, partial(call, ttl_s=options.lease_ttl_s), timeout_s=options.call_timeout_s)

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        if not options.renews_leases:
            return super().generator(options, processes)
        # Each process has only one key. It would miss its renewals while it waits for another lock.
        per_key = max(2, -(-processes // options.keys))
        sources = [self.operations(each, per_key) for each in (options, replace(options, renews_leases=False))]
        return gen.independent(
            partial(key_name, self.prefix, first=options.first_key),
            lambda key: sources[int(key.removeprefix(self.prefix)) % 2],
            processes_per_key=per_key,
            ops_per_key=options.ops_per_key,
            count_failures=not options.keys_outlive_outages,
        )

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        minimum = MINIMUM_WITH_RENEWALS if options.renews_leases else self.minimum
        return (*self.own_checkers(options), Statistics(minimum))


WORKLOAD: Final = LeaseWorkload(
    name="leases",
    prefix="lease",
    needs=(Leases,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"acquire": MIN_SUCCESSES, "release": 3},
)
