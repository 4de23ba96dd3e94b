"""Checks the recorded evidence of disk faults against the node's documented behaviour (docs/reference/faults.md).

A node that ignores a damaged or failing disk can look healthy to clients for a whole run, because the other copies hide
its loss. The evidence shows it directly.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect, effects_of
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.checkers.promises import RAFT_INVARIANTS
from raftstorm.checkers.raft.catalog import describe_violation
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

KIND: Final = "disk-fault-ignored"
INVARIANT: Final = "disk-faults-stop-the-node"


@dataclass(frozen=True)
class DiskFaultResponse:
    """Reports nodes that start from damaged or unreadable files, or keep running after a failed sync."""

    name: str = "disk-faults"
    judges = (RAFT_INVARIANTS,)

    def check(self, recording: Recording, budget: Budget) -> Result:
        completed = (event for event in recording.history.nemesis if event.type is EventType.OK)
        events = [event for event in completed if Effect.IMPAIRS_DISK in effects_of(event)]
        anomalies = [
            Anomaly(
                kind=KIND,
                text=f"at {event.time / 1e9:.3f} s: {describe_violation(INVARIANT, what)}",
                details={"node": node, "fault": event.fault, "at_ns": event.time},
            )
            for event, node, what in _violations(events)
        ]
        return Result(
            checker=self.name,
            verdict=Verdict.INVALID if anomalies else Verdict.VALID,
            anomalies=anomalies,
            operations=len(events),
            details={"promise": "A node stops when a sync fails, and does not start from damaged or unreadable files."},
        )


def _violations(events: Sequence[Event]) -> Iterator[tuple[Event, str, str]]:
    """Yields the event, the node and a description for each node that ignored a disk fault."""
    pids: dict[tuple[str | None, str], int | None] = {}  # each server's pid at the injection, by fault id and node
    for event in events:
        fault = FaultEvent.of(event)
        for node, evidence in _by_node(event):
            if fault.action is Action.BEGIN:
                pids[event.fault, node] = evidence.get("pid")
                if evidence.get("starts") is True:
                    damage = _describe_damage(fault.details.get("shape"), evidence)
                    yield event, node, f"{node} started although {damage}"
                continue
            # At the healing, the same process is still running, or had to be killed.
            pid, failed = pids.get((event.fault, node)), evidence.get("syncs_failed")
            if failed and pid is not None and pid in (evidence.get("pid"), evidence.get("killed")):
                yield event, node, f"{node} kept running as process {pid} although {failed} of its syncs failed"


def _by_node(event: Event) -> Iterator[tuple[str, Mapping[str, Any]]]:
    if isinstance(event.evidence, Mapping):
        yield from ((node, evidence) for node, evidence in event.evidence.items() if isinstance(evidence, Mapping))


def _describe_damage(shape: object, evidence: Mapping[str, Any]) -> str:
    if "file" not in evidence:
        return "its files could not be read"
    return f"{evidence['file']} was damaged at byte {evidence.get('byte', evidence.get('size_bytes'))} ({shape})"
