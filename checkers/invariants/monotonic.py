"""Checks that reads never see an increasing number decrease, such as a revision, a clock or a grow-only counter.

A read that saw a smaller number precedes one that saw a greater. The history is valid exactly if these constraints have
no cycle with real-time order (`order="real-time"`) or each process's own order (`order="process"`). Null is less than
every number.

A transaction, or a `read` that returns {key: number}, observes several keys at once. An `inc` counts as a read of its
result if that is such a map, or if it had no argument. Other writes are ignored.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.invariants.findings import Description, Findings
from raftstorm.checkers.invariants.read_write_transactions import qualified_key, transactions_of
from raftstorm.checkers.invariants.snapshot_reads import Snapshot, SnapshotGraph, advanced_object
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "No read sees an increasing number decrease."
UNWRITTEN: Final = float("-inf")


@dataclass(frozen=True)
class Monotonic:
    """Checks that values never decrease, either in real-time order or in each process's own order."""

    order: Literal["real-time", "process"] = "real-time"
    name: str = "monotonic"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks that values never decrease.

        Raises ModelMismatch if a transaction has a step other than a read or write.
        """
        findings = Findings()
        done = [op for op in recording.history.operations if op.outcome is EventType.OK]
        transactions_of(done)  # only to validate their steps
        seen = [Snapshot(op, _levels(op)) for op in done]
        snapshots = [one for one in seen if one.levels and all(map(_is_number, one.levels.values()))]
        non_numeric = sum(bool(one.levels) for one in seen) - len(snapshots)
        budget.spend()
        graph = SnapshotGraph(snapshots)
        if self.order == "real-time":
            graph.add_real_time()
        else:
            graph.add_processes()
        budget.spend()
        for cycle in graph.cycles():
            _report_decrease(findings, cycle)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=len(snapshots),
            unknown=_unknown_reason(len(snapshots), non_numeric),
            reads=len(snapshots),
        )


def _unknown_reason(reads: int, non_numeric: int) -> str | None:
    if non_numeric:
        return f"{non_numeric:,} reads saw something other than numbers"
    return None if reads else "nothing was read"


def _levels(op: Operation) -> dict[Any, Any]:
    """Returns the number that an operation saw for each key, as the *levels* of a `Snapshot`.

    Keys are pairs, as `qualified_key` makes them. An operation on a single number has its own key in both places."""
    if op.f in (*READS, "inc") and isinstance(op.value, dict):
        return {qualified_key(op, key): UNWRITTEN if seen is None else seen for key, seen in op.value.items()}
    if op.f in READS or (op.f == "inc" and op.invoke.value is None and op.value is not None):
        return {(op.key, op.key): UNWRITTEN if op.value is None else op.value}
    if op.f == "txn":
        return {qualified_key(op, key): UNWRITTEN if seen is None else seen for f, key, seen in op.value if f == "r"}
    return {}


def _is_number(level: Any) -> bool:
    return type(level) in (int, float)


def _report_decrease(findings: Findings, cycle: list[Snapshot]) -> None:
    def describe() -> Description:
        pairs = zip(cycle, [*cycle[1:], cycle[0]], strict=True)
        text = "in every order of these reads, some number decreases: " + "; ".join(_before(*pair) for pair in pairs)
        return text, [snapshot.read for snapshot in cycle]

    findings.add("fell" if len(cycle) == 2 else "cycle", describe, key=cycle[0].read.key)


def _before(one: Snapshot, other: Snapshot) -> str:
    """Explains why the first read must precede the second."""
    name = advanced_object(one, other)
    first, second = one.read, other.read
    if name is None:  # no number increased between them, so their order is that of real time or of one process
        return (
            f"process {first.process}'s read returned {at(first.done_ns)}, before process {second.process}'s "
            f"began {at(second.invoke.time)}"
        )
    lower, upper = _seen(one.levels, name), _seen(other.levels, name)
    of_key = f" of {value(name[1])}" if isinstance(name, tuple) and name != (None, None) else ""
    return f"process {first.process} saw {lower}{of_key}, and process {second.process} {upper}"


def _seen(levels: Mapping[Any, Any], name: Any) -> str:
    return "nothing" if levels[name] == UNWRITTEN else value(levels[name])
