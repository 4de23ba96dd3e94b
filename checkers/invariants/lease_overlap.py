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
from collections.abc import Iterable, Iterator, Sequence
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
                own = list(operations)
                releases = _releases(own)
                for change in _changes(own):
                    changes += 1
                    ended = (*releases.get(change.before.value, ()), *releases.get(None, ()))
                    if self._is_early(change, ended):
                        self._report(findings, key, change)
                for renewal, witness in _renewal_ends(own):
                    ended = (*releases.get(renewal.invoke.value, ()), *releases.get(None, ()))
                    if self._is_early(_Change(renewal, witness, witness), ended):
                        self._report_renewal(findings, key, renewal, witness, stalls)
                renewals += sum(op.f == "renew" and op.outcome is EventType.OK for op in own)
        counted: dict[str, Any] = {"renewals": renewals} if renewals else {}
        return findings.result(self.name, GUARANTEE, operations=changes, lasts_s=self.lasts_s, **counted)

    def _is_early(self, change: _Change, releases: Iterable[Operation]) -> bool:
        had_ns = change.witness.done_ns
        held_ns = had_ns - change.before.invoke.time
        return held_ns < self.lasts_s * 1e9 and all(release.invoke.time > had_ns for release in releases)

    def _report(self, findings: Findings, key: str | None, change: _Change) -> None:
        before, after, witness = change

        text = (
            f"process {before.process} asked for the lock {at(before.invoke.time)} and acquired it with the token "
            f"{value(before.value)}, and by {seconds(witness.done_ns)} process {after.process} "
            "had it with "
            f"the token {value(after.value)}: a lease lasts at least {self.lasts_s:.3g} s, and nobody had released "
            "it"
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
    given = sorted(filter(_is_grant, operations), key=lambda op: op.value) if last else []
    earliest = list(accumulate(reversed(given), _completed_first))[::-1]
    for token, renewal in last.items():
        later = bisect_left(given, token + 1, key=lambda op: op.value)
        if witnesses := [*refused[token], *earliest[later : later + 1]]:
            yield renewal, min(witnesses, key=lambda op: op.done_ns)


def _completed_first(one: Operation, other: Operation) -> Operation:
    return min(one, other, key=lambda op: op.done_ns)


def _is_grant(op: Operation) -> bool:
    return op.f == "acquire" and op.outcome is EventType.OK and type(op.value) is int


def _changes(operations: Iterable[Operation]) -> Iterator[_Change]:
    """Yields the changes of holder, newest first."""
    given = sorted(filter(_is_grant, operations), key=lambda op: op.value, reverse=True)
    later: tuple[Operation, Operation] | None = None
    for _, same in groupby(given, key=lambda op: op.value):
        holders = list(same)  # several only where tokens are used twice, which is another checker's finding
        if later is not None:
            yield from (_Change(before, *later) for before in holders)
        witnesses = holders if later is None else [*holders, later[1]]
        later = holders[-1], min(witnesses, key=lambda op: op.done_ns)


def _releases(operations: Iterable[Operation]) -> dict[int | None, Sequence[Operation]]:
    """Groups the releases that may have taken effect by token. A release without a token may have ended any hold."""
    found: dict[int | None, list[Operation]] = defaultdict(list)
    for op in operations:
        if op.f == "release" and op.outcome is not EventType.FAIL:
            found[op.value if type(op.value) is int else None].append(op)
    return dict(found)
