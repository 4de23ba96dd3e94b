"""set: elements are added, removed and looked up, and the whole set is read.

Every add has its own element, so that the history shows which add a read missed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.invariants import SetFull
from raftstorm.checkers.invariants.convergence import ConvergentSet
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Source
from raftstorm.harness.plugins.session import Sets
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.guarantees import EVENTUAL, StrongReads
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, half_read, mode_of, only_converges, read_by_all

REMOVE_SHARE: Final = 0.15
"""Share of the updates that remove an element."""


def updates(number: int, context: Context) -> Invocation:
    if context.rng.fraction() < REMOVE_SHARE:
        return Invocation(f="remove", value=context.rng.below(number + 1))
    return additions(number, context)


def additions(number: int, context: Context) -> Invocation:
    return Invocation(f="add", value=number)


def operations(options: WorkloadOptions, processes: int) -> Source:
    # Without an order of updates, a remove need not affect an add that its node has not seen.
    update = additions if "set_remove" in options.omitted_operations or mode_of(options) == EVENTUAL else updates
    return half_read(gen.numbered(update), options, processes)


async def call(session: Sets, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "add":
        return await session.set_add(invocation.key, invocation.value)
    if invocation.f == "remove":
        return await session.set_remove(invocation.key, invocation.value)
    assert invocation.read is not None
    return await session.set_read(invocation.key, mode=invocation.read, min_index=min_index)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    if only_converges(options):
        return (ConvergentSet(),)
    return (StrongReads(ObjectLinearizability("set")), StrongReads(SetFull()))


WORKLOAD: Final = KeyedWorkload(
    name="set",
    prefix="set",
    needs=(Sets,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"add": MIN_SUCCESSES, "read": MIN_SUCCESSES},
    final_operations=read_by_all,
)
