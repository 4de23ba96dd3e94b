"""Checks that a read that sees an insert also sees every insert acknowledged before that one was sent.

Strict serializability requires this, but plain serializability does not. It typically fails when transactions are
ordered by clocks.

Inserts are either adds to a set that is read whole (`write` in Jepsen's workload), or transactions that write a key
once and are read in groups. Indeterminate inserts and removed elements never count as missing. An element that is added
repeatedly has the times of its first invocation and first acknowledgement.

It suffices to test the latest insert in each read. The inserts acknowledged before it are a prefix of the
acknowledgement order, so counting them takes time proportional to the size of the read.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import repeat
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.read_write_transactions import qualified_key, transactions_of
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "A read that sees an insert also sees every insert acknowledged before that one was sent."
NEVER_INSERTED: Final = -1
INSERTS: Final = ("add", "write")


@dataclass(frozen=True)
class CausalReverse:
    name: str = "causal-reverse"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the recording.

        Raises ModelMismatch for a read that does not return a list, or for an unsupported transaction.
        """
        findings = Findings()
        live = [op for op in recording.history.operations if op.outcome is not EventType.FAIL]
        checked = _check_groups(transactions_of(live), findings)
        for key, operations in by_key([op for op in live if op.f != "txn"]).items():
            budget.spend()
            checked += _check_set(key, operations, findings)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=checked,
            unknown=None if checked else "no read saw any insert",
            reads=checked,
        )


@dataclass
class _Inserts:
    """The operations that first sent and first acknowledged each insert."""

    numbers: dict[Hashable, int] = field(default_factory=dict)
    """Each insert's position in the two lists."""
    sent: list[Operation] = field(default_factory=list)
    acknowledged: list[Operation | None] = field(default_factory=list)

    def add(self, name: Hashable, op: Operation) -> None:
        number = self.numbers.setdefault(name, len(self.numbers))
        if number == len(self.sent):
            self.sent.append(op)
            self.acknowledged.append(None)
        before = self.acknowledged[number]
        if op.outcome is EventType.OK and (before is None or op.returned < before.returned):
            self.acknowledged[number] = op

    def acknowledged_at(self, removed: Iterable[Hashable]) -> NDArray[np.int64]:
        """Returns when each insert was acknowledged; PENDING for removed elements, which may be missing."""
        times = np.array([PENDING if op is None else op.returned for op in self.acknowledged], dtype=np.int64)
        times[[self.numbers[name] for name in removed if name in self.numbers]] = PENDING
        return times


# Sets, read whole.


def _check_set(key: str | None, operations: Sequence[Operation], findings: Findings) -> int:
    inserts = _Inserts()
    for op in operations:
        if op.f in INSERTS:
            inserts.add(canonical(op.value), op)
    removed = {canonical(op.value) for op in operations if op.f == "remove"}
    sent_at = np.array([op.invoked for op in inserts.sent], dtype=np.int64)
    acknowledged_at = inserts.acknowledged_at(removed)
    acknowledgements = np.sort(acknowledged_at)
    checked = 0
    for read in operations:
        if read.f != "read" or read.outcome is not EventType.OK or read.value is None:
            continue
        if not isinstance(read.value, list):
            raise ModelMismatch(read.invoked, f"a read must return a list of inserted values, not {value(read.value)}")
        seen = _numbers(inserts.numbers, read.value)
        if len(seen):
            checked += 1
            latest = int(seen[np.argmax(sent_at[seen])])
            required_count = np.searchsorted(acknowledgements, sent_at[latest])
            if (acknowledged_at[seen] < sent_at[latest]).sum() < required_count:
                missed = np.setdiff1d(np.flatnonzero(acknowledged_at < sent_at[latest]), seen)
                oldest_missed = int(missed[np.argmin(acknowledged_at[missed])])
                _report_reversal(findings, key, inserts, read, latest=latest, missed=oldest_missed)
    return checked


def _numbers(numbers: Mapping[Hashable, int], elements: Sequence[Any]) -> NDArray[np.int64]:
    """Returns the distinct ids of the elements that were actually inserted."""
    names = elements if set(map(type, elements)) <= {int, str} else list(map(canonical, elements))
    found = np.fromiter(map(numbers.get, names, repeat(NEVER_INSERTED)), np.int64, len(names))
    return np.unique(found[found != NEVER_INSERTED])


# Transactions, read in groups.


def _check_groups(transactions: Sequence[Operation], findings: Findings) -> int:
    inserts = _Inserts()
    for op in transactions:
        for f, key, _ in op.value:
            if f == "w":
                inserts.add(qualified_key(op, key), op)
    checked = 0
    for read in transactions:
        if read.outcome is not EventType.OK:
            continue
        observed = [(inserts.numbers[name], what) for name, what in _reads(read) if name in inserts.numbers]
        seen = [number for number, what in observed if what is not None]
        if seen:
            checked += 1
            latest = max(seen, key=lambda number: inserts.sent[number].invoked)
            missed = [number for number, what in observed if what is None and _before(inserts, number, latest)]
            if missed:
                _report_reversal(findings, read.key, inserts, read, latest=latest, missed=missed[0])
    return checked


def _reads(op: Operation) -> list[tuple[Hashable, Any]]:
    """Returns the keys that a transaction read without writing them, with the values that it saw."""
    written = {qualified_key(op, key) for f, key, _ in op.value if f == "w"}
    reads = [(qualified_key(op, key), seen) for f, key, seen in op.value if f == "r"]
    return [(name, seen) for name, seen in reads if name not in written]


def _before(inserts: _Inserts, one: int, other: int) -> bool:
    acknowledged = inserts.acknowledged[one]
    return acknowledged is not None and acknowledged.returned < inserts.sent[other].invoked


def _report_reversal(
    findings: Findings, key: str | None, inserts: _Inserts, read: Operation, *, latest: int, missed: int
) -> None:
    first, second = inserts.acknowledged[missed], inserts.sent[latest]
    assert first is not None
    text = (
        f"process {first.process}'s insert of {_what(first)} was acknowledged {at(first.done_ns)}, before "
        f"process {second.process}'s of {_what(second)} was sent {at(second.invoke.time)}, but process "
        f"{read.process} saw the second without the first {at(read.done_ns)}"
    )
    findings.report("causal-reverse", text, first, second, read, key=key)


def _what(op: Operation) -> str:
    return ", ".join(value(key) for f, key, _ in op.value if f == "w") if op.f == "txn" else value(op.value)
