"""Checks that a retried request takes effect at most once, and an acknowledged one exactly once.

Operations with the same value are attempts at one request. Reads list the requests that took effect. The anomalies:

- took-effect-twice: a read contains a request more than once.
- answered-differently: two attempts were acknowledged with different responses or log indexes.
- lost: an acknowledged request is missing from a later read and from every read after that. Once faults have begun,
  reads that may be stale show this only after the final healing.
- never-sent: a read contains a request that had not been sent, or whose attempts all failed.

A request that a read misses but a later read contains is only counted as stale. Other checkers cover staleness.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec
import numpy as np

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import MAX_LISTED, Description, Findings, times
from raftstorm.checkers.invariants.set_full import Outcomes
from raftstorm.checkers.invariants.set_observations import SetObservations
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "A request that is sent several times takes effect once, and its responses agree."
WEAK: Final = ("sequential", "stale", "eventual")
"""The modes of reads that may be stale."""
AT_LEAST_ONCE: Final = "Every acknowledged request takes effect at least once, and no failed one does."


@dataclass(frozen=True)
class ExactlyOnce:
    """Checks that each request took effect at most once, and each acknowledged request exactly once.

    `request` and `read` are operation names.
    """

    request: str = "send"
    read: str = "read"
    name: str = "exactly-once"
    at_least_once: bool = False
    """True allows a request to take effect several times."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        tally = Counter[str]()
        healed_index = _healed_index(recording.history.nemesis)
        for key, operations in by_key(recording.history.operations).items():
            set_operations = list(self._as_set_operations(operations))
            requests = _Requests(key, set_operations, findings, tally)
            requests.check(budget, healed_index, allow_duplicates=self.at_least_once)
        return findings.result(
            self.name,
            AT_LEAST_ONCE if self.at_least_once else GUARANTEE,
            operations=tally["attempts"],
            unknown=_unknown_reason(tally),
            **{name: tally[name] for name in ("requests", "retried", "attempts", "reads", "stale")},
        )

    def _as_set_operations(self, operations: Iterable[Operation]) -> Iterator[Operation]:
        """Presents requests as adds to a set, so that the analysis of set_full.py applies."""
        for op in operations:
            if op.f == self.read:
                yield op if op.f == "read" else msgspec.structs.replace(op, f="read")
            elif op.f == self.request:
                yield msgspec.structs.replace(op, f="add", value=op.invoke.value)


def _healed_index(nemesis: Sequence[Event]) -> int:
    """Returns the index of the event after which no fault keeps a replica behind.

    That is -1 if there was no fault, and PENDING if the faults were never healed."""
    if not any(event.fault for event in nemesis):
        return -1
    return next((event.index for event in nemesis if event.f == HEAL and event.type is EventType.OK), PENDING)


def _unknown_reason(tally: Counter[str]) -> str | None:
    if not tally["reads"]:
        return "there are no reads to show which requests took effect"
    return None if tally["effective"] else "no request was acknowledged or seen"


class _Requests:
    """The requests on one object, treated as additions to a set."""

    def __init__(self, key: str | None, operations: list[Operation], findings: Findings, tally: Counter[str]) -> None:
        self._key = key
        self._operations = operations
        self._findings = findings
        self._tally = tally
        self._attempts: dict[Hashable, list[Operation]] = {}
        for op in operations:
            if op.f == "add":
                self._attempts.setdefault(canonical(op.value), []).append(op)

    def check(self, budget: Budget, healed_index: int, *, allow_duplicates: bool) -> None:
        observations = SetObservations(self._operations, budget)
        outcomes = Outcomes(observations)
        self._count(observations, int(outcomes.stale.sum()))
        if not allow_duplicates:
            for attempts in self._attempts.values():
                self._check_responses(attempts)
            for read in observations.repeated:
                self._report_duplicate(read)
        for element, read in observations.unexpected.values():
            text = (
                f"process {read.process} read {at(read.done_ns)} that the request {value(element)} took effect, "
                "but it had not been sent or had failed"
            )
            self._findings.report("never-sent", text, read, key=self._key, request=element)
        self._check_losses(observations, outcomes, healed_index)

    def _check_losses(self, observations: SetObservations, outcomes: Outcomes, healed_index: int) -> None:
        """Reports the requests that disappeared for good, unless only stale reads can have missed them."""
        reads = (op for op in self._operations if op.f == "read" and op.outcome is EventType.OK)
        fresh_reads = (
            op for op in reads if op.invoke.read not in WEAK or (op.invoked > healed_index and not op.invoke.probe)
        )
        last_fresh_read = max((op.invoked for op in fresh_reads), default=-1)
        # These arrays have one entry for each of the `requests`.
        requests = list(observations.numbers)
        took_effect_before = observations.known < last_fresh_read
        unseen_since = observations.last_seen < last_fresh_read
        for position in np.flatnonzero(outcomes.lost & took_effect_before & unseen_since).tolist():
            self._report_lost(self._attempts[requests[position]], int(observations.last_missing[position]))

    def _count(self, observations: SetObservations, stale: int) -> None:
        self._tally["requests"] += len(self._attempts)
        self._tally["retried"] += sum(len(attempts) > 1 for attempts in self._attempts.values())
        self._tally["attempts"] += sum(map(len, self._attempts.values()))
        self._tally["reads"] += observations.reads
        self._tally["stale"] += stale
        self._tally["effective"] += int((observations.known < PENDING).sum())  # acknowledged, or seen by a read

    def _check_responses(self, attempts: Iterable[Operation]) -> None:
        acknowledged = [op for op in attempts if op.outcome is EventType.OK]
        for op in acknowledged[1:]:
            if _responses_differ(acknowledged[0], op):
                self._report_different_responses(acknowledged[0], op)

    def _report_different_responses(self, one: Operation, other: Operation) -> None:
        text = (
            f"the request {value(one.value)} returned {_describe_response(one)} to process {one.process} "
            f"{at(one.done_ns)}, and {_describe_response(other)} to process {other.process} {at(other.done_ns)}"
        )
        self._findings.report("answered-differently", text, one, other, key=self._key, request=one.value)

    def _report_duplicate(self, read: Operation) -> None:
        counts = Counter(map(canonical, read.value))
        request, occurrences = next((request, count) for request, count in counts.items() if count > 1)
        attempts = self._attempts.get(request, [])

        what = value(attempts[0].value) if attempts else value(str(request))
        text = (
            f"the request {what} was sent {times(len(attempts))}, but took effect {times(occurrences)} according to "
            f"process {read.process}'s read {at(read.done_ns)}"
        )
        self._findings.report("took-effect-twice", text, *attempts[:MAX_LISTED], read, key=self._key)

    def _report_lost(self, attempts: list[Operation], read_invoked: int) -> None:
        def describe() -> Description:
            read = next(op for op in self._operations if op.invoked == read_invoked)
            ack = next((op for op in attempts if op.outcome is EventType.OK and op.returned < read.invoked), None)
            how = f"was acknowledged to process {ack.process} {at(ack.done_ns)}" if ack else "was seen"
            text = (
                f"the request {value(attempts[0].value)} {how}, and process {read.process}'s read, which began "
                f"{at(read.invoke.time)}, does not contain it, nor does any later read"
            )
            return text, [ack, read] if ack else [read]

        self._findings.add("lost", describe, key=self._key, request=attempts[0].value)


def _responses_differ(one: Operation, other: Operation) -> bool:
    assert one.completion is not None
    assert other.completion is not None
    indexes = {one.completion.log_index, other.completion.log_index} - {None}
    return len(indexes) > 1 or canonical(one.completion.value) != canonical(other.completion.value)


def _describe_response(op: Operation) -> str:
    assert op.completion is not None
    index = f" at log index {op.completion.log_index}" if op.completion.log_index is not None else ""
    return f"{value(op.completion.value)}{index}"
