"""Checks that each name gets one owner, as far as an isolation level demands it.

A claim, recorded as `cas [null, owner]`, writes its own key if the name's key range is empty. A read returns null, the
owner, or a list of several owners. Two owners are write skew on a predicate, which only serializability prevents.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import interval, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Each name has at most one owner, and reads return it."
STALE_READS: Final = {"missed-own-claim": "G-single-process", "missed-claim": "G-single-realtime"}
ANOMALIES: Final = {"aborted-owner": "G1a", "future-owner": "G1c-realtime", "two-owners": "G2", **STALE_READS}
"""The mildest isolation anomaly that explains each finding."""

Violation = tuple[str, str, Sequence[Operation]]


@dataclass(frozen=True)
class SingleOwner:
    """Checks claims against the `expected` isolation level. Unless `linearizable`, reads may be stale."""

    expected: str
    linearizable: bool = True
    name: str = "single-owner"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings(self.expected, ANOMALIES, unchecked=() if self.linearizable else STALE_READS)
        checked = 0
        for key, operations in by_key(recording.history.operations).items():
            budget.spend()
            checked += sum(op.outcome is EventType.OK for op in operations)
            for kind, problem, involved in _violations(operations):
                if self.linearizable or kind not in STALE_READS:
                    findings.report(kind, f"{problem}: {'; '.join(map(_describe, involved))}", *involved, key=key)
        return findings.result(
            self.name, GUARANTEE, operations=checked, unknown=None if checked else "no name was used"
        )


def _violations(operations: Sequence[Operation]) -> Iterator[Violation]:
    claims = {canonical(op.invoke.value[1]): op for op in operations if op.f == "cas"}
    won = {owner: op for owner, op in claims.items() if op.outcome is EventType.OK and op.matched}
    evidence = dict(won)  # an operation that shows that each owner's claim committed
    for read in (op for op in operations if op.f == "read" and op.outcome is EventType.OK):
        shown = [*map(canonical, _owners(read))]
        for owner in shown:
            claim = claims.get(owner)
            if claim is None or shown.count(owner) > 1:
                yield "unexpected-owner", "an owner appears more often than it was claimed", [read]
            elif claim.outcome is not EventType.INFO and owner not in won:
                yield "aborted-owner", "a rejected claim is visible", [claim, read]
            else:
                evidence.setdefault(owner, read)
                if read.returned < claim.invoked:
                    yield "future-owner", "a claim is visible before it was sent", [read, claim]
        for owner, claim in won.items():
            if claim.returned < read.invoked and owner not in shown:
                kind = "missed-own-claim" if claim.process == read.process else "missed-claim"
                yield kind, "an acknowledged claim is missing", [claim, read]
    if len(evidence) > 1:
        distinct = {op.invoked: op for op in evidence.values()}  # one read may show several owners
        yield "two-owners", "several claims succeeded", list(distinct.values())


def _owners(read: Operation) -> Sequence[object]:
    if read.value is None:
        return []
    return read.value if isinstance(read.value, list) else [read.value]


def _describe(op: Operation) -> str:
    action = f"read {value(op.value)}" if op.f == "read" else f"claimed for {value(op.invoke.value[1])}"
    return f"process {op.process} {action} {interval(op)}"
