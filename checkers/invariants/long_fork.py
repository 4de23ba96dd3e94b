"""Detects long forks, in which different readers see writes in different orders.

Each key is inserted once. If one read sees x but not y, and another y but not x, no order of the inserts explains both.
Parallel snapshot isolation permits this; snapshot isolation does not (Sovran et al., "Transactional storage for
geo-replicated systems", SOSP 2011, section 3). Longer variants are cycles in the same graph (snapshot_reads.py), so all
are found in near-linear time.

A key with several inserts that did not fail makes the verdict unknown. A transaction's reads of keys that it writes are
ignored. A value that had not been inserted is reported as invented.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Description, Findings, as_scalar
from raftstorm.checkers.invariants.read_write_transactions import qualified_key, transactions_of
from raftstorm.checkers.invariants.snapshot_reads import Snapshot, SnapshotGraph, advanced_object
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "All readers see the inserts in one order."
Inserts = dict[Hashable, Operation]


@dataclass(frozen=True)
class LongFork:
    name: str = "long-fork"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks for long forks. Raises ModelMismatch if a transaction has a step other than a read or write."""
        findings = Findings()
        live = [op for op in recording.history.operations if op.outcome is not EventType.FAIL]
        transactions = transactions_of(live)
        inserts, repeated = inserted(transactions)
        snapshots = []
        for op in transactions:
            if op.outcome is EventType.OK:
                levels = _levels(op, inserts, repeated, findings)
                if len(levels) > 1:
                    snapshots.append(Snapshot(op, levels))
        budget.spend()
        for cycle in SnapshotGraph(snapshots).cycles():
            _report_fork(findings, cycle, inserts)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=len(snapshots),
            unknown=_unknown_reason(len(snapshots), len(repeated)),
            reads=len(snapshots),
            early_reads=sum(not any(snapshot.levels.values()) for snapshot in snapshots),
            late_reads=sum(all(snapshot.levels.values()) for snapshot in snapshots),
            keys=len(inserts),
        )


def _unknown_reason(reads: int, repeated: int) -> str | None:
    if repeated:
        return f"{repeated:,} keys were inserted more than once"
    return None if reads else "no transaction read several keys"


def inserted(transactions: Sequence[Operation]) -> tuple[Inserts, set[Hashable]]:
    """Returns the transaction that inserts each key, and the keys that are inserted more than once."""
    inserts: Inserts = {}
    repeated: set[Hashable] = set()
    for op in transactions:
        for name in {qualified_key(op, key) for f, key, _ in op.value if f == "w"}:
            if inserts.setdefault(name, op) is not op:
                repeated.add(name)
    return inserts, repeated


def _levels(op: Operation, inserts: Inserts, repeated: set[Hashable], findings: Findings) -> dict[Hashable, int]:
    """Maps each key that a transaction read to 1 if it saw the insert, and to 0 otherwise. Reports invented values."""
    written = {qualified_key(op, key) for f, key, _ in op.value if f == "w"}
    levels: dict[Hashable, int] = {}
    for f, key, seen in op.value:
        name = qualified_key(op, key)
        if f != "r" or name in written or name in repeated:
            continue
        levels[name] = 0 if seen is None else 1
        if seen is not None and not _was_inserted(inserts.get(name), key, seen, op):
            read = f"process {op.process} read {value(seen)} from {value(key)} {at(op.done_ns)}"
            findings.report("invented-value", f"{read}, which had not been inserted there", op, key=str(key))
            del levels[name]
    return levels


def _was_inserted(insert: Operation | None, key: Any, seen: Any, read: Operation) -> bool:
    if insert is None or insert.invoked > read.returned:
        return False
    name, wanted = canonical(key), canonical(seen)
    return any(f == "w" and canonical(at_key) == name and canonical(put) == wanted for f, at_key, put in insert.value)


def _report_fork(findings: Findings, cycle: list[Snapshot], inserts: Inserts) -> None:
    def describe() -> Description:
        pairs = list(zip(cycle, [*cycle[1:], cycle[0]], strict=True))
        names = [name for one, other in pairs if (name := advanced_object(one, other)) is not None]
        text = "no order of the inserts explains these reads: " + "; ".join(_before(*pair) for pair in pairs)
        return text, [*(snapshot.read for snapshot in cycle), *(inserts[name] for name in names)]

    findings.add("long-fork", describe)


def _before(one: Snapshot, other: Snapshot) -> str:
    """Explains why the first read must precede the second."""
    name = advanced_object(one, other)
    assert isinstance(name, tuple)
    return f"process {one.read.process} did not see {value(as_scalar(name[1]))}, and process {other.read.process} did"
