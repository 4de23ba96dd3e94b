"""queue: half of the processes add elements, the others take them out; at the end every queue is drained.

No element is added twice, so duplicates and losses are known by their value.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol, cast

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.invariants import TotalQueue
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Source
from raftstorm.harness.plugins.session import Queues
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, halves

DRAINS: Final = 5
"""The maximum number of drain attempts per queue."""
ABANDONED_SHARE: Final = 0.05
"""The fraction of deliveries after which the consumer disconnects instead of acknowledging."""


class AbandonsDeliveries(Protocol):
    async def abandon(self, key: str) -> Response:
        """Receives an element, or None, and disconnects without acknowledging it."""


def enqueues(number: int, context: Context) -> Invocation:
    return Invocation(f="enqueue", value=number)


def deliveries(number: int, context: Context) -> Invocation:
    return Invocation(f="abandon-delivery" if context.rng.fraction() < ABANDONED_SHARE else "dequeue")


def operations(options: WorkloadOptions, processes: int) -> Source:
    put, take = gen.numbered(enqueues), gen.repeat(Invocation(f="dequeue"))
    if "abandon" in options.broker_operations:
        take = gen.numbered(deliveries)
    return halves(put, take, options, processes)


def drain_all(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """Drains each queue until an attempt succeeds. On real nodes, the harness has already emptied it in steps."""
    return [gen.until_ok(gen.phases(*[Invocation(f="drain", key=key)] * DRAINS)) for key in keys]


async def call(session: Queues, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "enqueue":
        return await session.enqueue(invocation.key, invocation.value)
    if invocation.f == "dequeue":
        return await session.dequeue(invocation.key)
    if invocation.f == "abandon-delivery":
        return await cast(AbandonsDeliveries, session).abandon(invocation.key)
    return await session.drain(invocation.key)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    if options.at_least_once:
        return (TotalQueue(at_least_once=True),)
    return (ObjectLinearizability("fifo-queue"), TotalQueue())


WORKLOAD: Final = KeyedWorkload(
    name="queue",
    prefix="queue",
    needs=(Queues,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"enqueue": MIN_SUCCESSES, "dequeue": MIN_SUCCESSES, "drain": 1},
    final_operations=drain_all,
    drains_in_steps=True,
)
