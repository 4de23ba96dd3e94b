"""stream: clients publish to an append-only log, and all readers must see the same order.

Half of the messages have a deduplication id. Some of those are deliberately resent and must be stored once, unless
the system is `at_least_once`. Reads in the main phase go to any replica, which may lag but must not diverge. If the
system has offsets, every process also polls from them, and commits them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.invariants import ExactlyOnce, LogOrder
from raftstorm.checkers.invariants.log_offsets import LogOffsets
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Source, Step
from raftstorm.harness.plugins.session import CommittedOffsets, Offsets, Streams
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.guarantees import STALE
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, final_mode, read_by_all

RESEND_SHARE: Final = 0.2
"""The fraction of sends that repeat a recent message with a deduplication id."""
RECENT_MESSAGES: Final = 10
PROCESSES_PER_READER: Final = 4
"""Only one in this many processes reads, because a read fetches the whole stream."""
COMMIT_SHARE: Final = 0.15
"""The fraction of a consumer's operations that commit an offset. As many read it back."""
FETCH_ATTEMPTS: Final = 100
"""With the back-off after each failure, the final read of a committed offset outlasts an election of ten seconds."""


class StreamSession(Streams, Offsets, CommittedOffsets, Protocol):
    """All methods that the workload may call. Only those of `Streams` are required."""


def sends(number: int, context: Context) -> Invocation:
    """Generates a send operation.

    Even-numbered values carry a deduplication id and may be resent while still in flight.
    """
    if number > 1 and context.rng.fraction() < RESEND_SHARE:
        return Invocation(f="send", value=2 * (max(number // 2 - context.rng.below(RECENT_MESSAGES), 0)))
    return Invocation(f="send", value=number)


class Consumer(msgspec.Struct, frozen=True):
    """Polls one stream from just after a recently polled offset, so that polls through different nodes overlap."""

    mode: str
    commits: bool
    positions: tuple[int, ...] = (0,)

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        draw = context.rng.fraction()
        if self.commits and draw < COMMIT_SHARE and self.positions[-1] > 0:
            invocation = Invocation(f="commit-offset", value=self.positions[-1] - 1)
        elif self.commits and draw < 2 * COMMIT_SHARE:
            invocation = Invocation(f="fetch-offset")
        else:
            position = self.positions[context.rng.below(len(self.positions))]
            invocation = Invocation(f="poll", value=position, read=self.mode)
        return gen.fill(invocation, context), self

    def update(self, context: Context, event: Event) -> Generator:
        if event.f != "poll" or event.type is not EventType.OK:
            return self
        positions = sorted({*self.positions, *(offset + 1 for offset, _ in event.value)})
        return Consumer(self.mode, self.commits, tuple(positions[-RECENT_MESSAGES:]))


def operations(options: WorkloadOptions, processes: int) -> Source:
    mode = options.read_mode or STALE
    reads, others = gen.repeat(Invocation(f="read", read=mode)), gen.numbered(sends)
    if "poll" in options.broker_operations:
        others = gen.mix([others, Consumer(mode, commits="commit_offset" in options.broker_operations)])
    if processes == 1:
        return gen.mix([others, reads])
    readers = max(processes // PROCESSES_PER_READER, 1)
    if readers < len(options.nodes):  # some node would have none
        return gen.mix([others, reads], weights=[PROCESSES_PER_READER - 1, 1])
    return gen.reserve((readers, reads), others)


def final_operations(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """Reads the committed offsets, then each stream, and then each stream through every node, newest first."""
    steps: list[Source] = []
    if "commit_offset" in options.broker_operations:
        steps += [gen.until_ok(gen.phases(*[Invocation(f="fetch-offset", key=key)] * FETCH_ATTEMPTS)) for key in keys]
    steps.append(read_by_all(options, keys))
    for key in reversed(keys):
        for node in options.nodes:
            steps.append(Invocation(f="read", key=key, read=final_mode(options), node=node))
            if "poll" in options.broker_operations:
                steps.append(Invocation(f="poll", key=key, value=0, read=final_mode(options), node=node))
    return steps


async def call(session: StreamSession, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "send":
        name = f"{invocation.key}-{invocation.value}" if invocation.value % 2 == 0 else None
        return await session.publish(invocation.key, invocation.value, name=name)
    if invocation.f == "commit-offset":
        return await session.commit_offset(invocation.key, invocation.value)
    if invocation.f == "fetch-offset":
        return await session.committed_offset(invocation.key)
    assert invocation.read is not None
    if invocation.f == "poll":
        return await session.poll(invocation.key, invocation.value, mode=invocation.read)
    return await session.published(invocation.key, mode=invocation.read, min_index=min_index)


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    checkers: list[Checker] = [ExactlyOnce(at_least_once=options.at_least_once), LogOrder()]
    if "poll" in options.broker_operations:
        checkers.append(LogOffsets(at_least_once=options.at_least_once))
    return checkers


WORKLOAD: Final = KeyedWorkload(
    name="stream",
    prefix="stream",
    needs=(Streams,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"send": MIN_SUCCESSES, "read": MIN_SUCCESSES},
    final_operations=final_operations,
)
