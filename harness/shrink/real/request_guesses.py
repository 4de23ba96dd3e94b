"""Turns the operations around an anomaly into scripts that may show it again.

A guess has a *group* of operations whose requests interleave as recorded. The anomaly's other operations, and the
updates that gave its keys their values, run whole, each at the time of its last request. Until `lay_out` numbers them,
turns are recorded times.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from dataclasses import replace as replace_field
from itertools import count
from random import Random
from string import digits
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.responses import is_redirected
from raftstorm.checkers.events import EventType, EventWithRequests, Request
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.operations.key_access import READ_STEPS, written_keys
from raftstorm.harness.driver.load.turns import turns_of
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.plugins.client import Invocation, Part, keys_of
from raftstorm.harness.schedules import Script, from_timetable
from raftstorm.results.analysis.sent_requests import read_completions
from raftstorm.results.analysis.transcript import wrong_reads
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import mappings

MAX_OPERATIONS: Final = 300
MAX_GROUP: Final = 24
RANDOM_ORDERS: Final = 3
FAULT_S: Final = 0.5
FAULT_INTERVAL_S: Final = 2.0


@dataclass
class Surroundings:
    """An anomaly, and the recorded operations that may have contributed to it."""

    anomaly: StoredAnomaly
    faults: Sequence[Inject]
    """Those that may have caused it, in their recorded order."""
    own: Sequence[Operation]
    keys: Collection[str]
    nearby: Sequence[Operation]
    completions: dict[int, EventWithRequests]
    keeps_nodes: bool
    """False if requests belong on the leader, which may be another node next time."""

    @classmethod
    def read(
        cls, folder: RunFolder, history: History, anomaly: StoredAnomaly, faults: Sequence[Inject]
    ) -> Surroundings:
        own = [op for op in history.operations if op.invoked in anomaly.operations]
        keys = {key for op in own for key in _keys(op)}
        keys = keys & {anomaly.key, *(edge.get("key") for edge in mappings(anomaly.details.get("edges")))} or keys
        end = max((op.returned for op in own), default=0)
        nearby = [op for op in history.operations if op.invoked < end and not keys.isdisjoint(_keys(op))]
        sent = {at: each for at, each in read_completions(folder.history_path, nearby).items() if each.requests}
        own, nearby = ([op for op in some if op.invoked in sent] for some in (own, nearby))
        keeps_nodes = len({op.node for op in nearby}) > 1 and not any(map(is_redirected, history.operations))
        return cls(anomaly, faults, own, keys, nearby, sent, keeps_nodes)

    def guesses(self) -> Iterator[Script]:
        """Yields the cheapest first. A server has executed each request at some time before its response."""
        yield self._script(self.own, _at(lambda: 0))
        if self.faults:  # the reads that follow every script then show the damage
            updates = [self._invocation(op, None, self.keys, updates_only=True) for op in self._updates()]
            early = [each for each in updates if turns_of(each)[0] <= min(op.done_ns for op in self.own)]
            yield from (after_operations(self.faults, some) for some in (early, updates))
        readers = [op for op in self.own if op.invoked in [read[0] for read in wrong_reads(self.anomaly)]]
        groups = [self._overlapping([op]) for op in readers] + [self._overlapping(self.own)]
        groups = [[*self.own], *([op for op in each if op.outcome is not EventType.FAIL] for each in groups), *groups]
        for share in (lambda: 0.0, lambda: 1.0, *[Random(0).random] * RANDOM_ORDERS):
            yield from (self._script(group, _at(share)) for group in groups)
        yield from (self._script(group, _at(lambda: 0), whole=True) for group in groups)

    def _overlapping(self, some: Sequence[Operation]) -> list[Operation]:
        found = [op for op in self.nearby if any(op.invoked < b.returned and b.invoked < op.returned for b in some)]
        return sorted(found, key=lambda op: (op not in some, op.outcome is EventType.FAIL))[:MAX_GROUP]

    def _updates(self) -> list[Operation]:
        done = [op for op in self.nearby if op.outcome is not EventType.FAIL]
        return [op for op in done if {*written_keys(self.completions[op.invoked])} & {*self.keys}][-MAX_OPERATIONS:]

    def _script(self, group: Sequence[Operation], time_of: Callable[[Request], int], *, whole: bool = False) -> Script:
        operations = {op.invoked: self._invocation(op, None, self.keys, updates_only=True) for op in self._updates()}
        operations |= {op.invoked: self._invocation(op, None, self.keys) for op in self.own}
        operations |= {op.invoked: self._invocation(op, time_of, _keys(op) if whole else self.keys) for op in group}
        return Script(operations=tuple(each for each in operations.values() if _keys(each)))

    def _invocation(
        self,
        op: Operation,
        time_of: Callable[[Request], int] | None,
        keys: Collection[str],
        *,
        updates_only: bool = False,
    ) -> Invocation:
        requests, sent = self.completions[op.invoked].requests, op.invoke
        parts = []
        for number in range(requests[-1].part + 1):
            own = [each for each in requests if each.part == number]
            turns = tuple(time_of(each) if time_of else requests[-1].time for each in own)
            parts.append(Part(turns, tuple(name for each in own for name in each.forms)))
        node = op.node if self.keeps_nodes else None
        invocation = Invocation(f=sent.f, key=sent.key, value=sent.value, read=sent.read, node=node, parts=tuple(parts))
        if op.f != "txn":
            return invocation
        steps = sent.value[: len(parts) - 1] or sent.value  # one that failed has not sent them all
        kept = [at for at, (f, key, _) in enumerate(steps) if key in keys and not (updates_only and f in READ_STEPS)]
        is_aborted_by_step = op.outcome is EventType.FAIL and len(steps) - 1 not in kept
        return with_steps(invocation, [*kept, len(steps) - 1] if kept and is_aborted_by_step else kept)


def _at(share: Callable[[], float]) -> Callable[[Request], int]:
    return lambda request: request.time + round(share() * ((request.response_time or request.time) - request.time))


def _keys(op: Operation | Invocation) -> Sequence[str]:
    return keys_of(op.f, op.key, op.value)


def with_steps(txn: Invocation, kept: Sequence[int]) -> Invocation:
    parts = (part for at, part in enumerate(txn.parts, start=-1) if at in kept or not 0 <= at < len(txn.value))
    return replace(txn, value=[txn.value[at] for at in kept], parts=tuple(parts))


def lay_out(script: Script, first_key: int) -> Script:
    """Numbers the turns and the keys, uses as few processes as possible, and puts the faults after the operations."""
    ordered = sorted(script.operations, key=lambda each: turns_of(each)[0])
    requests = sorted((turn, at, nth) for at, each in enumerate(ordered) for nth, turn in enumerate(turns_of(each)))
    numbers = {(at, nth): number for number, (_, at, nth) in enumerate(requests, start=1)}
    keys = sorted({key for each in ordered for key in _keys(each)})
    names = {key: f"{key.rstrip(digits)}{n}" if key[-1] in digits else key for n, key in enumerate(keys, first_key)}
    operations, busy_until = [], dict[int, int]()
    for at, each in enumerate(ordered):
        nth = count()
        parts = tuple(part._replace(turns=tuple(numbers[at, next(nth)] for _ in part.turns)) for part in each.parts)
        value = [[f, names[key], argument] for f, key, argument in each.value] if each.f == "txn" else each.value
        process = next(number for number in count() if busy_until.get(number, 0) < numbers[at, 0])
        operations.append(replace(each, key=names.get(each.key or ""), value=value, parts=parts, process=process))
        busy_until[process] = turns_of(operations[-1])[-1]
    return after_operations(script.faults, operations)


def after_operations(faults: Iterable[Inject], operations: Iterable[Invocation]) -> Script:
    """Returns a script in which the faults follow the operations, one at a time."""
    times_s = count(FAULT_INTERVAL_S, FAULT_INTERVAL_S)
    spans = [
        Span(at_s, at_s + FAULT_S, replace_field(fault, note="")) for fault, at_s in zip(faults, times_s, strict=False)
    ]
    return from_timetable(spans, operations=operations)
