"""Stores each anomaly's related faults, and the terms by which a pattern such as "lost after a failover" matches it.

An anomaly's interval ends at the earliest response that makes the history wrong, and begins at the last correct
observation of that data. The faults in it, or up to a second before, are its candidates.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from raftstorm.checkers.faults.effects import CRASHES, Effect, is_maintenance
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.cause.circumstances import DEPOSED_LEADER, LOST_IN_POWER_LOSS, TWO_LEADERS
from raftstorm.results.analysis.cause.disruptions import NEAR_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.missed_writes import missed_delete
from raftstorm.results.analysis.cause.related_faults import Related, intervals, or_earlier
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict

ON_DISK: Final = frozenset({Effect.LOSES_UNSYNCED_DATA, Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES})
_LOSSES: Final = ("lost", "lost-write", "lost-element")
TERMS: Final = {
    **dict.fromkeys(CRASHES - {Effect.IMPAIRS_DISK}, triggers.RESTART),
    **dict.fromkeys((Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES), triggers.DISK_FAULT),
    Effect.LOSES_UNSYNCED_DATA: triggers.POWER_FAILURE,
}
"""The general term under which a pattern can name a fault with each effect."""


def with_circumstances(verdict: dict[str, Any], evidence: Evidence, related: Sequence[Related] = ()) -> dict[str, Any]:
    """Returns a verdict object with causes, whose anomalies have their related faults and the terms for them."""
    stored = decode_verdict(verdict)
    circumstances = {position: cause.circumstance for cause in stored.causes for position in cause.anomalies}
    anomalies, related = [], related or intervals(stored.anomalies, evidence)
    for position, anomaly in enumerate(verdict["anomalies"]):
        added = _fault_details(stored.anomalies[position], related[position], circumstances.get(position, ""), evidence)
        anomalies.append(anomaly | {"details": {**anomaly.get("details", {}), **added}})
    return verdict | {"anomalies": anomalies}


def _fault_details(anomaly: StoredAnomaly, related: Related, circumstance: str, evidence: Evidence) -> dict[str, Any]:
    operations = evidence.operations_at(anomaly.operations)
    written_ns = operations[0].invoke.time if operations and anomaly.kind in _LOSSES else None
    # A fault that ended long before a write cannot have lost it.
    if written_ns is None or evidence.during(written_ns - NEAR_NS, related.end_ns):
        related = or_earlier(related, evidence)
    ids = [fault.id for fault in related.faults]
    details: dict[str, Any] = {triggers.CANDIDATES: ids, triggers.FAILED_BY: related.end_ns}
    if not ids:
        return details | {triggers.AFTER: [triggers.NO_FAULT]}

    # A kill gives "fault", its kind "kill", its effect "restart" and its class "network or process fault".
    faults = [fault for fault in related.faults if not _is_background(fault, evidence)] or related.faults
    by_effect = {TERMS[effect] for fault in faults for effect in fault.effects & TERMS.keys()}
    terms = {triggers.FAULT, *(fault.kind for fault in faults), *by_effect, triggers.harshest_class(by_effect)}
    if all(is_maintenance(fault.kind, fault.effects) for fault in faults):
        terms.add(triggers.MAINTENANCE)
    if _followed_failover(related._replace(faults=faults), circumstance, written_ns, evidence):
        terms.add(triggers.FAILOVER)
    is_mixed = len({fault.effects.isdisjoint(ON_DISK) for fault in faults}) > 1
    if is_mixed and triggers.class_of(terms) != triggers.UNKNOWN:
        terms.add(triggers.UNKNOWN)  # the kinds alone do not show the mix, since "restart" is a general term too
    if missed_delete(operations, evidence):
        details[triggers.MISSED_DELETE] = True
    return details | {triggers.AFTER: sorted(terms), triggers.SUSPECT: ids[0]}


def _is_background(fault: Fault, evidence: Evidence) -> bool:
    """Returns True for latency or the like, under which most of the run's faults began."""
    overlapped = (fault.overlaps(other.from_ns, other.from_ns) for other in evidence.faults)
    return fault.effects == {Effect.IMPAIRS_LINKS} and sum(overlapped) > len(evidence.faults) / 2


def _followed_failover(related: Related, circumstance: str, lost_ns: int | None, evidence: Evidence) -> bool:
    """`lost_ns` is when a lost write was sent. A later failover cannot explain it, since it had time to replicate."""
    if circumstance in (DEPOSED_LEADER, TWO_LEADERS):
        return True
    if circumstance == LOST_IN_POWER_LOSS:
        return False  # the power failure is to blame, and not the election after it
    elections_ns = [election.begin for group in evidence.groups.values() for election in group.elections]
    if lost_ns is None:
        first_ns = min(fault.from_ns for fault in related.faults)
        return any(first_ns <= time <= related.end_ns + NEAR_NS for time in elections_ns)
    faults = evidence.during(lost_ns - NEAR_NS, lost_ns + NEAR_NS)
    return any(fault.overlaps(time - NEAR_NS, time) for fault in faults for time in elections_ns)
