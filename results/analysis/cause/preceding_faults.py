"""Records which faults each anomaly came after, so that a pattern such as "lost after a failover" can match it.

An anomaly's details get general terms such as "restart" or "failover" (triggers.py), and the id of its likeliest
fault. A run may have hundreds of faults, so they are narrowed down first: to those that were early enough, then to
those that were not mere background, and then to those since the system was last seen to be correct.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.coverage.fault_coverage import NO_EFFECT
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import CRASHES, OUTAGES, Effect
from raftstorm.checkers.history import READS, Operation
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.cause.circumstances import DEPOSED_LEADER, LOST_IN_POWER_LOSS, TWO_LEADERS
from raftstorm.results.analysis.cause.direct_violations import CANNOT_RESTART, NODE_FAILED, from_simulator
from raftstorm.results.analysis.cause.disruptions import REPLICATION_NS, cited_faults, victims
from raftstorm.results.analysis.cause.evidence import Evidence, writes
from raftstorm.results.analysis.cause.formatting import is_delete
from raftstorm.results.analysis.cause.interrupted_requests import follow_request, is_application
from raftstorm.results.analysis.cause.missed_writes import Miss, disappearance, find_miss, shows
from raftstorm.results.analysis.failure_signature import FAILED_WRITES
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict
from raftstorm.results.storage.untrusted_values import whole

NEAR_NS: Final = 2_000_000_000
"""A failover explains a lost write only if it was this close: a write that is older has had time to replicate."""
RECONNECTION_NS: Final = 1_000_000_000
"""A node may take this long after a fault to rejoin the others."""
_LOSSES: Final = ("lost-write", "lost-element")
_FAILOVERS: Final = (DEPOSED_LEADER, TWO_LEADERS)
_TERMS: Final = {
    **dict.fromkeys(CRASHES - {Effect.IMPAIRS_DISK}, triggers.RESTART),
    **dict.fromkeys((Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES), triggers.DISK_FAULT),
    Effect.LOSES_UNSYNCED_DATA: triggers.POWER_FAILURE,
}
"""The general term under which a pattern can name a fault with each effect."""


def with_circumstances(verdict: dict[str, Any], evidence: Evidence) -> dict[str, Any]:
    """Returns a verdict object with causes, whose anomalies have their circumstances and their likeliest fault."""
    if not verdict["anomalies"]:
        return verdict
    stored = decode_verdict(verdict)
    causes = {position: cause for cause in stored.causes for position in cause.anomalies}
    anomalies = []
    for position, anomaly in enumerate(verdict["anomalies"]):
        added = _FaultAttribution(stored.anomalies[position], causes.get(position), evidence).details()
        anomalies.append(anomaly | {"details": {**anomaly.get("details", {}), **added}})
    return verdict | {"anomalies": anomalies}


class _FaultAttribution:
    """Finds the faults that may have led to one anomaly."""

    def __init__(self, anomaly: StoredAnomaly, cause: Cause | None, evidence: Evidence) -> None:
        self._anomaly = anomaly
        self._cause = cause
        self._evidence = evidence
        self._circumstance = cause.circumstance if cause else None
        self._end_ns = whole(anomaly.details.get("time")) or anomaly_time_ns(anomaly, evidence) or evidence.end_ns
        self._operations = evidence.operations_at(anomaly.operations)
        self._miss: Miss | None = None
        """The write or delete that a read failed to see, with that read."""
        self._lost_write: Operation | None = None
        """The write that was lost rather than late, if any. `_miss` may be about a delete of its key instead."""
        if anomaly.kind != STALLED:  # the operations of a stall only show that work was waiting
            miss = find_miss(anomaly.kind, self._operations, evidence)
            if miss and (miss.is_lost or anomaly.kind in _LOSSES):
                self._lost_write = miss.write
            self._miss = _missed_delete(self._operations, evidence) or miss

    def details(self) -> dict[str, Any]:
        faults = self._earlier_faults()
        if not faults:
            return {triggers.AFTER: [triggers.NO_FAULT]}
        if outage := self._outage_before_failed_write(faults):
            return self._details_for([outage], likeliest_id=outage.id)
        foreground = _without_background(faults)
        recent = self._since_last_correct(foreground) or foreground
        return self._details_for(recent, likeliest_id=self._likeliest_id(foreground))

    def _details_for(self, faults: Sequence[Fault], likeliest_id: str) -> dict[str, Any]:
        terms = _terms_of(faults)
        if self._followed_failover(faults[0]):
            terms.add(triggers.FAILOVER)
        details: dict[str, Any] = {triggers.AFTER: sorted(terms), triggers.SUSPECT: likeliest_id}
        if self._miss and is_delete(self._miss.write):
            details[triggers.MISSED_DELETE] = True
        return details

    def _earlier_faults(self) -> Sequence[Fault]:
        """Returns all faults that may have led to the anomaly."""
        evidence = self._evidence
        if self._cause is not None and self._anomaly.kind == STALLED:
            return cited_faults(self._cause.claims, evidence) or _faults_during(0, self._end_ns, evidence)
        if is_application(evidence):
            request = follow_request(self._anomaly.kind, self._operations, evidence)
            if request:
                return cited_faults(request.claims, evidence)
        if self._lost_write is None:
            return _faults_during(0, self._end_ns, evidence)
        around_write = _faults_around(self._lost_write, evidence)
        if around_write and self._circumstance in _FAILOVERS:  # the read that proves the loss may come much later
            return around_write
        return _faults_during(self._lost_write.invoke.time - NEAR_NS, self._end_ns, evidence)

    def _outage_before_failed_write(self, faults: Sequence[Fault]) -> Fault | None:
        """If a read shows a write that had failed, returns the last outage before that write's response."""
        if self._anomaly.kind not in FAILED_WRITES or not self._operations:
            return None
        read = self._operations[-1]
        earlier = [op for op in self._evidence.on_key(read.key) if op.invoked < read.returned]
        failed_ns = [op.done_ns for op in earlier if op.outcome is EventType.FAIL and shows(read, op)]
        if not failed_ns:
            return None
        outages = [fault for fault in faults if fault.effects & OUTAGES and fault.from_ns <= max(failed_ns)]
        return outages[-1] if outages else None

    def _since_last_correct(self, faults: Sequence[Fault]) -> list[Fault]:
        """Keeps the faults since the system was last seen to be correct, which depends on the sort of anomaly."""
        evidence, details = self._evidence, self._anomaly.details
        if self._miss is not None:
            _, first_missed = disappearance(self._miss, evidence)
            since_write = evidence.during(self._miss.write.invoke.time, first_missed.done_ns, faults)
            if self._circumstance == LOST_IN_POWER_LOSS:
                return [fault for fault in since_write if Effect.LOSES_UNSYNCED_DATA in fault.effects]
            return since_write
        if self._circumstance == CANNOT_RESTART:
            return _since_last_start(details.get("node"), faults)
        crashed_ns = whole(details.get("time"))
        if self._anomaly.kind == NODE_FAILED and crashed_ns:
            return evidence.during(crashed_ns - NEAR_NS, crashed_ns, faults)
        first_uses = [evidence.on_key(op.key)[0].invoke.time for op in self._operations]
        return evidence.during(min(first_uses, default=0), evidence.end_ns, faults)

    def _likeliest_id(self, faults: Sequence[Fault]) -> str:
        """Prefers an outage of the node that missed a write, then a fault that the cause cites, then the last fault."""
        with_effects = [fault for fault in faults if fault.effects] or faults
        ids = [fault.id for fault in with_effects if fault.id]
        if not ids:  # the final restart has no id
            return ""
        preferred = []
        if self._miss:
            preferred += [fault.id for fault in reversed(_reader_outages(self._miss, self._evidence))]
        if self._cause:
            preferred += [claim.fault for claim in (*self._cause.claims, *self._cause.account) if claim.fault]
        return next((fault_id for fault_id in preferred if fault_id in ids), ids[-1])

    def _followed_failover(self, first_fault: Fault) -> bool:
        if self._circumstance in _FAILOVERS:
            return True
        if self._circumstance == LOST_IN_POWER_LOSS:
            return False  # the power failure is to blame, and not the election after it
        elections_ns = [election.begin for group in self._evidence.groups.values() for election in group.elections]
        if self._lost_write is None:
            return any(first_fault.from_ns <= time <= self._end_ns + NEAR_NS for time in elections_ns)
        # The election must closely follow a fault that was active around the lost write.
        faults = _faults_around(self._lost_write, self._evidence)
        return any(fault.overlaps(time - NEAR_NS, time) for fault in faults for time in elections_ns)


def _terms_of(faults: Sequence[Fault]) -> set[str]:
    """Returns the terms by which a pattern can name these faults: their kinds, their effects and their class."""
    by_effect = {_TERMS[effect] for fault in faults for effect in fault.effects & _TERMS.keys()}
    return {triggers.FAULT, *(fault.kind for fault in faults), *by_effect, triggers.harshest_class(by_effect)}


def _without_background(faults: Sequence[Fault]) -> list[Fault]:
    """Leaves out a background fault, such as latency throughout the run, and the triggers unless nothing else is left.

    The first fault is background if it is no outage, and most of the others began while it was active."""
    first, *others = faults
    overlapped = [other for other in others if first.overlaps(other.from_ns, other.from_ns)]
    is_background = len(overlapped) > len(others) / 2 and not first.effects & OUTAGES
    foreground = others if is_background else [*faults]
    return [fault for fault in foreground if not _is_trigger(fault)] or foreground


def _is_trigger(fault: Fault) -> bool:
    """A trigger has no effect of its own. The faults that its steps inject are listed separately."""
    return bool(fault.details.get("steps")) and not fault.effects


def _since_last_start(node: object, faults: Sequence[Fault]) -> list[Fault]:
    """For a node that cannot restart, returns the crash faults on it since it last started successfully."""
    since_start: list[Fault] = []
    for fault in faults:
        if fault.effects & CRASHES and node in victims(fault):
            if since_start and Effect.STOPS_PROCESS in since_start[-1].effects:
                since_start.clear()  # the node started again after the previous fault
            since_start.append(fault)
    return since_start


def _faults_around(write: Operation, evidence: Evidence) -> list[Fault]:
    return evidence.during(write.invoke.time - NEAR_NS, write.done_ns + NEAR_NS)


def _missed_delete(operations: Sequence[Operation], evidence: Evidence) -> Miss | None:
    """Finds a read that returned a value after a delete.

    It searches the key's history, because the counterexample may lack the delete. It takes the last read that returned
    a value, because the value may be gone again in a later one."""
    if not (reads := [op for op in operations if op.f in READS and op.value is not None]):
        return None
    reader = reads[-1]

    def may_decide(update: Operation) -> bool:
        """Returns True if an update may determine what the read should have returned.

        A write of another value counts only if it is known to have taken effect."""
        if writes(update, reader.value):
            return update.invoked < reader.returned
        may_have_deleted = is_delete(update) and update.outcome is EventType.INFO
        return update.invoked < reader.invoked and (update.outcome is EventType.OK or may_have_deleted)

    updates = [op for op in evidence.on_key(reader.key) if op.f not in READS and may_decide(op)]
    return Miss(updates[-1], reader) if updates and is_delete(updates[-1]) else None


def _reader_outages(miss: Miss, evidence: Evidence) -> list[Fault]:
    """Returns the outages of the reading node during which the other nodes took the write that it missed."""
    during = evidence.during(miss.write.invoke.time - RECONNECTION_NS, miss.written + REPLICATION_NS)
    outages = [fault for fault in during if fault.effects & OUTAGES and miss.reader.node in victims(fault)]
    return [fault for fault in outages if miss.write.node not in victims(fault)]


def _faults_during(begin_ns: int, end_ns: int, evidence: Evidence) -> list[Fault]:
    """Returns the faults of a period, or else those whose effect was not verified, since they may have had one."""
    if faults := evidence.during(begin_ns, end_ns):
        return faults
    unverified = [fault for fault in evidence.faults if fault.effects and fault.why_not.startswith(NO_EFFECT)]
    return [fault for fault in unverified if fault.from_ns <= end_ns and fault.events[-1].time >= begin_ns]


def anomaly_time_ns(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time by which an anomaly had happened, if that is known."""
    if (finding := from_simulator(anomaly)) is not None:
        return finding.claims[0].time
    operations = evidence.operations_at(anomaly.operations)
    return max((op.done_ns if op.outcome is EventType.OK else op.invoke.time for op in operations), default=None)
