"""unique-ids: every process generates ids, and all of them must differ."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.invariants import UniqueIds
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Source
from raftstorm.harness.plugins.session import Ids
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload


def operations(options: WorkloadOptions, processes: int) -> Source:
    return gen.repeat(Invocation(f="generate", key=f"ids{options.first_key}"))


async def call(session: Ids, invocation: Invocation, min_index: int) -> Response:
    return await session.generate()


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    return (UniqueIds(),)


WORKLOAD: Final = KeyedWorkload(
    name="unique-ids",
    prefix="ids",
    needs=(Ids,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"generate": MIN_SUCCESSES},
)
