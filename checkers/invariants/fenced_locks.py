"""Checks mutual exclusion and fencing tokens.

A process considers itself the holder from the response to its acquire until it invokes the release, whatever the
outcome. That period is a *hold*. A release that failed for any reason other than `not-held` does not count. A release
belongs to the acquire with its token or, without tokens, to its process's last acquire.

- A plain lock must never have two such holders, and a holder's release must not fail with `not-held`. With
  `released_on_crash`, a hold also ends at its process's first indeterminate operation.
- A lease can expire while its holder is paused, so overlapping holds are counted but allowed.

Tokens are always checked (Kleppmann, "How to do distributed locking", 2016). They increase in real-time order and are
never issued twice. A token is released at most once, and only after it was issued. A release is not accepted after a
greater token was issued, nor a `use` after a greater token was used.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, seconds, value
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Description, Findings
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

PLAIN_GUARANTEE: Final = "A lock has one holder at a time. Fencing tokens increase, and stale ones are rejected."
LEASE_GUARANTEE: Final = "Fencing tokens increase, and stale ones are rejected. Leases may appear to overlap."


class Hold(NamedTuple):
    """One period of holding a lock: the acknowledged acquire, and the event at which the hold ended."""

    acquire: Operation
    until: int
    end: Operation | None
    """The release that ended it, if any did."""


@dataclass(frozen=True)
class FencedLocks:
    """Checks mutual exclusion and fencing tokens.

    With `lease`, locks expire; with `released_on_crash`, a lock is released when its holder crashes.
    """

    lease: bool = False
    released_on_crash: bool = False
    name: str = "fenced-locks"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        acquired, overlaps = 0, list[int]()
        crashes = _crash_indexes(recording.history.operations) if self.released_on_crash else {}
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            lock = _Lock(key, operations, findings, crashes)
            acquired += len(lock.acquires)
            overlaps += lock.check_holders(self.lease)
            lock.check_tokens()
        return findings.result(
            self.name,
            LEASE_GUARANTEE if self.lease else PLAIN_GUARANTEE,
            operations=acquired,
            unknown=None if acquired else "no lock was acquired",
            acquired=acquired,
            overlapping_beliefs=len(overlaps),
            longest_overlap_ms=round(max(overlaps, default=0) / 1e6, 3),
        )


class _Lock:
    """The operations of one lock."""

    def __init__(
        self, key: str | None, operations: Iterable[Operation], findings: Findings, crashes: Mapping[int, int]
    ) -> None:
        relevant = [op for op in operations if op.f in ("acquire", "release", "use")]
        self.key = key
        self.acquires = [op for op in relevant if op.f == "acquire" and op.outcome is EventType.OK]
        self._unknown_acquires = [op for op in relevant if op.f == "acquire" and op.outcome is EventType.INFO]
        self._releases = [op for op in relevant if op.f == "release"]
        self._uses = [op for op in relevant if op.f == "use" and op.outcome is EventType.OK]
        self._findings = findings
        self._crashes = crashes

    def check_holders(self, lease: bool) -> list[int]:
        """Returns each hold's overlap with earlier ones, in ns. Reports overlaps unless the lock is a lease."""
        overlaps = []
        last_to_end: Hold | None = None  # of the holds so far
        for hold in sorted(self._holds(), key=lambda hold: hold.acquire.returned):
            if last_to_end is not None and hold.acquire.returned < last_to_end.until:
                overlaps.append(_overlap_ns(last_to_end, hold))
                if not lease:
                    self._two_holders(last_to_end, hold)
            if last_to_end is None or hold.until > last_to_end.until:
                last_to_end = hold
            if not lease and hold.end is not None and hold.end.outcome is EventType.FAIL:
                self._report_not_held(hold, hold.end)
        return overlaps

    def _holds(self) -> list[Hold]:
        ends: dict[object, list[Operation]] = defaultdict(list)
        for op in self._releases:
            if op.outcome is not EventType.FAIL or _has_error(op, "not-held"):
                ends[_hold_id(op)].append(op)
        holds = [_hold(acquire, ends.get(_hold_id(acquire), ())) for acquire in self.acquires]
        return [
            hold._replace(until=min(hold.until, self._crashes.get(hold.acquire.process, PENDING))) for hold in holds
        ]

    def _two_holders(self, one: Hold, other: Hold) -> None:
        first, second = one.acquire, other.acquire

        until = f"until its release {at(one.end.invoke.time)}" if one.end is not None else "and never released it"
        text = (
            f"process {first.process} held the lock{_with(first)} from {seconds(first.done_ns)} {until}, "
            f"and process {second.process} acquired it{_with(second)} {at(second.done_ns)}"
        )
        self._findings.report("two-holders", text, first, second, key=self.key)

    def _report_not_held(self, hold: Hold, release: Operation) -> None:
        text = (
            f"process {hold.acquire.process} acquired the lock{_with(hold.acquire)} "
            f"{at(hold.acquire.done_ns)}, no other process released it, but its release was rejected "
            f"{at(release.done_ns)}: not held"
        )
        self._findings.report("holder-told-not-held", text, hold.acquire, release, key=self.key)

    def check_tokens(self) -> None:
        self._check_issued()
        released = [op for op in self._releases if op.outcome is EventType.OK]
        self._check_stale(released, self.acquires, "was issued")
        self._check_stale(self._uses, self._uses, "was accepted")
        self._check_released(released)

    def _check_issued(self) -> None:
        first_by_token: dict[object, Operation] = {}
        for op in self.acquires:
            other = first_by_token.setdefault(op.value, op) if op.value is not None else op
            if other is not op:
                self._report_tokens("token-used-twice", other, op, f"received the token {value(op.value)} too")
        for op, greatest in _greatest_before(self.acquires, self.acquires):
            if greatest.value > op.value:
                self._report_tokens("token-went-back", greatest, op, f"received the token {op.value} after that")

    def _check_stale(self, accepted: Sequence[Operation], newer: Sequence[Operation], how: str) -> None:
        """Reports the `accepted` operations that began after one of `newer` had completed with a greater token."""
        for op, greatest in _greatest_before(accepted, newer):
            if greatest.value > op.value:
                what = "release" if op.f == "release" else "use"
                self._report_tokens(
                    "stale-token-accepted", greatest, op, f"had its {what} with the token {op.value} accepted", how
                )

    def _check_released(self, released: Sequence[Operation]) -> None:
        """Checks that each accepted release has an acquire of its own, which was invoked before it returned."""
        acquires: dict[object, list[Operation]] = defaultdict(list)
        for op in self.acquires:
            acquires[_hold_id(op)].append(op)
        release_counts: Counter[object] = Counter()
        last_release: dict[object, Operation] = {}
        for op in sorted(released, key=lambda op: op.returned):
            hold_id = _hold_id(op)
            acquire_count = bisect_left(acquires[hold_id], op.returned, key=lambda acquire: acquire.invoked)
            is_matched = release_counts[hold_id] < acquire_count or (acquire_count == 0 and self._may_hold(op))
            if not is_matched:
                self._report_bad_release(op, last_release.get(hold_id))
            release_counts[hold_id] += 1
            last_release[hold_id] = op

    def _may_hold(self, release: Operation) -> bool:
        """Returns True if the release may belong to an indeterminate acquire."""
        return bool(self._unknown_acquires) and self._unknown_acquires[0].invoked < release.returned

    def _report_bad_release(self, op: Operation, before: Operation | None) -> None:
        def describe() -> Description:
            text = f"process {op.process}'s release{_with(op)} was accepted {at(op.done_ns)}, "
            if before is None:
                return f"{text}without a matching acquire", (op,)
            return f"{text}and it had been released already {at(before.done_ns)}", (before, op)

        self._findings.add("released-without-holding" if before is None else "released-twice", describe, key=self.key)

    def _report_tokens(self, kind: str, one: Operation, other: Operation, what: str, how: str = "was issued") -> None:
        """Reports, for example: the token 5 was issued to process 1 at 2 s, and process 2 received the token 5 too."""
        text = (
            f"the token {value(one.value)} {how} to process {one.process} {at(one.done_ns)}, and process "
            f"{other.process} {what} {at(other.done_ns)}"
        )
        self._findings.report(kind, text, one, other, key=self.key, tokens=[one.value, other.value])


def _crash_indexes(operations: Iterable[Operation]) -> dict[int, int]:
    """Maps each crashed process to the event index of the indeterminate completion that ended it."""
    ended = ((op.process, op.completion) for op in operations if op.outcome is EventType.INFO)
    return {process: completion.index for process, completion in ended if completion is not None}


def _hold_id(op: Operation) -> object:
    """Returns the identifier that links a release to its acquire: the fencing token, or else the process."""
    return ("token", op.value) if op.value is not None else ("process", op.process)


def _hold(acquire: Operation, ends: Sequence[Operation]) -> Hold:
    """Matches an acquire with the next release. The releases must be in invocation order."""
    position = bisect_left(ends, acquire.invoked, key=lambda op: op.invoked)
    end = ends[position] if position < len(ends) else None
    return Hold(acquire, PENDING if end is None else end.invoked, end)


def _overlap_ns(one: Hold, other: Hold) -> int:
    """Returns how long two holds overlapped before the first release, or 0 if neither was released."""
    ends = [hold.end.invoke.time for hold in (one, other) if hold.end is not None]
    return max(0, min(ends) - other.acquire.done_ns) if ends else 0


def _greatest_before(operations: Sequence[Operation], others: Sequence[Operation]) -> list[tuple[Operation, Operation]]:
    """Pairs each operation with the one of `others` that has the greatest token among those completed before it."""
    completed = sorted((op for op in others if type(op.value) is int), key=lambda op: op.returned)
    found, position = [], 0
    greatest: Operation | None = None
    for op in operations:
        if type(op.value) is not int:
            continue
        while position < len(completed) and completed[position].returned < op.invoked:
            if greatest is None or completed[position].value > greatest.value:
                greatest = completed[position]
            position += 1
        if greatest is not None:
            found.append((op, greatest))
    return found


def _has_error(op: Operation, error: str) -> bool:
    return op.completion is not None and (op.completion.error or "").split(":")[0] == error


def _with(op: Operation) -> str:
    return "" if op.value is None else f" with the token {value(op.value)}"
