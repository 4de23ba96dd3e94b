"""Explains anomalies by nodes that restarted without committed, durable entries (Raft paper, figure 2).

Nodes whose disks were deliberately wiped or corrupted are excluded.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise, product
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.node_timelines import NodeState, NodeTimeline
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.results.analysis.cause.disruptions import crash_verb, crashes, fault_claim
from raftstorm.results.analysis.cause.evidence import Evidence, end_of
from raftstorm.results.analysis.cause.formatting import describe_operation, format_time, operation_claim, trace_claim
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Cause, Claim, cause

KEPT: Final = "entries-are-kept"
_ON_PURPOSE: Final = frozenset({Effect.DAMAGES_FILES, Effect.REPLACES_NODE})


class Loss(NamedTuple):
    last: NodeState
    """The last state before the restart."""
    back: NodeState
    """The first state after the restart."""

    @property
    def kept(self) -> int:
        """The index up to which the log should have survived the restart."""
        return min(self.last.durable or 0, self.last.commit)


class Losses:
    """Finds all restarts of a run that lost entries."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        found = [loss for timeline in evidence.timelines.values() for loss in _losses_of(timeline, evidence.faults)]
        self.found = sorted(found, key=lambda loss: loss.back.time)

    def explain(self, operations: Sequence[Operation]) -> Cause | None:
        """Returns the restart that lost one of the anomaly's operations, or else the first loss before they ended."""
        end = end_of(operations, self._evidence)
        before = [loss for loss in self.found if loss.back.time <= end]
        for loss, operation in product(before, operations):
            if self._lost_operation(loss, operation):
                return self._operation_cause(loss, operation)
        return self._general_cause(before[0]) if before else None

    def _lost_operation(self, loss: Loss, operation: Operation) -> bool:
        """Returns True if the node lost an operation that it had acknowledged as leader."""
        index = operation.log_index
        if operation.outcome is not EventType.OK or operation.f in OBSERVING or index is None:
            return False
        leadership = self._evidence.serving_leadership(operation)
        was_leader = leadership is not None and leadership.node == loss.last.node
        return was_leader and operation.done_ns <= loss.back.time and loss.back.last_index < index <= loss.kept

    def _operation_cause(self, loss: Loss, operation: Operation) -> Cause:
        action = f"{loss.last.node} acknowledged {describe_operation(operation)} at index {operation.log_index:,}"
        without = trace_claim(" and came back without it", loss.back)
        return cause(KEPT, [operation_claim(action, operation), self._exit_claim(loss, ", "), without])

    def _general_cause(self, loss: Loss) -> Cause:
        count = loss.kept - loss.back.last_index
        lost = f" and came back without {plural(count, 'entry')} that had been committed and on its disk"
        return cause(KEPT, [self._exit_claim(loss, f"{loss.last.node} "), trace_claim(lost, loss.back)])

    def _exit_claim(self, loss: Loss, before: str) -> Claim:
        """Describes how the process ended, naming the responsible fault if there is one."""
        node, evidence = loss.last.node, self._evidence
        for fault in evidence.during(loss.last.time, loss.back.time, crashes(evidence)):
            if node in fault.names("targets"):
                return fault_claim(f"{before}{crash_verb(fault, [node])} {fault.onset(node)}", fault, evidence, node)
        return trace_claim(f"{before}ended at {format_time(loss.last.time)}", loss.last)


def _losses_of(timeline: NodeTimeline, faults: Sequence[Fault]) -> Iterator[Loss]:
    for last, back in pairwise(timeline.states):
        loss = Loss(last, back)
        if last.pid != back.pid and back.event == "start" and back.last_index < loss.kept:
            deliberate = (fault for fault in faults if fault.effects & _ON_PURPOSE and fault.from_ns <= back.time)
            if not any(timeline.node in fault.names("targets") for fault in deliberate):
                yield loss
