"""Checks values with a time to live (TTL), which are renewed, replaced, and changed by transactions that roll back.

A value is `[number, TTL in seconds or null]`, so whoever sees it knows whether it may expire. These operations exist:

    store      writes its argument, with that TTL. Writing the same value again renews it
    swap       replaces the first value of its argument with the second, if the key has the first
    exchange   a transaction that reads the key, and writes its argument
    roll-back  a transaction that writes its argument, and then fails a condition
    read

What an operation sees must come from a write that may still be the last. An empty key needs such a write whose TTL may
have passed, counted from its invocation. An expiry is overdue by the rule for leases (lease_expiry.py).
This finds no cycle among concurrent operations: the register workloads check linearizability.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.lease_expiry import GRACE_S, CalmPeriod, calm_periods
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "A value lasts until it is replaced or its time to live has passed, and then expires soon."
STORE: Final = "store"
SWAP: Final = "swap"
EXCHANGE: Final = "exchange"
ROLL_BACK: Final = "roll-back"
SAW: Final = "saw"
"""The member of a swap's or an exchange's result that has the key's value before it."""
COMMITTED: Final = "committed"
"""The member of a roll-back's result that must be false."""


class _Access(NamedTuple):
    """An operation, with the value that it has seen or written."""

    operation: Operation
    value: Any

    def precedes(self, other: _Access) -> bool:
        return self.operation.returned < other.operation.invoked

    def __str__(self) -> str:
        return f"the {self.operation.f} of process {self.operation.process} {at(self.operation.done_ns)}"


def ttl_of(stored: Any) -> float | None:
    match stored:
        case [_, int() | float() as seconds]:
            return float(seconds)
    return None


def expiry_limit_s(ttl_s: float, share: float) -> float:
    """Returns how long a value may last under a stable leader."""
    return ttl_s / share + GRACE_S


@dataclass(frozen=True)
class ExpiringValues:
    """A value must last for this `share` of its TTL. With None, clocks drift too much to check times."""

    share: float | None
    name: str = "expiring-values"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings, periods, checked = Findings(), calm_periods(recording), 0
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            history = _Key(key, [*_writes(operations)], [*_observations(operations)], findings)
            checked += len(history.observations)
            for seen in history.observations:
                if seen.value is None:
                    history.check_absence(seen, self.share or 0.0)
                else:
                    history.check_value(seen)
            if self.share:
                history.check_expiry(periods, self.share)
            for operation in filter(_has_ignored_condition, operations):
                text = f"{_Access(operation, None)} committed, although its condition was false"
                findings.report("false-condition-committed", text, operation, key=key)
        return findings.result(self.name, GUARANTEE, operations=checked)


@dataclass(frozen=True)
class _Key:
    name: str | None
    writes: Sequence[_Access]
    """Those that have, or may have, taken effect."""
    observations: Sequence[_Access]
    findings: Findings

    def check_value(self, seen: _Access) -> None:
        sources = [write for write in self._begun_before(seen) if write.value == seen.value]
        if not sources:
            text = f"{seen} saw {value(seen.value)}, which no write that may have committed had written by then"
            self._report("uncommitted-value", text, seen)
            return
        endings = [self._replacement(write, seen) or self._disappearance(write, seen) for write in sources]
        if all(endings) and (ending := endings[-1]):
            has_expired = ending.value is None
            state = "found the key empty" if has_expired else f"left it with {value(ending.value)}"
            text = f"{seen} saw {value(seen.value)} from {sources[-1]}, although {ending} had since {state}"
            self._report("expired-value-returned" if has_expired else "replaced-value", text, sources[-1], ending, seen)

    def check_absence(self, seen: _Access, share: float) -> None:
        earlier = [
            each for each in (*self.writes, *self.observations) if each.value is not None and each.precedes(seen)
        ]
        last_writes = [write for write in self._begun_before(seen) if not self._replacement(write, seen)]
        if not earlier or not last_writes or any(_may_have_expired(write, seen, share) for write in last_writes):
            return
        write = max(last_writes, key=lambda each: (each.precedes(seen), each.operation.invoked))
        if (ttl_s := ttl_of(write.value)) is None:
            text = f"{seen} found the key empty, although {write} had given it a value that never expires"
            self._report("permanent-value-vanished", text, write, seen)
        else:
            age_s = (seen.operation.done_ns - write.operation.invoke.time) / NS
            text = f"{seen} found the key empty at most {age_s:.3f} s after {write} had set a TTL of {ttl_s:g} s"
            self._report("value-expired-early", text, write, seen)

    def check_expiry(self, periods: Sequence[CalmPeriod], share: float) -> None:
        """Reports the first observation of a value that is overdue."""
        for seen in self.observations:
            ttl_s, (begin_ns, end_ns) = ttl_of(seen.value), seen.operation.span_ns
            sources = [write for write in self._begun_before(seen) if write.value == seen.value]
            period = next((each for each in periods if each.begin_ns <= begin_ns and end_ns <= each.end_ns), None)
            if ttl_s is None or period is None or not sources:
                continue
            acknowledged = [write for write in sources if write.operation.outcome is EventType.OK]
            first_seen_ns = min(each.operation.done_ns for each in self.observations if each.value == seen.value)
            since_ns = max(period.begin_ns, first_seen_ns, *(write.operation.done_ns for write in acknowledged))
            # An indeterminate write may take effect at any later time, and give the value another life.
            lives = 1 + len(sources) - max(1, len(acknowledged))
            if self._lives_outlasted(seen, since_ns, expiry_limit_s(ttl_s, share)) >= lives:
                lasted_s = (begin_ns - since_ns) / NS
                text = (
                    f"{seen} still saw the value to which {sources[-1]} had given a TTL of {ttl_s:g} s, although "
                    f"{period.leader} had been leader without a fault for {lasted_s:.1f} s of its life"
                )
                self._report("value-expired-late", text, sources[-1], seen)
                return

    def _lives_outlasted(self, last: _Access, since_ns: int, limit_s: float) -> int:
        """Counts the observations of a value, up to the last, that each came a whole limit after the one before."""
        count = 0
        for seen in sorted(self.observations, key=lambda each: each.operation.done_ns):
            begin_ns, end_ns = seen.operation.span_ns
            if seen.value == last.value and end_ns <= last.operation.done_ns and begin_ns > since_ns + limit_s * NS:
                count += 1
                since_ns = end_ns
        return count

    def _begun_before(self, seen: _Access) -> list[_Access]:
        others = (write for write in self.writes if write.operation is not seen.operation)
        return [write for write in others if write.operation.invoked < seen.operation.returned]

    def _replacement(self, write: _Access, seen: _Access) -> _Access | None:
        """Returns an access between the two which shows that another write had followed this one."""
        different = [each for each in self.observations if each.value not in (None, write.value)]
        return _between(write, [*self.writes, *different], seen)

    def _disappearance(self, write: _Access, seen: _Access) -> _Access | None:
        return _between(write, [each for each in self.observations if each.value is None], seen)

    def _report(self, kind: str, text: str, *accesses: _Access) -> None:
        self.findings.report(kind, text, *(each.operation for each in accesses), key=self.name)


def _between(first: _Access, accesses: Sequence[_Access], last: _Access) -> _Access | None:
    return next((each for each in accesses if first.precedes(each) and each.precedes(last)), None)


def _may_have_expired(write: _Access, seen: _Access, share: float) -> bool:
    ttl_s = ttl_of(write.value)
    return ttl_s is not None and seen.operation.done_ns >= write.operation.invoke.time + share * ttl_s * NS


def _writes(operations: Sequence[Operation]) -> Iterator[_Access]:
    for operation in operations:
        argument = operation.invoke.value
        if operation.outcome is EventType.FAIL:
            continue
        if operation.f in (STORE, EXCHANGE) or _has_ignored_condition(operation):
            yield _Access(operation, argument)
        elif operation.f == SWAP and (operation.outcome is EventType.INFO or operation.value[SAW] == argument[0]):
            yield _Access(operation, argument[1])


def _observations(operations: Sequence[Operation]) -> Iterator[_Access]:
    for operation in operations:
        if operation.outcome is not EventType.OK:
            continue
        if operation.f == "read":
            yield _Access(operation, operation.value)
        elif operation.f in (SWAP, EXCHANGE):
            yield _Access(operation, operation.value[SAW])


def _has_ignored_condition(operation: Operation) -> bool:
    return operation.f == ROLL_BACK and operation.outcome is EventType.OK and bool(operation.value[COMMITTED])
