"""lock: acquired with a fencing token and released with that token; old tokens are tried too.

If a holder dies with its token, its lock is held forever. So when the outcome of an acquire or a release is unknown,
the key is used for a few more operations, which show that its state no longer changes, and is then replaced by a new
one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.events import OTHER_SESSION, Event, EventType
from raftstorm.checkers.invariants import FencedLocks
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Pending, Rng, Source, Step, fill
from raftstorm.harness.plugins.generator.base import bits
from raftstorm.harness.plugins.session import Locks
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload

AFTER_UNKNOWN: Final = 12
"""The number of further operations on a lock after an indeterminate outcome."""
STALE_RELEASE_PROBABILITY: Final = 0.1
"""The probability that a thread without the lock tries to release it with its previous token."""


class LockGenerator(msgspec.Struct, frozen=True):
    """Generates acquires and releases, including releases with stale tokens, which must have no effect.

    `held` and `had` map holders to their current and last tokens. A holder is a thread, or a process if
    `released_on_crash`.
    """

    held: Mapping[int, int] = {}
    had: Mapping[int, int] = {}
    busy: Mapping[int, int] = {}
    """The time in nanoseconds until which each holder keeps the lock."""
    left: int | None = None
    """The operations remaining until the key is retired, or None while all outcomes are known."""
    after_unknown: int | None = AFTER_UNKNOWN
    """The initial value of `left` after an indeterminate outcome."""
    kept: float = 0.0
    """The probability that a holder acquires again instead of releasing."""
    abandoned: float = 0.0
    """The probability that a new holder never releases the lock, so that it has to expire."""
    busy_s: float = 0.0
    """The longest time for which a holder uses the lock."""
    released_on_crash: bool = False
    """True if a lock dies with its process, so that the process's successor does not hold it."""

    def next(self, context: Context) -> Step:
        if self.left == 0:
            return None
        idle = context.narrow(~self._busy(context))
        if not idle.free:
            return Pending(min(self.busy.values(), default=None)) if idle.free != context.free else PENDING
        thread = idle.some_free_thread()
        after = self._with(left=self.left and self.left - 1)
        return fill(self._turn(self._holder(thread, context), context.rng), context.narrow(1 << thread)), after

    def _turn(self, holder: int, rng: Rng) -> Invocation:
        token = self.held.get(holder)
        if token is None and rng.fraction() < STALE_RELEASE_PROBABILITY:
            token = self.had.get(holder)
        if token is None or rng.fraction() < self.kept:
            return Invocation(f="acquire")
        return Invocation(f="release", value=token)

    def update(self, context: Context, event: Event) -> Generator:
        holder = event.process if self.released_on_crash else context.thread_of(event.process)
        assert isinstance(holder, int), "the nemesis takes no locks"
        others = {other: token for other, token in self.held.items() if other != holder}
        if event.type is EventType.INFO or event.error == OTHER_SESSION:
            return self._with(held=others, left=self.after_unknown if self.left is None else self.left)
        if event.f == "acquire" and event.type is EventType.OK:
            if self.abandoned and context.rng.fraction() < self.abandoned:
                return self._with(held=others)
            busy = self._busy_now(holder, context)
            return self._with(held={**others, holder: event.value}, had={**self.had, holder: event.value}, busy=busy)
        if event.f == "release" and (event.type is EventType.OK or event.error == "not-held"):
            return self._with(held=others)
        return self

    def _holder(self, thread: int, context: Context) -> int:
        return int(context.processes[thread]) if self.released_on_crash else thread

    def _busy(self, context: Context) -> int:
        """Returns the mask of threads that are still in their critical section."""
        if not self.busy:
            return 0
        busy = (
            thread for thread in bits(context.all) if self.busy.get(self._holder(thread, context), 0) > context.time
        )
        return sum(1 << thread for thread in busy)

    def _busy_now(self, holder: int, context: Context) -> Mapping[int, int]:
        """Adds a new lock holder to the `busy` threads, and drops those whose critical section has ended."""
        if not self.busy_s:
            return self.busy
        still = {other: until for other, until in self.busy.items() if until > context.time}
        return {**still, holder: context.time + round(self.busy_s * NS * context.rng.fraction())}

    def _with(self, **changed: Any) -> LockGenerator:
        return msgspec.structs.replace(self, **changed)


def operations(options: WorkloadOptions, processes: int) -> Source:
    return LockGenerator()


async def call(session: Locks, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "acquire":
        return await session.acquire(invocation.key)
    return await session.release(invocation.key, invocation.value)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    return (ObjectLinearizability("fenced-mutex"), FencedLocks())


WORKLOAD: Final = KeyedWorkload(
    name="lock",
    prefix="lock",
    needs=(Locks,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"acquire": MIN_SUCCESSES, "release": 5},
)
