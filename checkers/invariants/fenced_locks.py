"""Locks, with or without fencing tokens.

A process *believes that it holds* a lock from the response to its acquire until the next release of it is invoked,
whatever the outcome of that release: one without a response may have happened. (A release that certainly failed
because the connection was refused ends nothing; one that failed with `not-held` ends the belief.) A release belongs to
the acquire that got its token; without tokens, to the last acquire of its own process.

What must hold depends on the lock:

- A **plain lock** has one holder. Two processes that believe that they hold it at the same time contradict each other,
  and so does a holder that gets the response `not-held`. If locks are **mortal**, a hold ends with its holder: after an
  operation of unknown outcome the process has ended, and so has its belief.
- A **lease** expires, and nobody can tell its holder in time: a process that was paused believes that it holds what
  others hold by now. So overlapping beliefs are counted, but are not findings; tokens make such a lock safe.

The guarantees about tokens always hold: an acquire that begins after another was acknowledged gets a greater one; none
is issued twice; none is released twice, or by a process that never got it; the lock accepts no release of a token after
it has issued a greater one; and whatever the lock guards, once it has accepted a greater one (`use`), accepts no
smaller one. (Martin Kleppmann, "How to do distributed locking", 2016, on fencing.)
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Findings, Told, answered_ns
from raftstorm.checkers.linearizability.operation_text import at, value
from raftstorm.checkers.per_key import by_key
from raftstorm.checkers.verdict import Result

PLAIN: Final = "A lock has one holder at a time. Its tokens grow, and an old one is refused."
LEASE: Final = "The lock's tokens grow, and an old one is refused: holders may believe that their leases overlap."


class Hold(NamedTuple):
    """An acquire that was acknowledged, and the event at which its process stopped believing that it held the lock."""

    acquire: Operation
    until: int
    end: Operation | None
    """The release that ended it, if any did."""


@dataclass(frozen=True)
class FencedLocks:
    """Checks locks. With `lease` they expire; with `mortal` they are released when their holder crashes."""

    lease: bool = False
    mortal: bool = False
    name: str = "fenced-locks"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings()
        acquired, overlaps = 0, list[int]()
        deaths = _deaths(recording.history.operations) if self.mortal else {}
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            lock = _Lock(key, operations, findings, deaths)
            acquired += len(lock.acquires)
            overlaps += lock.check_holders(self.lease)
            lock.check_tokens()
        return findings.result(
            self.name,
            LEASE if self.lease else PLAIN,
            operations=acquired,
            unknown=None if acquired else "no lock was acquired",
            acquired=acquired,
            overlapping_beliefs=len(overlaps),
            longest_overlap_ms=round(max(overlaps, default=0) / 1e6, 3),
        )


class _Lock:
    """The operations of one lock."""

    def __init__(
        self, key: str | None, operations: Iterable[Operation], findings: Findings, deaths: Mapping[int, int]
    ) -> None:
        own = [op for op in operations if op.f in ("acquire", "release", "use")]
        self.key = key
        self.acquires = [op for op in own if op.f == "acquire" and op.outcome is EventType.OK]
        self._unknown_acquires = [op for op in own if op.f == "acquire" and op.outcome is EventType.INFO]
        self._releases = [op for op in own if op.f == "release"]
        self._uses = [op for op in own if op.f == "use" and op.outcome is EventType.OK]
        self._findings = findings
        self._deaths = deaths

    # Who holds it.

    def check_holders(self, lease: bool) -> list[int]:
        """Returns each hold's overlap with earlier ones, in ns. Reports overlaps unless the lock is a lease."""
        overlaps = []
        longest: Hold | None = None
        for hold in sorted(self._holds(), key=lambda hold: hold.acquire.returned):
            if longest is not None and hold.acquire.returned < longest.until:
                overlaps.append(_overlap_ns(longest, hold))
                if not lease:
                    self._two_holders(longest, hold)
            if longest is None or hold.until > longest.until:
                longest = hold
            if not lease and hold.end is not None and hold.end.outcome is EventType.FAIL:
                self._report_not_held(hold, hold.end)
        return overlaps

    def _holds(self) -> list[Hold]:
        ends: dict[object, list[Operation]] = defaultdict(list)
        for op in self._releases:
            if op.outcome is not EventType.FAIL or _has_error(op, "not-held"):
                ends[_owner(op)].append(op)
        holds = [_hold(acquire, ends.get(_owner(acquire), ())) for acquire in self.acquires]
        return [hold._replace(until=min(hold.until, self._death(hold))) for hold in holds]

    def _death(self, hold: Hold) -> int:
        return self._deaths.get(hold.acquire.process, PENDING)

    def _two_holders(self, one: Hold, other: Hold) -> None:
        first, second = one.acquire, other.acquire

        def describe() -> Told:
            until = f"until its release {at(one.end.invoke.time)}" if one.end is not None else "and never released it"
            text = (
                f"process {first.process} held the lock{_with(first)} from {answered_ns(first) / 1e9:.3f} s {until}, "
                f"and process {second.process} was given it{_with(second)} {at(answered_ns(second))}"
            )
            return text, (first, second)

        self._findings.add("two-holders", describe, key=self.key)

    def _report_not_held(self, hold: Hold, release: Operation) -> None:
        def describe() -> Told:
            text = (
                f"process {hold.acquire.process} was given the lock{_with(hold.acquire)} "
                f"{at(answered_ns(hold.acquire))}, nobody else can have released it, and its release was refused "
                f"{at(answered_ns(release))}: not held"
            )
            return text, (hold.acquire, release)

        self._findings.add("holder-told-not-held", describe, key=self.key)

    # Its tokens.

    def check_tokens(self) -> None:
        self._check_given()
        released = [op for op in self._releases if op.outcome is EventType.OK]
        self._check_stale(released, self.acquires, "was given out")
        self._check_stale(self._uses, self._uses, "was taken")
        self._check_released(released)

    def _check_given(self) -> None:
        first: dict[object, Operation] = {}
        for op in self.acquires:
            other = first.setdefault(op.value, op) if op.value is not None else op
            if other is not op:
                self._add("token-used-twice", other, op, f"was given the token {value(op.value)} too")
        for op, greatest in _greatest_before(self.acquires, self.acquires):
            if greatest.value > op.value:
                self._add("token-went-back", greatest, op, f"was given the token {op.value} after that")

    def _check_stale(self, accepted: Sequence[Operation], newer: Sequence[Operation], how: str) -> None:
        for op, greatest in _greatest_before(accepted, newer):
            if greatest.value > op.value:
                what = "release" if op.f == "release" else "use"
                self._add(
                    "stale-token-accepted", greatest, op, f"had its {what} with the token {op.value} accepted", how
                )

    def _check_released(self, released: Sequence[Operation]) -> None:
        given: dict[object, list[Operation]] = defaultdict(list)
        for op in self.acquires:
            given[_owner(op)].append(op)
        before: Counter[object] = Counter()
        last: dict[object, Operation] = {}
        for op in sorted(released, key=lambda op: op.returned):
            owner = _owner(op)
            sources = bisect_left(given[owner], op.returned, key=lambda acquire: acquire.invoked)
            if before[owner] >= sources and not (sources == 0 and self._may_hold(op)):
                self._report_bad_release(op, last.get(owner))
            before[owner] += 1
            last[owner] = op

    def _may_hold(self, release: Operation) -> bool:
        """Returns True if the release may belong to an indeterminate acquire."""
        return bool(self._unknown_acquires) and self._unknown_acquires[0].invoked < release.returned

    def _report_bad_release(self, op: Operation, before: Operation | None) -> None:
        def describe() -> Told:
            text = f"process {op.process}'s release{_with(op)} was accepted {at(answered_ns(op))}, "
            if before is None:
                return f"{text}without a matching acquire", (op,)
            return f"{text}and it had been released already {at(answered_ns(before))}", (before, op)

        self._findings.add("released-without-holding" if before is None else "released-twice", describe, key=self.key)

    def _add(self, kind: str, one: Operation, other: Operation, what: str, how: str = "was given out") -> None:
        def describe() -> Told:
            text = (
                f"the token {value(one.value)} {how} to process {one.process} {at(answered_ns(one))}, and process "
                f"{other.process} {what} {at(answered_ns(other))}"
            )
            return text, (one, other)

        self._findings.add(kind, describe, key=self.key, tokens=[one.value, other.value])


def _deaths(operations: Iterable[Operation]) -> dict[int, int]:
    """Maps each process to the indeterminate completion that retired it."""
    ended = ((op.process, op.completion) for op in operations if op.outcome is EventType.INFO)
    return {process: completion.index for process, completion in ended if completion is not None}


def _owner(op: Operation) -> object:
    """What connects a release with its acquire: the token, otherwise the process."""
    return ("token", op.value) if op.value is not None else ("process", op.process)


def _hold(acquire: Operation, ends: Sequence[Operation]) -> Hold:
    """Matches an acquire with the next of the releases, which are in invocation order."""
    position = bisect_left(ends, acquire.invoked, key=lambda op: op.invoked)
    end = ends[position] if position < len(ends) else None
    return Hold(acquire, PENDING if end is None else end.invoked, end)


def _overlap_ns(one: Hold, other: Hold) -> int:
    """Returns the overlap up to the first release, or 0 if neither hold was released."""
    ends = [hold.end.invoke.time for hold in (one, other) if hold.end is not None]
    return max(0, min(ends) - answered_ns(other.acquire)) if ends else 0


def _greatest_before(operations: Sequence[Operation], others: Sequence[Operation]) -> list[tuple[Operation, Operation]]:
    """Pairs each operation with the greatest token acknowledged before it began."""
    known = sorted((op for op in others if type(op.value) is int), key=lambda op: op.returned)
    found, position = [], 0
    greatest: Operation | None = None
    for op in operations:
        if type(op.value) is not int:
            continue
        while position < len(known) and known[position].returned < op.invoked:
            if greatest is None or known[position].value > greatest.value:
                greatest = known[position]
            position += 1
        if greatest is not None:
            found.append((op, greatest))
    return found


def _has_error(op: Operation, error: str) -> bool:
    return op.completion is not None and (op.completion.error or "").split(":")[0] == error


def _with(op: Operation) -> str:
    return "" if op.value is None else f" with the token {value(op.value)}"
