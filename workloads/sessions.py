"""sessions: requests are deliberately retried and must take effect exactly once.

Each request appends an element to a list. Any process may resend it with the same id through its own node:
concurrently, after a response, after a timeout or after a leader change. Every attempt is a separate operation in the
history.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.cluster.responses import STALE_SEQUENCE
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.invariants import ExactlyOnce, SetFull
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.harness.plugins.client import ClientFactory, Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Rng, Source, Step, fill
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import CommandId, Retries, Transactions
from raftstorm.harness.plugins.system import Indefinite, Refused, Response, System
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.client import client_factory
from raftstorm.workloads.guarantees import StrongReads
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, half_read, read_by_all

RETRY_SHARE: Final = 0.6
"""The fraction of sends that are retries. Half of those repeat an indeterminate request, if there is one."""
RECENT_REQUESTS: Final = 12
"""The number of recent requests per key that may be retried."""
MAX_INDETERMINATE: Final = 6
OWN_SESSION_INTERVAL: Final = 3
"""One in this many requests uses the process's own session, whose next command makes it stale. The others get separate
sessions and can be retried at any time.
"""


class RetryGenerator(msgspec.Struct, frozen=True):
    """Generates new and repeated requests for one key."""

    number: int = 0
    indeterminate: tuple[int, ...] = ()
    """The requests with an indeterminate outcome, newest last."""

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        if self.number and context.rng.fraction() < RETRY_SHARE:
            return fill(Invocation(f="add", value=self._choose_retry(context.rng)), context), self
        return fill(Invocation(f="add", value=self.number), context), RetryGenerator(
            self.number + 1, self.indeterminate
        )

    def _choose_retry(self, rng: Rng) -> int:
        if self.indeterminate and rng.fraction() < 0.5:
            return self.indeterminate[rng.below(len(self.indeterminate))]
        return self.number - 1 - rng.below(min(self.number, RECENT_REQUESTS))

    def update(self, context: Context, event: Event) -> Generator:
        if event.f != "add" or event.type not in (EventType.OK, EventType.INFO):
            return self
        others = tuple(request for request in self.indeterminate if request != event.value)
        now = (*others, event.value) if event.type is EventType.INFO else others
        return RetryGenerator(self.number, now[-MAX_INDETERMINATE:])


def operations(options: WorkloadOptions, processes: int) -> Source:
    return half_read(RetryGenerator(), options, processes)


class RetryingCaller:
    """Sends requests and remembers their ids, so that any process in the run can retry them."""

    def __init__(self) -> None:
        self._numbers: dict[tuple[str | None, int], CommandId] = {}

    async def call(self, session: Any, invocation: Invocation, min_index: int) -> Response:
        if invocation.f == "read":
            response: Response = await session.read(invocation.key, mode=invocation.read, min_index=min_index)
            return Response(value=response.value or [], log_index=response.log_index)
        return await self._send(session, (invocation.key, invocation.value))

    async def _send(self, session: Any, request: tuple[str | None, int]) -> Response:
        key, element = request
        if request not in self._numbers:
            own = None if element % OWN_SESSION_INTERVAL == 0 else f"{session.session}-{key}-{element}"
            self._numbers.setdefault(request, await session.next_number(own))
        number = self._numbers[request]
        try:
            response = await session.numbered(number).transact([["append", key, element]])
        except Indefinite as error:
            raise (Refused(STALE_SEQUENCE) if str(error) == STALE_SEQUENCE else error) from error
        return Response(value=element, log_index=response.log_index, session=number.session)


class SessionsWorkload(KeyedWorkload):
    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(system, nodes, RetryingCaller().call, timeout_s=options.call_timeout_s)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    """Creates checkers that treat the list as a set, in which a repeated add has no effect."""
    linearizable, full = ObjectLinearizability("set"), SetFull()
    return (StrongReads(linearizable), StrongReads(full), StrongReads(ExactlyOnce(request="add")))


WORKLOAD: Final = SessionsWorkload(
    name="sessions",
    prefix="session",
    needs=(Transactions, Retries),
    call=RetryingCaller().call,
    operations=operations,
    checkers=create_checkers,
    minimum={"add": MIN_SUCCESSES, "read": MIN_SUCCESSES},
    final_operations=read_by_all,
)
