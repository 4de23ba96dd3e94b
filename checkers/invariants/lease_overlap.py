"""Checks that a lease is not granted again before it has expired.

A lock is granted between the invocation and the response, so it lasts at least until the invocation plus the time to
live. The next holder has it by the time of its own response, or that of any later holder. If this is earlier, the lease
ended early, unless a release with its token may have happened by then.

An acknowledged renewal promises the time to live again, from its own invocation. It is broken in the same way, or by a
later renewal that is refused as "not-held" before that time.

Times come from the harness's clock, which faults do not touch. Wall-clock faults are no excuse, since a time to live
runs on a monotonic clock. Do not use this checker if monotonic clocks drift more than the nodes allow for.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, groupby
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import FaultInterval, injected_faults
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.formatting.operation_text import at, seconds, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "A lease lasts for its time to live, unless its holder releases it."
_STALLS: Final = frozenset({Effect.PAUSES_PROCESS, Effect.IMPAIRS_DISK})


class _Change(NamedTuple):
    """Two consecutive holders of a lease."""

    before: Operation
    after: Operation
    witness: Operation
    """The first response by which the second one had the lock: its own, or that of a later holder."""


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
                releases = _releases(operations)
                for change in _changes(operations):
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
    """Yields the last acknowledged renewal of each lease, with the first response that shows the lease to be over."""
    last: dict[int, Operation] = {}
    refused: dict[int, list[Operation]] = defaultdict(list)
    for op in operations:
        if op.f == "renew" and type(token := op.invoke.value) is int:
            if op.outcome is EventType.OK:
                last[token] = op
            elif op.outcome is EventType.FAIL and op.completion is not None and op.completion.error == "not-held":
                refused[token].append(op)
    grants = sorted(filter(_is_grant, operations), key=lambda op: op.value) if last else []
    earliest = list(accumulate(reversed(grants), _completed_first))[::-1]  # at i, the first to complete of grants[i:]
    for token, renewal in last.items():
        later = bisect_left(grants, token + 1, key=lambda op: op.value)
        if witnesses := [*refused[token], *earliest[later : later + 1]]:
            yield renewal, min(witnesses, key=lambda op: op.done_ns)


def _completed_first(one: Operation, other: Operation) -> Operation:
    return min(one, other, key=lambda op: op.done_ns)


def _is_grant(op: Operation) -> bool:
    return op.f == "acquire" and op.outcome is EventType.OK and type(op.value) is int


def _changes(operations: Iterable[Operation]) -> Iterator[_Change]:
    """Yields the changes of holder, newest first."""
    grants = sorted(filter(_is_grant, operations), key=lambda op: op.value, reverse=True)
    successor: Operation | None = None  # the grant of the next greater token
    witness: Operation | None = None  # the first response among the grants of all greater tokens
    for _, same_token in groupby(grants, key=lambda op: op.value):
        holders = list(same_token)  # several only where tokens are used twice, which is another checker's finding
        if successor is not None and witness is not None:
            yield from (_Change(holder, successor, witness) for holder in holders)
        candidates = holders if witness is None else [*holders, witness]
        successor, witness = holders[-1], min(candidates, key=lambda op: op.done_ns)


def _releases(operations: Iterable[Operation]) -> dict[int | None, Sequence[Operation]]:
    """Groups the releases that may have taken effect by token. A release without a token may have ended any hold."""
    found: dict[int | None, list[Operation]] = defaultdict(list)
    for op in operations:
        if op.f == "release" and op.outcome is not EventType.FAIL:
            found[op.value if type(op.value) is int else None].append(op)
    return dict(found)
