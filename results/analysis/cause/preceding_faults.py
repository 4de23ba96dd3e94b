"""Records which faults each anomaly came after, so that a pattern such as "lost after a failover" can match it.

A run may have hundreds of faults. For each anomaly:

1. Take the faults that were early enough to cause it. If it shows a failed write, one outage may settle the matter.
2. Leave out a background fault, such as latency throughout the run.
3. Keep the faults since the system was last seen to be correct.
4. Name those faults with the terms that patterns use.
5. Choose the likeliest fault among those of step 2.

For example, a write at 10 s is missed by a read at 12 s. There was latency from 1 s on, a pause from 3 s to 4 s, a kill
at 11 s and a partition at 15 s. Step 1 drops the partition, step 2 the latency and step 3 the pause. The anomaly then
came after a "kill" and a "restart", and also after a "failover" if the kill led to an election.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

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
        added = _fault_details(_facts_of(stored.anomalies[position], causes.get(position), evidence), evidence)
        anomalies.append(anomaly | {"details": {**anomaly.get("details", {}), **added}})
    return verdict | {"anomalies": anomalies}


class _Facts(NamedTuple):
    """What is known about one anomaly, apart from its faults."""

    anomaly: StoredAnomaly
    operations: Sequence[Operation]
    cause: Cause | None
    happened_by_ns: int
    miss: Miss | None = None
    """A read (`reader`), and the write or delete that it failed to see (`write`)."""
    lost_write: Operation | None = None
    """A write that was gone for good, and not merely late."""

    @property
    def circumstance(self) -> str | None:
        return self.cause.circumstance if self.cause else None


def _facts_of(anomaly: StoredAnomaly, cause: Cause | None, evidence: Evidence) -> _Facts:
    operations = evidence.operations_at(anomaly.operations)
    happened_by_ns = whole(anomaly.details.get("time")) or anomaly_time_ns(anomaly, evidence) or evidence.end_ns
    if anomaly.kind == STALLED:  # the operations of a stall only show that work was waiting
        return _Facts(anomaly, operations, cause, happened_by_ns)
    miss = find_miss(anomaly.kind, operations, evidence)
    lost_write = miss.write if miss and (miss.is_lost or anomaly.kind in _LOSSES) else None
    return _Facts(anomaly, operations, cause, happened_by_ns, _missed_delete(operations, evidence) or miss, lost_write)


def anomaly_time_ns(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time by which an anomaly had happened, if that is known."""
    if (finding := from_simulator(anomaly)) is not None:
        return finding.claims[0].time
    operations = evidence.operations_at(anomaly.operations)
    return max((op.done_ns if op.outcome is EventType.OK else op.invoke.time for op in operations), default=None)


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


def _fault_details(facts: _Facts, evidence: Evidence) -> dict[str, Any]:
    """Runs the five steps, and returns what to add to the anomaly's details."""
    earlier = _earlier_faults(facts, evidence)
    if not earlier:
        return {triggers.AFTER: [triggers.NO_FAULT]}
    if outage := _outage_before_failed_write(earlier, facts, evidence):
        terms, likeliest_id = _terms_of([outage], facts, evidence), outage.id
    else:
        foreground = _without_background(earlier)
        recent = _since_last_correct(foreground, facts, evidence) or foreground
        terms, likeliest_id = _terms_of(recent, facts, evidence), _likeliest_id(foreground, facts, evidence)
    details: dict[str, Any] = {triggers.AFTER: terms, triggers.SUSPECT: likeliest_id}
    if facts.miss and is_delete(facts.miss.write):
        details[triggers.MISSED_DELETE] = True
    return details


def _earlier_faults(facts: _Facts, evidence: Evidence) -> Sequence[Fault]:
    """Step 1. The explanation of a stall, or of an application's request, already cites the faults that matter."""
    if facts.cause is not None and facts.anomaly.kind == STALLED:
        return cited_faults(facts.cause.claims, evidence) or _faults_during(0, facts.happened_by_ns, evidence)
    if is_application(evidence):
        request = follow_request(facts.anomaly.kind, facts.operations, evidence)
        if request:
            return cited_faults(request.claims, evidence)
    if facts.lost_write is None:
        return _faults_during(0, facts.happened_by_ns, evidence)
    around_write = _faults_around(facts.lost_write, evidence)
    if around_write and facts.circumstance in _FAILOVERS:  # the read that proves the loss may come much later
        return around_write
    return _faults_during(facts.lost_write.invoke.time - NEAR_NS, facts.happened_by_ns, evidence)


def _faults_during(begin_ns: int, end_ns: int, evidence: Evidence) -> list[Fault]:
    """Returns the faults of a period, or else those whose effect was not verified, since they may have had one."""
    if faults := evidence.during(begin_ns, end_ns):
        return faults
    unverified = [fault for fault in evidence.faults if fault.effects and fault.why_not.startswith(NO_EFFECT)]
    return [fault for fault in unverified if fault.from_ns <= end_ns and fault.events[-1].time >= begin_ns]


def _faults_around(write: Operation, evidence: Evidence) -> list[Fault]:
    return evidence.during(write.invoke.time - NEAR_NS, write.done_ns + NEAR_NS)


def _outage_before_failed_write(faults: Sequence[Fault], facts: _Facts, evidence: Evidence) -> Fault | None:
    """If a read shows a write that had failed, returns the last outage before that write's response."""
    if facts.anomaly.kind not in FAILED_WRITES or not facts.operations:
        return None
    read = facts.operations[-1]
    earlier = [op for op in evidence.on_key(read.key) if op.invoked < read.returned]
    failed_ns = [op.done_ns for op in earlier if op.outcome is EventType.FAIL and shows(read, op)]
    if not failed_ns:
        return None
    outages = [fault for fault in faults if fault.effects & OUTAGES and fault.from_ns <= max(failed_ns)]
    return outages[-1] if outages else None


def _without_background(faults: Sequence[Fault]) -> list[Fault]:
    """Step 2. Leaves out a background fault, and also the triggers unless nothing else is left.

    The first fault is background if it is no outage, and most of the others began while it was active."""
    first, *others = faults
    overlapped = [other for other in others if first.overlaps(other.from_ns, other.from_ns)]
    is_background = len(overlapped) > len(others) / 2 and not first.effects & OUTAGES
    foreground = others if is_background else [*faults]
    return [fault for fault in foreground if not _is_trigger(fault)] or foreground


def _is_trigger(fault: Fault) -> bool:
    """A trigger has no effect of its own. The faults that its steps inject are listed separately."""
    return bool(fault.details.get("steps")) and not fault.effects


def _since_last_correct(faults: Sequence[Fault], facts: _Facts, evidence: Evidence) -> list[Fault]:
    """Step 3. Keeps the faults since the missed write, the node's last start, just before its crash, or else since
    the first use of the anomaly's keys."""
    if facts.miss is not None:
        _, first_missed = disappearance(facts.miss, evidence)
        since_write = evidence.during(facts.miss.write.invoke.time, first_missed.done_ns, faults)
        if facts.circumstance == LOST_IN_POWER_LOSS:
            return [fault for fault in since_write if Effect.LOSES_UNSYNCED_DATA in fault.effects]
        return since_write
    if facts.circumstance == CANNOT_RESTART:
        return _since_last_start(facts.anomaly.details.get("node"), faults)
    crashed_ns = whole(facts.anomaly.details.get("time"))
    if facts.anomaly.kind == NODE_FAILED and crashed_ns:
        return evidence.during(crashed_ns - NEAR_NS, crashed_ns, faults)
    first_uses = [evidence.on_key(op.key)[0].invoke.time for op in facts.operations]
    return evidence.during(min(first_uses, default=0), evidence.end_ns, faults)


def _since_last_start(node: object, faults: Sequence[Fault]) -> list[Fault]:
    """For a node that cannot restart, returns the crash faults on it since it last started successfully."""
    since_start: list[Fault] = []
    for fault in faults:
        if fault.effects & CRASHES and node in victims(fault):
            if since_start and Effect.STOPS_PROCESS in since_start[-1].effects:
                since_start.clear()  # the node started again after the previous fault
            since_start.append(fault)
    return since_start


def _terms_of(faults: Sequence[Fault], facts: _Facts, evidence: Evidence) -> list[str]:
    """Step 4. A kill gives "fault", its kind "kill", its effect "restart" and its class "network or process fault"."""
    by_effect = {_TERMS[effect] for fault in faults for effect in fault.effects & _TERMS.keys()}
    terms = {triggers.FAULT, *(fault.kind for fault in faults), *by_effect, triggers.harshest_class(by_effect)}
    if _followed_failover(faults[0], facts, evidence):
        terms.add(triggers.FAILOVER)
    return sorted(terms)


def _followed_failover(first_fault: Fault, facts: _Facts, evidence: Evidence) -> bool:
    if facts.circumstance in _FAILOVERS:
        return True
    if facts.circumstance == LOST_IN_POWER_LOSS:
        return False  # the power failure is to blame, and not the election after it
    elections_ns = [election.begin for group in evidence.groups.values() for election in group.elections]
    if facts.lost_write is None:
        return any(first_fault.from_ns <= time <= facts.happened_by_ns + NEAR_NS for time in elections_ns)
    # The election must closely follow a fault that was active around the lost write.
    faults = _faults_around(facts.lost_write, evidence)
    return any(fault.overlaps(time - NEAR_NS, time) for fault in faults for time in elections_ns)


def _likeliest_id(faults: Sequence[Fault], facts: _Facts, evidence: Evidence) -> str:
    """Step 5. Prefers an outage that kept a write from its reader, then a fault that the cause cites, then the last."""
    with_effects = [fault for fault in faults if fault.effects] or faults
    ids = [fault.id for fault in with_effects if fault.id]
    if not ids:  # the final restart has no id
        return ""
    if miss := facts.miss:
        around_write = evidence.during(miss.write.invoke.time - RECONNECTION_NS, miss.write.done_ns + REPLICATION_NS)
        for fault in reversed(around_write):
            hit_only_reader = miss.reader.node in victims(fault) and miss.write.node not in victims(fault)
            if fault.id in ids and fault.effects & OUTAGES and hit_only_reader:
                return fault.id
    if facts.cause:
        for claim in (*facts.cause.claims, *facts.cause.account):
            if claim.fault in ids:
                return claim.fault
    return ids[-1]
