"""set: elements are added and removed, and the whole set is read.

Every add has its own element, so that the history shows which add a read missed. If the system is `idempotent`,
adds are repeated, as its real clients would: after an unknown outcome, and sometimes while the first is in progress.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.invariants import SetFull
from raftstorm.checkers.invariants.convergence import ConvergentSet
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.verdict import Result
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Source, Step
from raftstorm.harness.plugins.session import Sets
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.guarantees import EVENTUAL, CheckerWrapper, StrongReads
from raftstorm.workloads.objects import MIN_SUCCESSES, KeyedWorkload, half_read, mode_of, only_converges, read_by_all

REMOVE_SHARE: Final = 0.15
"""Share of the updates that remove an element."""
DUPLICATE_SHARE: Final = 0.2
"""Share of the idempotent adds that are sent twice at once."""


def updates(number: int, context: Context) -> Invocation:
    """Returns the update with this sequence number, which adds that number or removes a random one up to it."""
    if context.rng.fraction() < REMOVE_SHARE:
        return Invocation(f="remove", value=context.rng.below(number + 1))
    return additions(number, context)


def additions(number: int, context: Context) -> Invocation:
    return Invocation(f="add", value=number)


class RepeatedAdditions(msgspec.Struct, frozen=True):
    """An immutable generator of adds: `next` returns an operation together with the generator's next state."""

    number: int = 0
    """The next new element."""
    repeats: tuple[int, ...] = ()
    """The elements to add again before any new one."""

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        if self.repeats:
            repeat = Invocation(f="add", value=self.repeats[0])
            return gen.fill(repeat, context), RepeatedAdditions(self.number, self.repeats[1:])
        add = Invocation(f="add", value=self.number)
        repeats = (self.number,) if context.rng.fraction() < DUPLICATE_SHARE else ()
        return gen.fill(add, context), RepeatedAdditions(self.number + 1, repeats)

    def update(self, context: Context, event: Event) -> Generator:
        if event.f == "add" and event.type is EventType.INFO and event.value not in self.repeats:
            return RepeatedAdditions(self.number, (*self.repeats, event.value))
        return self


def operations(options: WorkloadOptions, processes: int) -> Source:
    if options.idempotent:
        return half_read(RepeatedAdditions(), options, processes)
    # An eventually consistent set gets no removes, because a node may ignore the removal of an element it lacks.
    if mode_of(options) == EVENTUAL or "set_remove" in options.omitted_operations:
        return half_read(gen.numbered(additions), options, processes)
    return half_read(gen.numbered(updates), options, processes)


async def call(session: Sets, invocation: Invocation, min_index: int) -> Response:
    assert invocation.key is not None
    if invocation.f == "add":
        return await session.set_add(invocation.key, invocation.value)
    if invocation.f == "remove":
        return await session.set_remove(invocation.key, invocation.value)
    assert invocation.read is not None
    return await session.set_read(invocation.key, mode=invocation.read, min_index=min_index)


class WithoutDuplicates(CheckerWrapper):
    """Shows a checker each element of a read only once."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        history = replace(recording.history, events=[*map(_deduplicate, recording.history.events)])
        return self.checker.check(replace(recording, history=history), budget)


def _deduplicate(event: Event) -> Event:
    if event.f != "read" or not isinstance(event.value, list | tuple):
        return event
    distinct = {canonical(element): element for element in event.value}
    return msgspec.structs.replace(event, value=list(distinct.values()))


def create_checkers(options: WorkloadOptions) -> Sequence[Checker]:
    def tolerant(checker: Checker) -> Checker:
        return WithoutDuplicates(checker) if options.at_least_once else checker

    if only_converges(options):
        return (tolerant(ConvergentSet()),)
    return (StrongReads(tolerant(ObjectLinearizability("set"))), StrongReads(tolerant(SetFull())))


WORKLOAD: Final = KeyedWorkload(
    name="set",
    prefix="set",
    needs=(Sets,),
    call=call,
    operations=operations,
    checkers=create_checkers,
    minimum={"add": MIN_SUCCESSES, "read": MIN_SUCCESSES},
    final_operations=read_by_all,
    numbered_update="add",
)
