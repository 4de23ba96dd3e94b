"""mutex: a renewed lock that is used for mutual exclusion without fencing tokens.

The check is that critical sections never overlap. No expiring lock can guarantee that, because a partitioned or paused
holder learns too late that it has lost the lock (Kleppmann, "How to do distributed locking", 2016; Kingsbury, "Jepsen:
etcd 3.4.3", 2020). This workload demonstrates the problem; `leases` checks what such locks do guarantee.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.invariants import FencedLocks
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Source
from raftstorm.harness.plugins.session import KeptLocks
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.lock import LockGenerator
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload

TTL_S: Final = 2.0
BUSY_S: Final = 6.0
"""The longest critical section. It exceeds the TTL, so partitioned holders often outlast their lock."""


def operations(options: WorkloadOptions, processes: int) -> Source:
    busy_s = 0 if options.first_key else BUSY_S  # a probe releases its lock at once
    return LockGenerator(after_unknown=None, busy_s=busy_s, released_on_crash=True)


async def call(session: KeptLocks, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "acquire":
        return await session.acquire_kept(invocation.key, TTL_S)
    return await session.release(invocation.key, invocation.value)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    return (FencedLocks(released_on_crash=True),)


WORKLOAD: Final = KeyedWorkload(
    name="mutex",
    prefix="mutex",
    needs=(KeptLocks,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    opt_in=True,
    minimum={"acquire": MIN_SUCCESSES, "release": 5},
)
