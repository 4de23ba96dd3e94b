"""Checks that a read that sees an insert also sees every insert acknowledged before that one was sent.

Strict serializability requires this, but plain serializability does not. It typically fails when transactions are
ordered by clocks.

Inserts are either adds to a set that is read whole (`write` in Jepsen's workload), or transactions that write a key
once and are read in groups. Indeterminate inserts and removed elements never count as missing. An element that is added
repeatedly has the times of its first invocation and first acknowledgement.

For each read, it suffices to test the insert that was sent last among those that the read saw.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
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
        checked = _check_transactions(transactions_of(live), findings)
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

    ids: dict[Hashable, int] = field(default_factory=dict)
    """The id of each inserted element or key. Ids are positions in the two lists."""
    sent: list[Operation] = field(default_factory=list)
    acknowledged: list[Operation | None] = field(default_factory=list)

    def add(self, name: Hashable, op: Operation) -> None:
        if name not in self.ids:
            self.ids[name] = len(self.sent)
            self.sent.append(op)
            self.acknowledged.append(None)
        if op.outcome is EventType.OK:
            earliest = self.acknowledged[self.ids[name]]
            if earliest is None or op.returned < earliest.returned:
                self.acknowledged[self.ids[name]] = op

    def precedes(self, first_id: int, second_id: int) -> bool:
        """Returns True if the first insert was acknowledged before the second was sent."""
        first = self.acknowledged[first_id]
        return first is not None and first.returned < self.sent[second_id].invoked


# Sets, read whole.


def _check_set(key: str | None, operations: Sequence[Operation], findings: Findings) -> int:
    """Reports the reversals in one set, and returns the number of reads that saw an insert."""
    inserts = _Inserts()
    for op in operations:
        if op.f in INSERTS:
            inserts.add(canonical(op.value), op)
    # The event indexes at which the inserts were sent and acknowledged, by id. No read has to show a removed element.
    sent_at = np.array([op.invoked for op in inserts.sent], dtype=np.int64)
    acknowledged_at = np.array([op.returned if op else PENDING for op in inserts.acknowledged], dtype=np.int64)
    removed = {canonical(op.value) for op in operations if op.f == "remove"}
    acknowledged_at[[inserts.ids[element] for element in removed if element in inserts.ids]] = PENDING
    sorted_acknowledgements = np.sort(acknowledged_at)

    reads = [op for op in operations if op.f == "read" and op.outcome is EventType.OK and op.value is not None]
    checked = 0
    for read in reads:
        if not isinstance(read.value, list):
            raise ModelMismatch(read.invoked, f"a read must return a list of inserted values, not {value(read.value)}")
        seen_ids = _inserted_ids(inserts.ids, read.value)
        if len(seen_ids):
            checked += 1
            latest = int(seen_ids[np.argmax(sent_at[seen_ids])])
            # Comparing counts first keeps the time for a correct read proportional to the size of that read.
            required_count = np.searchsorted(sorted_acknowledgements, sent_at[latest])
            if np.count_nonzero(acknowledged_at[seen_ids] < sent_at[latest]) < required_count:
                missed_ids = np.setdiff1d(np.flatnonzero(acknowledged_at < sent_at[latest]), seen_ids)
                missed = int(missed_ids[np.argmin(acknowledged_at[missed_ids])])
                _report_reversal(findings, key, inserts, read, latest=latest, missed=missed)
    return checked


def _inserted_ids(ids: Mapping[Hashable, int], elements: Sequence[Any]) -> NDArray[np.int64]:
    """Returns the distinct ids of the elements that were actually inserted."""
    is_canonical = set(map(type, elements)) <= {int, str}
    names = elements if is_canonical else list(map(canonical, elements))
    element_ids = np.fromiter(map(ids.get, names, repeat(NEVER_INSERTED)), np.int64, len(names))
    return np.unique(element_ids[element_ids != NEVER_INSERTED])


# Transactions, read in groups.


def _check_transactions(transactions: Sequence[Operation], findings: Findings) -> int:
    inserts = _Inserts()
    for op in transactions:
        for f, key, _ in op.value:
            if f == "w":
                inserts.add(qualified_key(op, key), op)
    checked = 0
    for read in transactions:
        if read.outcome is not EventType.OK:
            continue
        observed = [(inserts.ids[name], result) for name, result in _external_reads(read) if name in inserts.ids]
        seen = [insert for insert, result in observed if result is not None]
        if seen:
            checked += 1
            latest = max(seen, key=lambda insert: inserts.sent[insert].invoked)
            missed = [insert for insert, result in observed if result is None and inserts.precedes(insert, latest)]
            if missed:
                _report_reversal(findings, read.key, inserts, read, latest=latest, missed=missed[0])
    return checked


def _external_reads(op: Operation) -> list[tuple[Hashable, Any]]:
    """Returns the keys that a transaction read without writing them, with the values that it saw."""
    written = {qualified_key(op, key) for f, key, _ in op.value if f == "w"}
    reads = [(qualified_key(op, key), seen) for f, key, seen in op.value if f == "r"]
    return [(name, seen) for name, seen in reads if name not in written]


def _report_reversal(
    findings: Findings, key: str | None, inserts: _Inserts, read: Operation, *, latest: int, missed: int
) -> None:
    first, second = inserts.acknowledged[missed], inserts.sent[latest]
    assert first is not None
    text = (
        f"process {first.process}'s insert of {_describe_inserted(first)} was acknowledged {at(first.done_ns)}, "
        f"before process {second.process}'s of {_describe_inserted(second)} was sent {at(second.invoke.time)}, "
        f"but process {read.process} saw the second without the first {at(read.done_ns)}"
    )
    findings.report("causal-reverse", text, first, second, read, key=key)


def _describe_inserted(op: Operation) -> str:
    return ", ".join(value(key) for f, key, _ in op.value if f == "w") if op.f == "txn" else value(op.value)
