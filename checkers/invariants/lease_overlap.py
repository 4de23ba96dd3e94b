"""Checks that a lease is not granted again before it has expired.

A lease must last for its time to live, counted from the invocation of its acquire or of an acknowledged renewal. A
*witness* is a response that shows the lease to be over: a grant with a greater fencing token or, for a renewed lease, a
renewal that is refused as "not-held". An early witness is an anomaly, unless the lease may have been released by then.

Times come from the harness's clock, which faults do not touch. Wall-clock faults are no excuse, since a time to live
runs on a monotonic clock. Do not use this checker if monotonic clocks drift more than the nodes allow for.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import FaultInterval, injected_faults
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.formatting.operation_text import at, seconds, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.range_queries import SuffixMin
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "A lease lasts for its time to live, unless its holder releases it."
_STALLS: Final = frozenset({Effect.PAUSES_PROCESS, Effect.IMPAIRS_DISK})


class _Change(NamedTuple):
    """Two consecutive holders of a lease."""

    before: Operation
    after: Operation
    witness: Operation
    """The first response with a greater token than `before`. It may have overtaken the response to `after`."""


@dataclass(frozen=True)
class LeaseTimes:
    """Checks that every lease lasts at least `lasts_s` seconds of real time."""

    lasts_s: float
    name: str = "lease-times"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        changes = renewals = 0
        stalls = [fault for fault in injected_faults(recording.history.nemesis) if fault.effects & _STALLS]
        if recording.history.timed:
            for key, operations in by_key(recording.history.operations).items():
                budget.spend()
                releases = _releases_by_token(operations)
                for change in _holder_changes(operations):
                    changes += 1
                    if self._ended_early(change.before, change.witness, releases):
                        self._report(findings, key, change)
                for renewal, witness in _renewal_ends(operations):
                    if self._ended_early(renewal, witness, releases):
                        self._report_renewal(findings, key, renewal, witness, stalls)
                renewals += sum(op.f == "renew" and op.outcome is EventType.OK for op in operations)
        counted: dict[str, Any] = {"renewals": renewals} if renewals else {}
        return findings.result(self.name, GUARANTEE, operations=changes, lasts_s=self.lasts_s, **counted)

    def _ended_early(
        self, grant: Operation, witness: Operation, releases: Mapping[int | None, Sequence[Operation]]
    ) -> bool:
        """Returns True if a grant or renewal was over too soon, as the `witness` shows, and had not been released."""
        token = grant.invoke.value if grant.f == "renew" else grant.value
        possible_releases = (*releases.get(token, ()), *releases.get(None, ()))
        was_released = any(release.invoke.time <= witness.done_ns for release in possible_releases)
        return witness.done_ns - grant.invoke.time < self.lasts_s * 1e9 and not was_released

    def _report(self, findings: Findings, key: str | None, change: _Change) -> None:
        before, after, witness = change

        text = (
            f"process {before.process} asked for the lock {at(before.invoke.time)} and acquired it with the token "
            f"{value(before.value)}, and by {seconds(witness.done_ns)} process {after.process} had it with the token "
            f"{value(after.value)}: a lease lasts at least {self.lasts_s:.3g} s, and nobody had released it"
        )
        findings.report("lease-ended-early", text, before, after, witness, key=key, tokens=[before.value, after.value])

    def _report_renewal(
        self,
        findings: Findings,
        key: str | None,
        renewal: Operation,
        witness: Operation,
        stalls: Sequence[FaultInterval],
    ) -> None:
        token, ended_ns = renewal.invoke.value, witness.done_ns

        outcome = f"process {witness.process} had the lock with the token {value(witness.value)}"
        if witness.f == "renew":
            outcome = "another renewal was refused as not held"
        text = (
            f"process {renewal.process} renewed its lease with the token {value(token)} {at(renewal.invoke.time)}, "
            f"and by {seconds(ended_ns)} {outcome}: a lease lasts at least {self.lasts_s:.3g} s, and nobody had "
            "released it"
        )
        # A leader that wakes up with overdue timers is a different bug from one in an orderly change of leader.
        since_ns = min(renewal.invoke.time, ended_ns) - self.lasts_s * 1e9
        if any(stall.from_ns < ended_ns and stall.until_ns > since_ns for stall in stalls):
            text += "; a server had just been paused or had a faulty disk"
        findings.report("renewed-lease-ended-early", text, renewal, witness, key=key, token=token)


def _renewal_ends(operations: Sequence[Operation]) -> Iterator[tuple[Operation, Operation]]:
    """Yields the last acknowledged renewal of each lease, with the first witness of the lease's end."""
    renewals = [op for op in operations if op.f == "renew" and type(op.invoke.value) is int]
    last_renewal_by_token = {op.invoke.value: op for op in renewals if op.outcome is EventType.OK}
    if not last_renewal_by_token:
        return
    refusals_by_token: dict[int, list[Operation]] = defaultdict(list)
    for op in filter(_is_refused_as_not_held, renewals):
        refusals_by_token[op.invoke.value].append(op)
    first_grant = SuffixMin(filter(_is_grant, operations), order_by=lambda op: op.value, minimize=lambda op: op.done_ns)

    for token, renewal in last_renewal_by_token.items():
        witnesses = list(refusals_by_token[token])
        if grant_of_greater_token := first_grant.after(token):
            witnesses.append(grant_of_greater_token)
        if witnesses:
            yield renewal, min(witnesses, key=lambda op: op.done_ns)


def _is_refused_as_not_held(op: Operation) -> bool:
    return op.outcome is EventType.FAIL and op.completion is not None and op.completion.error == "not-held"


def _is_grant(op: Operation) -> bool:
    return op.f == "acquire" and op.outcome is EventType.OK and type(op.value) is int


def _holder_changes(operations: Iterable[Operation]) -> Iterator[_Change]:
    """Yields the changes of holder, newest first. If grants share a token, that is another checker's finding."""
    grants = sorted(filter(_is_grant, operations), key=lambda op: op.value, reverse=True)
    grants_by_token = (list(group) for _, group in groupby(grants, key=lambda op: op.value))
    witness: Operation | None = None  # the first response among the grants of all greater tokens
    for successors, holders in pairwise(grants_by_token):
        candidates = successors if witness is None else [*successors, witness]
        witness = min(candidates, key=lambda op: op.done_ns)
        for holder in holders:
            yield _Change(holder, successors[-1], witness)


def _releases_by_token(operations: Iterable[Operation]) -> dict[int | None, Sequence[Operation]]:
    """Groups the releases that may have taken effect by token. A release without a token may have ended any hold."""
    releases: dict[int | None, list[Operation]] = defaultdict(list)
    for op in operations:
        if op.f == "release" and op.outcome is not EventType.FAIL:
            token = op.value if type(op.value) is int else None
            releases[token].append(op)
    return dict(releases)
