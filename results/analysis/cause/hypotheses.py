"""Tests whether one misreported write explains an anomaly: it was applied twice, applied though refused, or never.

A hypothesis changes the history of one key, and counts only if the workload's own checkers then find that history
valid. That shows that it is sufficient, not that it happened: adding 3 twice looks like losing a subtraction of 3. So
the sentence names the rivals, and a hypothesis is stated only if the evidence prefers it to them.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import count, islice
from statistics import median
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.checkers.operations.selection import select, tally
from raftstorm.checkers.runner import run_checker
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import (
    describe_operation,
    format_duration,
    format_time,
    operation_claim,
)
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain

APPLIED_TWICE: Final = "applied-twice"
REFUSED_BUT_APPLIED: Final = "refused-but-applied"
NEVER_APPLIED: Final = "never-applied"
VERBS: Final = {APPLIED_TWICE: "applied twice", REFUSED_BUT_APPLIED: "applied", NEVER_APPLIED: "never applied"}
_MAYBE_REPEATED: Final = "maybe-repeated"
"""A weaker form of APPLIED_TWICE, used only while searching: each repetition of a write may or may not take effect."""
MAX_RETRIES: Final = 4
_NOT_SENT: Final = ("connect", "connection-refused", "no-hello")
MAX_KEYS: Final = 6
MAX_CANDIDATES: Final = 40
"""The number of writes of a key on which each kind of hypothesis is tried, the most suspicious first."""
TIME_LIMIT_S: Final = 4.0
"""The processor time for all hypotheses of a run."""
MIN_RECHECK_S: Final = 0.05
ROUTINE_REFUSALS: Final = 50
"""Among this many refusals with one error, such as "no leader", some would fit a counter's history by chance."""
SLOW_FACTOR: Final = 5
"""A write that took this many times the median may have been retried."""


class Hypothesis(NamedTuple):
    kind: str
    write: Operation
    is_slow: bool = False
    further: Sequence[Operation] = ()
    """Other writes that must have been applied too, or repeated too."""


class Explanation(NamedTuple):
    best: Hypothesis
    rivals: Sequence[Hypothesis]
    """The best hypothesis of each other kind that fits."""


def explain_keys(anomalies: Iterable[StoredAnomaly], evidence: Evidence) -> dict[str | None, Explanation]:
    """Returns, for the anomalies' keys, the best hypothesis that makes each key valid, unless a rival is as good.

    One bug tends to do the same to several keys, so a kind that fits more of them is preferred."""
    by_key = _fitting_by_key(anomalies, evidence)
    keys_explained = Counter(hypothesis.kind for hypotheses in by_key.values() for hypothesis in hypotheses)

    def support(hypothesis: Hypothesis) -> tuple[int, bool]:
        return keys_explained[hypothesis.kind], hypothesis.is_slow

    explanations = {}
    for key, hypotheses in by_key.items():
        if hypotheses:
            best, *rivals = sorted(hypotheses, key=support, reverse=True)
            if all(support(best) > support(rival) for rival in rivals):
                explanations[key] = Explanation(best, rivals)
    return explanations


def _fitting_by_key(anomalies: Iterable[StoredAnomaly], evidence: Evidence) -> dict[str | None, list[Hypothesis]]:
    first_anomalies: dict[str | None, StoredAnomaly] = {}
    for anomaly in anomalies:
        if operations := evidence.operations_at(anomaly.operations):
            first_anomalies.setdefault(operations[-1].key, anomaly)
    deadline = time.process_time() + TIME_LIMIT_S * max(1, len(evidence.operations) / 100_000)  # some steps read all
    budget = Budget(lambda: deadline - time.process_time())
    hypotheses = {}
    for key, anomaly in islice(first_anomalies.items(), MAX_KEYS):
        if checkers := _deciding_checkers(key, anomaly, evidence, budget):
            hypotheses[key] = _KeySearch(key, anomaly, checkers, evidence, budget).fitting()
    return hypotheses


def _deciding_checkers(key: str | None, anomaly: StoredAnomaly, evidence: Evidence, budget: Budget) -> list[Checker]:
    """Returns the workload's checkers that reach a verdict on the key alone, beginning with those that reject it."""
    workload, _, _ = anomaly.checker.rpartition(": ")
    recording = _recording(event for op in evidence.on_key(key) for event in _recorded_events(op))
    verdicts = [(checker, _verdict(checker, recording, budget)) for checker in evidence.checkers.get(workload, ())]
    rejecting = [checker for checker, verdict in verdicts if verdict is Verdict.INVALID]
    if not rejecting:  # the anomaly needs other keys, or log indexes, so no hypothesis can be tested
        return []
    return rejecting + [checker for checker, verdict in verdicts if verdict is Verdict.VALID]


class _KeySearch:
    """Tries hypotheses on the key of one anomaly, by checking changed copies of that key's history."""

    def __init__(
        self, key: str | None, anomaly: StoredAnomaly, checkers: Sequence[Checker], evidence: Evidence, budget: Budget
    ) -> None:
        self._operations = evidence.on_key(key)
        self._budget = budget
        self._refusals = tally(select(evidence.operations, lambda op: op.outcome is EventType.FAIL), _error)
        self._client_faults = [fault for fault in evidence.faults if Effect.CUTS_CLIENTS in fault.effects]
        self._checkers = checkers
        self._mentioned = {*anomaly.operations, *map(int, listing(anomaly.details.get("also_told_of")))}
        """The event indexes of the operations that the anomaly lists, or that its text refers to."""
        self._end = max(op.done_ns for op in evidence.operations_at(anomaly.operations))
        durations = [_duration(op) for op in self._operations if op.outcome is EventType.OK]
        self._slow_ns = SLOW_FACTOR * median(durations or [0])

    def fitting(self) -> list[Hypothesis]:
        """Returns the likeliest hypothesis of each kind that makes the key valid."""
        writes = sorted(filter(self._may_matter, self._operations), key=self._suspicion, reverse=True)
        refused = [op for op in writes if op.outcome is EventType.FAIL and not self._is_routine_refusal(op)]
        not_refused = [op for op in writes if op.outcome is not EventType.FAIL]
        acknowledged = [op for op in writes if op.outcome is EventType.OK]
        hypotheses = (
            self._single_write(REFUSED_BUT_APPLIED, refused) or self._several_refused(refused),
            self._single_write(APPLIED_TWICE, not_refused) or self._several_repeated(),
            self._single_write(NEVER_APPLIED, acknowledged),
        )
        return [*filter(None, hypotheses)]

    def _may_matter(self, op: Operation) -> bool:
        was_sent = _error(op).partition(":")[0] not in _NOT_SENT
        return was_sent and op.invoke.time <= self._end and not is_read_only(op.f, op.invoke.value, op.invoke.read)

    def _is_routine_refusal(self, op: Operation) -> bool:
        """Returns True if neither its error, its duration nor its value sets a refused write apart from others."""
        if self._refusals[_error(op)] < ROUTINE_REFUSALS or _duration(op) > self._slow_ns:
            return False
        return any(other.invoke.value == op.invoke.value for other in self._operations if other is not op)

    def _suspicion(self, op: Operation) -> tuple[bool, bool, int]:
        """The anomaly's own writes are the most suspicious, then slow ones, and then the latest."""
        return op.invoked in self._mentioned, _duration(op) > self._slow_ns, op.invoked

    def _single_write(self, kind: str, writes: Sequence[Operation]) -> Hypothesis | None:
        """Returns the first hypothesis of this kind, about a single write, that makes the key valid."""
        for position, write in enumerate(writes):
            is_candidate = position < MAX_CANDIDATES or write.invoked in self._mentioned
            if is_candidate and self._is_valid_if(kind, [write]):
                return Hypothesis(kind, write, _duration(write) > self._slow_ns)
        return None

    def _several_refused(self, refused: Sequence[Operation]) -> Hypothesis | None:
        """Finds a minimal set of refused writes that were applied. A leader that steps down refuses many at once."""
        needed = [*refused[:MAX_CANDIDATES]]
        is_mentioned = any(op.invoked in self._mentioned for op in needed)
        if not is_mentioned or not self._is_valid_if(REFUSED_BUT_APPLIED, needed):
            return None
        return self._minimal(needed, tested_as=REFUSED_BUT_APPLIED, reported_as=REFUSED_BUT_APPLIED)

    def _several_repeated(self) -> Hypothesis | None:
        """Finds a minimal set of repeated writes. A driver may retry many, and repeatedly, during a client fault."""
        exposed = [op for op in self._operations if op.outcome is not EventType.FAIL and self._met_client_fault(op)]
        for retries in range(1, MAX_RETRIES + 1):  # a write is repeated once for each time that it is listed
            if exposed and self._is_valid_if(_MAYBE_REPEATED, exposed * retries):
                return self._minimal(exposed * retries, tested_as=_MAYBE_REPEATED, reported_as=APPLIED_TWICE)
        return None

    def _met_client_fault(self, op: Operation) -> bool:
        is_write = not is_read_only(op.f, op.invoke.value, op.invoke.read)
        return is_write and any(fault.overlaps(op.invoke.time, op.done_ns) for fault in self._client_faults)

    def _minimal(self, needed: list[Operation], *, tested_as: str, reported_as: str) -> Hypothesis | None:
        """Drops each of the writes without which the key stays valid. Returns None if the time runs out."""
        began_s = time.process_time()
        self._is_valid_if(tested_as, needed)  # only to measure how long a valid history takes
        # An invalid history takes far longer, because the checker then looks for its smallest counterexample. So each
        # further check gets a time limit.
        limit_s = MIN_RECHECK_S + SLOW_FACTOR * (time.process_time() - began_s)
        for position in reversed(range(len(needed))):
            fewer = needed[:position] + needed[position + 1 :]
            if self._is_valid_if(tested_as, fewer, limit_s):
                needed = fewer
        if self._budget.seconds_left() <= 0:
            return None
        return Hypothesis(reported_as, needed[0], _duration(needed[0]) > self._slow_ns, needed[1:])

    def _is_valid_if(self, kind: str, writes: Sequence[Operation], limit_s: float = TIME_LIMIT_S) -> bool:
        if self._budget.seconds_left() <= 0:
            return False
        recording = _recording(_assumed_events(self._operations, kind, writes))
        deadline_s = time.process_time() + min(limit_s, self._budget.seconds_left())
        budget = Budget(lambda: deadline_s - time.process_time())
        return all(_verdict(checker, recording, budget) is Verdict.VALID for checker in self._checkers)


def _verdict(checker: Checker, recording: Recording, budget: Budget) -> Verdict:
    return run_checker(checker, recording, budget, time.process_time).verdict


def _recording(events: Iterable[Event]) -> Recording:
    """Orders and renumbers events. Their log indexes are removed, since a second application has none."""
    ordered = sorted(events, key=lambda event: event.index)
    renumbered = [replace(event, index=index, log_index=None, min_index=None) for index, event in enumerate(ordered)]
    return Recording(History(renumbered))


def _recorded_events(op: Operation) -> list[Event]:
    return [op.invoke] if op.completion is None else [op.invoke, op.completion]


def _assumed_events(operations: Sequence[Operation], kind: str, writes: Sequence[Operation]) -> Iterator[Event]:
    """Yields a key's events as a hypothesis assumes them: each of the `writes` is repeated or replaced by a copy."""
    is_repetition = kind in (APPLIED_TWICE, _MAYBE_REPEATED)
    copies = Counter(write.invoked for write in writes)
    new_processes = count(max(op.process for op in operations) + 1)
    for op in operations:
        if is_repetition or op.invoked not in copies:
            yield from _recorded_events(op)
        for _ in range(copies[op.invoked]):
            # In the other kinds, the copy is indeterminate, which lets the checker apply it or not.
            outcome = {APPLIED_TWICE: op.outcome, NEVER_APPLIED: EventType.FAIL}.get(kind, EventType.INFO)
            yield from _copy(op, next(new_processes), outcome)


def _copy(op: Operation, process: int, outcome: EventType) -> Iterator[Event]:
    yield replace(op.invoke, process=process)
    if op.completion is not None:
        value = op.completion.value if outcome is EventType.OK else op.invoke.value
        yield replace(op.completion, process=process, type=outcome, value=value, actual=msgspec.UNSET)


def _duration(op: Operation) -> int:
    return op.done_ns - op.invoke.time


def _error(op: Operation) -> str:
    return "" if op.completion is None else op.completion.error or ""


def hypothesis_claims(explanation: Explanation) -> Iterator[Claim]:
    """Yields the sentence that states a hypothesis, and then its rivals."""
    best = explanation.best
    write = best.write
    subject = "the key's history" if write.key is not None else "the history"
    yield response_claim(write, with_duration=best.is_slow)
    yield operation_claim(f", and {subject} is valid if it was {VERBS[best.kind]}", write, best.kind)
    if best.further and best.kind == APPLIED_TWICE:
        yield Claim(text=f", with {plural(len(best.further), 'further repetition')} of writes during client faults")
    elif best.further:
        yield Claim(text=f" together with {plural(len(best.further), 'other refused write')}")
    for rival in explanation.rivals:
        what = f"{describe_operation(rival.write)} at {format_time(rival.write.done_ns)}"
        refused = "the refused " if rival.kind == REFUSED_BUT_APPLIED else ""
        yield operation_claim(f", or else if {refused}{what} was {VERBS[rival.kind]}", rival.write, rival.kind)


def response_claim(write: Operation, *, with_duration: bool = False) -> Claim:
    return operation_claim(f"{describe_operation(write)} {describe_response(write, with_duration)}", write)


def describe_response(write: Operation, with_duration: bool = False) -> str:
    """Returns a predicate such as "was refused through n1 at 1.6 s (leadership lost)"."""
    verbs = {EventType.OK: "was acknowledged", EventType.FAIL: "was refused"}
    parts = [
        verbs.get(write.outcome, "got no definite response"),
        f"through {write.node}" if write.node else "",
        f"at {format_time(write.done_ns)}",
        f"after {format_duration(_duration(write))}" if with_duration else "",
        f"({plain(_error(write), 400)})" if _error(write) else "",
    ]
    return " ".join(filter(None, parts))
