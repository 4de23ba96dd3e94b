"""leases: locks that expire after a time to live.

A slow holder may still believe that it has an expired lock, so the guarantees concern fencing tokens: each is greater
than all earlier ones, and an old token releases nothing. An unreleased lease must also last for its full TTL.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.invariants import FencedLocks, LeaseTimes
from raftstorm.harness.client import Invocation
from raftstorm.harness.generator import Source
from raftstorm.harness.session import Leases
from raftstorm.harness.system import Response
from raftstorm.harness.workload import WorkloadOptions
from raftstorm.workloads.lock import LockGenerator
from raftstorm.workloads.objects import MIN_SUCCESSES, Objects

TTL_S: Final = 1.0


def operations(options: WorkloadOptions, processes: int) -> Source:
    """Generates lock operations. Leases expire, so a key stays usable after an indeterminate outcome."""
    return LockGenerator(after_unknown=None, kept=0.4)


async def call(session: Leases, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "acquire":
        return await session.acquire_for(invocation.key, TTL_S)
    return await session.release(invocation.key, invocation.value)


def promises(options: WorkloadOptions) -> Sequence[Checker]:
    share = options.lease_share
    return (FencedLocks(lease=True), *(() if share is None else (LeaseTimes(TTL_S * share),)))


WORKLOAD: Final = Objects(
    name="leases",
    prefix="lease",
    needs=(Leases,),
    call=call,
    operations=operations,
    promises=promises,
    minimum={"acquire": MIN_SUCCESSES, "release": 3},
)
