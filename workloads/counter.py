"""counter: additions, subtractions and reads.

The amounts are powers of three, so the digits of a sum show whether each add counted never, once or twice.
With small amounts, a few timeouts could account for any difference.

An eventually consistent counter still uses small amounts, because its checker lists all possible sums.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.invariants import CounterBounds
from raftstorm.checkers.invariants.convergence import ConvergentCounter
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Source
from raftstorm.harness.plugins.session import Counters
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.guarantees import StrongReads
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, half_read, only_converges, read_by_all

AMOUNTS: Final = (1, 2, 3, 5, -1, -2, -3)
POWERS: Final = 16
"""The number of powers in a round. Rounds add and subtract in turn, which keeps the sum within 32 bits."""


def updates(number: int, context: Context) -> Invocation:
    return Invocation(f="add", value=AMOUNTS[context.rng.below(len(AMOUNTS))])


def distinct_updates(number: int, context: Context) -> Invocation:
    rounds, power = divmod(number, POWERS)
    return Invocation(f="add", value=-(3**power) if rounds % 2 else 3**power)


def operations(options: WorkloadOptions, processes: int) -> Source:
    return half_read(gen.numbered(updates if only_converges(options) else distinct_updates), options, processes)


async def call(session: Counters, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "add":
        return await session.counter_add(invocation.key, invocation.value)
    assert invocation.read is not None
    return await session.counter_read(invocation.key, mode=invocation.read, min_index=min_index)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    if only_converges(options):
        return (ConvergentCounter(),)
    return (StrongReads(ObjectLinearizability("counter")), StrongReads(CounterBounds()))


WORKLOAD: Final = KeyedWorkload(
    name="counter",
    prefix="counter",
    needs=(Counters,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"add": MIN_SUCCESSES, "read": MIN_SUCCESSES},
    final_operations=read_by_all,
)
