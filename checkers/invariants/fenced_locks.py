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
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, seconds, value
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.range_queries import PrefixMax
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
        acquired = 0
        overlaps: list[int] = []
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
                    self._report_two_holders(last_to_end, hold)
            if last_to_end is None or hold.until > last_to_end.until:
                last_to_end = hold
            if not lease and hold.end is not None and hold.end.outcome is EventType.FAIL:
                self._report_not_held(hold, hold.end)
        return overlaps

    def _holds(self) -> Iterator[Hold]:
        """Pairs each acquire with the next release that belongs to it."""
        releases_by_id: dict[object, list[Operation]] = defaultdict(list)
        for op in self._releases:
            if op.outcome is not EventType.FAIL or _has_error(op, "not-held"):
                releases_by_id[_hold_id(op)].append(op)
        for acquire in self.acquires:
            crashed_at = self._crashes.get(acquire.process, PENDING)
            releases = releases_by_id.get(_hold_id(acquire), [])
            position = bisect_left(releases, acquire.invoked, key=lambda op: op.invoked)
            if position < len(releases):
                yield Hold(acquire, min(releases[position].invoked, crashed_at), releases[position])
            else:
                yield Hold(acquire, crashed_at, None)

    def _report_two_holders(self, one: Hold, other: Hold) -> None:
        first, second = one.acquire, other.acquire

        until = f"until its release {at(one.end.invoke.time)}" if one.end is not None else "and never released it"
        text = (
            f"process {first.process} held the lock{_with_token(first)} from {seconds(first.done_ns)} {until}, "
            f"and process {second.process} acquired it{_with_token(second)} {at(second.done_ns)}"
        )
        self._findings.report("two-holders", text, first, second, key=self.key)

    def _report_not_held(self, hold: Hold, release: Operation) -> None:
        text = (
            f"process {hold.acquire.process} acquired the lock{_with_token(hold.acquire)} "
            f"{at(hold.acquire.done_ns)}, no other process released it, but its release was rejected "
            f"{at(release.done_ns)}: not held"
        )
        self._findings.report("holder-told-not-held", text, hold.acquire, release, key=self.key)

    def check_tokens(self) -> None:
        released = [op for op in self._releases if op.outcome is EventType.OK]
        self._check_unique_tokens()
        for op, newer in _stale_tokens(self.acquires, compared_with=self.acquires):
            self._report_tokens("token-went-back", newer, op, f"received the token {op.value} after that")
        for op, newer in _stale_tokens(released, compared_with=self.acquires):
            self._report_tokens(
                "stale-token-accepted", newer, op, f"had its release with the token {op.value} accepted"
            )
        for op, newer in _stale_tokens(self._uses, compared_with=self._uses):
            self._report_tokens("stale-token-accepted", newer, op, f"had its use with the token {op.value} accepted")
        self._check_released(released)

    def _check_unique_tokens(self) -> None:
        first_by_token: dict[object, Operation] = {}
        for op in self.acquires:
            if first := first_by_token.get(op.value):
                self._report_tokens("token-used-twice", first, op, f"received the token {value(op.value)} too")
            elif op.value is not None:
                first_by_token[op.value] = op

    def _check_released(self, released: Sequence[Operation]) -> None:
        """Checks that each accepted release has an acquire of its own, which was invoked before it returned."""
        acquires: dict[object, list[Operation]] = defaultdict(list)
        for op in self.acquires:
            acquires[_hold_id(op)].append(op)
        releases: dict[object, list[Operation]] = defaultdict(list)
        for op in sorted(released, key=lambda op: op.returned):
            hold_id = _hold_id(op)
            acquire_count = bisect_left(acquires[hold_id], op.returned, key=lambda acquire: acquire.invoked)
            is_excused = acquire_count == 0 and self._follows_unknown_acquire(op)
            if len(releases[hold_id]) >= acquire_count and not is_excused:
                self._report_bad_release(op, releases[hold_id])
            releases[hold_id].append(op)

    def _follows_unknown_acquire(self, release: Operation) -> bool:
        return bool(self._unknown_acquires) and self._unknown_acquires[0].invoked < release.returned

    def _report_bad_release(self, op: Operation, earlier_releases: Sequence[Operation]) -> None:
        accepted = f"process {op.process}'s release{_with_token(op)} was accepted {at(op.done_ns)}"
        if earlier_releases:
            text = f"{accepted}, and it had been released already {at(earlier_releases[-1].done_ns)}"
            self._findings.report("released-twice", text, earlier_releases[-1], op, key=self.key)
        else:
            text = f"{accepted}, without a matching acquire"
            self._findings.report("released-without-holding", text, op, key=self.key)

    def _report_tokens(self, kind: str, first: Operation, second: Operation, problem: str) -> None:
        """Reports, for example: the token 5 was issued to process 1 at 2 s, and process 2 received the token 5 too."""
        verb = "issued" if first.f == "acquire" else "accepted"
        text = (
            f"the token {value(first.value)} was {verb} to process {first.process} {at(first.done_ns)}, and process "
            f"{second.process} {problem} {at(second.done_ns)}"
        )
        self._findings.report(kind, text, first, second, key=self.key, tokens=[first.value, second.value])


def _crash_indexes(operations: Iterable[Operation]) -> dict[int, int]:
    """Maps each crashed process to the event index of the indeterminate completion that ended it."""
    ended = ((op.process, op.completion) for op in operations if op.outcome is EventType.INFO)
    return {process: completion.index for process, completion in ended if completion is not None}


def _hold_id(op: Operation) -> object:
    """Returns the identifier that links a release to its acquire: the fencing token, or else the process."""
    return ("token", op.value) if op.value is not None else ("process", op.process)


def _overlap_ns(one: Hold, other: Hold) -> int:
    """Returns how long two holds overlapped before the first release, or 0 if neither was released."""
    ends = [hold.end.invoke.time for hold in (one, other) if hold.end is not None]
    return max(0, min(ends) - other.acquire.done_ns) if ends else 0


def _stale_tokens(
    operations: Sequence[Operation], compared_with: Sequence[Operation]
) -> Iterator[tuple[Operation, Operation]]:
    """Yields (op, newer) if `newer`, from `compared_with`, completed with a greater token before `op` began."""
    with_tokens = [op for op in compared_with if type(op.value) is int]
    greatest_token = PrefixMax(with_tokens, order_by=lambda op: op.returned, maximize=lambda op: op.value)
    for op in operations:
        if type(op.value) is int:
            newer = greatest_token.before(op.invoked)
            if newer is not None and newer.value > op.value:
                yield op, newer


def _has_error(op: Operation, error: str) -> bool:
    return op.completion is not None and (op.completion.error or "").split(":")[0] == error


def _with_token(op: Operation) -> str:
    return "" if op.value is None else f" with the token {value(op.value)}"
