"""Eventually consistent counters and sets, as in Maelstrom's workloads.

Ordinary reads may be stale, but not impossible. A final read, made after the system has had time to converge, must
reflect every update that was acknowledged before it began.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings, listing
from raftstorm.checkers.invariants.set_full import SetFull
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.promises import CONVERGENCE
from raftstorm.checkers.replica_agreement import is_final, settled_reads
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MAX_SUMS: Final = 1 << 22
"""With more possible values of a counter than this, the check gives up as if it had run out of memory."""
COUNTER_GUARANTEE: Final = "Every final read is the sum of all acknowledged adds and any of the indeterminate ones."


@dataclass(frozen=True)
class ConvergentCounter:
    """Checks that a counter's final reads have converged.

    If there are no final reads, each process's last read can confirm convergence but not refute it.
    """

    initial: int = 0
    grow_only: bool = False
    name: str = "convergent-counter"

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings, checked, unknown = Findings(), 0, None
        for operations in by_key(recording.history.operations).values():
            adds = [op for op in operations if op.f == "add" and op.outcome is not EventType.FAIL]
            for add in adds:
                if type(add.value) is not int or (self.grow_only and add.value < 0):
                    hint = "a non-negative integer (see pn-counter)" if self.grow_only else "an integer"
                    raise ModelMismatch(add.invoked, f"add needs {hint}, not {value(add.value)}")
            self._check_range(operations, adds, findings)
            final_reads = _final_reads(operations)
            reads = final_reads or _last_reads(operations)
            checked += len(reads)
            if not reads:
                unknown = "no final read succeeded"
            for read in reads:
                sums = self.possible_sums(adds, read, budget)
                if canonical(read.value) in sums:
                    continue
                if final_reads:
                    was_right = any(canonical(op.value) in sums for op in operations if is_final(op))
                    differ = was_right or any(other.value != read.value for other in reads)
                    _report_wrong_sum(findings, read, sums, CONVERGENCE if differ else "")
                elif any(map(is_final, operations)):
                    unknown = "no final read succeeded, and the last reads before them had not converged"
                else:
                    unknown = "the last reads had not converged, but none is marked as final (:final? true)"
        return findings.result(self.name, COUNTER_GUARANTEE, operations=checked, unknown=unknown)

    def _check_range(self, operations: Sequence[Operation], adds: Sequence[Operation], findings: Findings) -> None:
        """Reports ordinary reads that no amount of staleness explains. A replica may not have its initial value yet."""
        invoked = [add.invoked for add in adds]
        # At position n, these hold the bounds of the counter once the first n adds have been invoked.
        lowest = [*accumulate((min(add.value, 0) for add in adds), initial=min(self.initial, 0))]
        highest = [*accumulate((max(add.value, 0) for add in adds), initial=max(self.initial, 0))]
        for read in operations:
            if read.f != "read" or read.outcome is not EventType.OK or is_final(read):
                continue
            if type(read.value) not in (int, float):
                raise ModelMismatch(read.invoked, f"a read must return an integer, not {value(read.value)}")
            count = bisect_left(invoked, read.returned)
            if not lowest[count] <= read.value <= highest[count]:
                allowed = f"{lowest[count]} to {highest[count]}"
                text = f"process {read.process} read {value(read.value)}, but the adds by then allow only {allowed}"
                findings.report("impossible-value", text, read, key=read.key)

    def possible_sums(self, adds: Sequence[Operation], read: Operation, budget: Budget) -> set[int]:
        """Returns the values that a final read may see. An add that overlaps it may or may not be included."""
        sums = {self.initial + sum(add.value for add in adds if add.returned < read.invoked)}
        for add in adds:
            if add.returned > read.invoked and add.invoked < read.returned:
                budget.spend()
                sums |= {total + add.value for total in sums}
                if len(sums) > MAX_SUMS:
                    raise MemoryError
        return sums


def _report_wrong_sum(findings: Findings, read: Operation, sums: set[int], promise: str) -> None:
    """A wrong value on which all nodes agree violates the workload's own promise."""
    expected = f"one of {listing(sorted(sums))}" if len(sums) > 1 else listing(sorted(sums))
    text = f"process {read.process}'s final read returned {value(read.value)}, but the adds sum to {expected}"
    findings.report("wrong-final-value", text, read, key=read.key, promise=promise)


@dataclass(frozen=True)
class ConvergentSet:
    """Checks that no element is lost or invented, and that each final read has every acknowledged element."""

    name: str = "convergent-set"

    def check(self, recording: Recording, budget: Budget) -> Result:
        for op in recording.history.operations:
            if op.f == "read" and op.outcome is EventType.OK and not isinstance(op.value, list | tuple):
                raise ModelMismatch(op.invoked, f"a read must return a list, not {value(op.value)}")
        keys = by_key(recording.history.operations)
        unsettled = {key for key, operations in keys.items() if _awaits_final_reads(operations)}
        result = SetFull(linearizable=False, name=self.name, unsettled_keys=unsettled).check(recording, budget)
        if result.verdict is Verdict.INVALID:
            return result
        for operations in keys.values():
            for read in _final_reads(operations):
                if anomaly := missing_element(operations, read):
                    result.anomalies.append(anomaly)

        if result.anomalies:
            result.verdict, result.reason = Verdict.INVALID, None
        elif not any(op.f == "add" and op.outcome is not EventType.FAIL for op in recording.history.operations):
            result.verdict, result.reason = Verdict.UNKNOWN, "nothing was added, so nothing was tested"
        elif not all(_final_reads(operations) or _last_reads(operations) for operations in keys.values()):
            result.verdict, result.reason = Verdict.UNKNOWN, "no read succeeded after the last add"
        elif result.details.get("lost"):  # SetFull counts these for the unsettled keys, but does not report them
            result.verdict, result.reason = Verdict.UNKNOWN, "elements were still missing, but may have come later"
        return result


def _awaits_final_reads(operations: Sequence[Operation]) -> bool:
    """Returns True if a raftstorm run ended before its final reads. Other tools do not mark reads as eventual."""
    last_add = max((op.returned for op in operations if op.f == "add" and op.outcome is EventType.OK), default=-1)
    has_final_read = any(read.invoked > last_add for read in _final_reads(operations))
    return any(op.invoke.read == "eventual" for op in operations) and not has_final_read


def missing_element(operations: Sequence[Operation], read: Operation) -> Anomaly | None:
    accounted_for = {*map(canonical, read.value), *(canonical(op.value) for op in operations if op.f == "remove")}
    for op in operations:
        acknowledged = op.f in ("add", "send") and op.outcome is EventType.OK and op.returned < read.invoked
        if acknowledged and canonical(op.value) not in accounted_for:
            text = f"process {read.process}'s final read lacks {value(op.value)}, which process {op.process} had added"
            return Anomaly(
                kind="not-converged",
                text=text,
                operations=[op.invoked, read.invoked],
                key=read.key,
                promise=CONVERGENCE,
            )
    return None


def _final_reads(operations: Sequence[Operation]) -> list[Operation]:
    return settled_reads(op for op in operations if op.f == "read")


def _last_reads(operations: Sequence[Operation]) -> list[Operation]:
    """Returns each process's last successful read, if it began after the last acknowledged add."""
    successful = [op for op in operations if op.outcome is EventType.OK]
    last_add = max((op.returned for op in successful if op.f == "add"), default=-1)
    last_by_process = {op.process: op for op in successful if op.f == "read" and op.invoked > last_add}
    return list(last_by_process.values())
