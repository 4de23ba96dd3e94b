"""Adds two things to the anomalies of verdict.json, once their causes are known.

`with_circumstances` records what each anomaly came after, such as a kill or a failover, and its likeliest fault.
Patterns such as "lost after a failover" match these terms (results/analysis/triggers.py). They are not the same as
`Cause.circumstance`, which is the id of the one situation that explains a cause (circumstances.py).

`with_expected` marks the anomalies that `--expected` covers, and their consequences. Each anomaly is matched on its
own, so that a known crash does not cover a different one in the same run. The run stays invalid: searches and nightly
runs decide what a marked anomaly means for their result.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.coverage.fault_coverage import NO_EFFECT
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import CRASHES, OUTAGES, Effect
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.servers.server_exits import QUOTED_LINES
from raftstorm.checkers.servers.stack_traces import logged_error
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.cause.circumstances import DEPOSED_LEADER, LOST_IN_POWER_LOSS, TWO_LEADERS
from raftstorm.results.analysis.cause.consequences import may_cause, restates
from raftstorm.results.analysis.cause.direct_violations import (
    CANNOT_RESTART,
    CRASH,
    NODE_FAILED,
    ROUNDING_NS,
    from_simulator,
)
from raftstorm.results.analysis.cause.disruptions import REPLICATION_NS, cited_faults, victims
from raftstorm.results.analysis.cause.evidence import Evidence, writes
from raftstorm.results.analysis.cause.formatting import is_delete
from raftstorm.results.analysis.cause.interrupted_requests import follow_request, is_application
from raftstorm.results.analysis.cause.missed_writes import Miss, disappearance, find_miss, shows
from raftstorm.results.analysis.cause.verdict_json import find_causes, with_failures
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import FAILED_WRITES, Failure, failure_groups, signatures
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import listing, whole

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
        added = _circumstances(stored.anomalies[position], causes.get(position), evidence)
        anomalies.append(anomaly | {"details": {**anomaly.get("details", {}), **added}})
    return verdict | {"anomalies": anomalies}


def _circumstances(anomaly: StoredAnomaly, cause: Cause | None, evidence: Evidence) -> dict[str, Any]:
    """Returns the details to add to an anomaly: the terms for what it came after, and its likeliest fault."""
    end_ns = whole(anomaly.details.get("time")) or _time_ns(anomaly, evidence) or evidence.end_ns
    circumstance = cause.circumstance if cause else ""
    # The operations of a stall only show that work was waiting.
    operations = [] if anomaly.kind == STALLED else evidence.operations_at(anomaly.operations)
    missed_write = find_miss(anomaly.kind, operations, evidence)
    lost = missed_write.write if missed_write and (missed_write.is_lost or anomaly.kind in _LOSSES) else None
    possible = _possible_faults(anomaly, cause, lost, end_ns, evidence)
    if not possible:
        return {triggers.AFTER: [triggers.NO_FAULT]}
    miss = _missed_delete(operations, evidence) or missed_write
    if outage := _outage_before_failed_write(anomaly.kind, operations, possible, evidence):
        suspect, faults = outage.id, [outage]
    else:
        relevant = _without_background(possible)
        suspect = _suspect(relevant, cause, miss, evidence)
        faults = _since_last_correct(anomaly, circumstance, miss, relevant, evidence) or relevant
    after = _terms_of(faults)
    is_failover = circumstance in _FAILOVERS or _has_election(faults, lost, end_ns, evidence)
    if is_failover and circumstance != LOST_IN_POWER_LOSS:  # there the power failure is to blame, not the election
        after.add(triggers.FAILOVER)
    details: dict[str, Any] = {triggers.AFTER: sorted(after), triggers.SUSPECT: suspect}
    if miss and is_delete(miss.write):
        details[triggers.MISSED_DELETE] = True
    return details


def _terms_of(faults: Sequence[Fault]) -> set[str]:
    """Returns the terms by which a pattern can name these faults: their kinds, their effects and their class."""
    by_effect = {_TERMS[effect] for fault in faults for effect in fault.effects & _TERMS.keys()}
    return {triggers.FAULT, *(fault.kind for fault in faults), *by_effect, triggers.harshest_class(by_effect)}


def _possible_faults(
    anomaly: StoredAnomaly, cause: Cause | None, lost: Operation | None, end_ns: int, evidence: Evidence
) -> Sequence[Fault]:
    """Returns the faults that may have led to an anomaly by `end_ns`. `lost` is the write that it lost, if any."""
    if cause is not None and anomaly.kind == STALLED:
        return cited_faults(cause.claims, evidence)
    operations = evidence.operations_at(anomaly.operations)
    if is_application(evidence) and (request := follow_request(anomaly.kind, operations, evidence)):
        return cited_faults(request.claims, evidence)
    faults = _faults_during(lost.invoke.time - NEAR_NS if lost else 0, end_ns, evidence)
    if lost and cause and cause.circumstance in _FAILOVERS:  # the read that proves a loss may come much later
        return evidence.during(lost.invoke.time - NEAR_NS, lost.done_ns + NEAR_NS) or faults
    return faults


def _without_background(faults: Sequence[Fault]) -> list[Fault]:
    """Leaves out a background fault and the triggers.

    The first fault is background if it is no outage, and most of the others began while it was active. A trigger (a
    fault with `steps`) has no effect of its own, and the faults that it injects are listed separately. Triggers stay
    only if nothing else would."""
    first, *others = faults
    overlapped = [other for other in others if first.overlaps(other.from_ns, other.from_ns)]
    is_background = len(overlapped) > len(others) / 2 and not first.effects & OUTAGES
    candidates = others if is_background else [*faults]
    return [fault for fault in candidates if fault.effects or not fault.details.get("steps")] or candidates


def _since_last_correct(
    anomaly: StoredAnomaly, circumstance: str, miss: Miss | None, faults: Sequence[Fault], evidence: Evidence
) -> list[Fault]:
    """Returns the faults between the last sign that all was well and the anomaly.

    That sign is the missed write, the node's previous start, the moment before a crash, or a key's first use."""
    if miss is not None:
        _, first_missed = disappearance(miss, evidence)
        faults = evidence.during(miss.write.invoke.time, first_missed.done_ns, faults)
        power = [fault for fault in faults if Effect.LOSES_UNSYNCED_DATA in fault.effects]
        return power if circumstance == LOST_IN_POWER_LOSS else faults
    if circumstance == CANNOT_RESTART:  # the node started after every stop but the last, which rules those out
        node = anomaly.details.get("node")
        on_node = [fault for fault in faults if fault.effects & CRASHES and node in victims(fault)]
        earlier_stops = [index for index, fault in enumerate(on_node[:-1]) if Effect.STOPS_PROCESS in fault.effects]
        return on_node[earlier_stops[-1] + 1 :] if earlier_stops else on_node
    crashed_ns = whole(anomaly.details.get("time"))
    if anomaly.kind == NODE_FAILED and crashed_ns:
        return evidence.during(crashed_ns - NEAR_NS, crashed_ns, faults)
    first_uses = [evidence.on_key(each.key)[0].invoke.time for each in evidence.operations_at(anomaly.operations)]
    return evidence.during(min(first_uses, default=0), evidence.end_ns, faults)


def _has_election(faults: Sequence[Fault], lost: Operation | None, end_ns: int, evidence: Evidence) -> bool:
    """Returns True if a leader was elected between the first fault and the anomaly.

    For a `lost` write, the election must instead closely follow a fault that was active around the write."""
    elections_ns = [election.begin for group in evidence.groups.values() for election in group.elections]
    if lost is None:
        return any(faults[0].from_ns <= time <= end_ns + NEAR_NS for time in elections_ns)
    near = evidence.during(lost.invoke.time - NEAR_NS, lost.done_ns + NEAR_NS)
    return any(fault.overlaps(time - NEAR_NS, time) for fault in near for time in elections_ns)


def _missed_delete(operations: Sequence[Operation], evidence: Evidence) -> Miss | None:
    """Finds a read that returned a value after a delete.

    It searches the key's history, because the counterexample may lack the delete. It takes the last read that returned
    a value, because the value may be gone again in a later one."""
    if not (reads := [each for each in operations if each.f in READS and each.value is not None]):
        return None
    reader = reads[-1]

    def may_decide(update: Operation) -> bool:
        """Returns True if an update may determine what the read should have returned.

        A write of another value counts only if it is known to have taken effect."""
        if writes(update, reader.value):
            return update.invoked < reader.returned
        may_have_deleted = is_delete(update) and update.outcome is EventType.INFO
        return update.invoked < reader.invoked and (update.outcome is EventType.OK or may_have_deleted)

    updates = [each for each in evidence.on_key(reader.key) if each.f not in READS and may_decide(each)]
    return Miss(updates[-1], reader) if updates and is_delete(updates[-1]) else None


def _outage_before_failed_write(
    kind: str, operations: Sequence[Operation], faults: Sequence[Fault], evidence: Evidence
) -> Fault | None:
    """If a read shows a write that had failed, returns the last outage before that failure."""
    if kind not in FAILED_WRITES or not operations:
        return None
    reader = operations[-1]
    earlier = [each for each in evidence.on_key(reader.key) if each.invoked < reader.returned]
    failed_ns = [each.span_ns[1] for each in earlier if each.outcome is EventType.FAIL and shows(reader, each)]
    if not failed_ns:
        return None
    outages = [fault for fault in faults if fault.effects & OUTAGES and fault.from_ns <= max(failed_ns)]
    return outages[-1] if outages else None


def _suspect(faults: Sequence[Fault], cause: Cause | None, miss: Miss | None, evidence: Evidence) -> str:
    """Returns the id of the likeliest fault, or "" if no fault has an id.

    In order of preference, that is an outage of the reader during the missed write, a fault that the cause cites, or
    the last fault."""
    with_effects = [fault for fault in faults if fault.effects] or faults
    ids = [fault.id for fault in with_effects if fault.id]
    reader_outages = [fault.id for fault in _reader_outages(miss, evidence)] if miss else []
    cited = [claim.fault for claim in (*cause.claims, *cause.account) if claim.fault] if cause else []
    for fault_id in (*reversed(reader_outages), *cited):
        if fault_id in ids:
            return fault_id
    return ids[-1] if ids else ""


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


def with_expected(verdict: dict[str, Any], patterns: Sequence[str], system: str, evidence: Evidence) -> dict[str, Any]:
    """Returns a verdict object with causes, in which each covered anomaly has its pattern under `expected`.

    The causes of unexpected anomalies come first."""
    if not patterns or not verdict["anomalies"]:
        return verdict
    stored = decode_verdict(verdict)
    covered = _covered(stored, patterns, system, evidence)
    anomalies = [
        anomaly | {"expected": covered[position]} if position in covered else anomaly
        for position, anomaly in enumerate(verdict["anomalies"])
    ]
    parts = [part for cause in stored.causes for part in _split(cause, covered.keys(), stored, evidence)]
    parts.sort(key=lambda cause: all(position in covered for position in cause.anomalies))  # the expected ones last
    causes = msgspec.to_builtins(parts)
    return with_failures(
        verdict | {"anomalies": anomalies, "cause": causes[0] if causes else None, "other_causes": causes[1:]}
    )


def _split(cause: Cause, covered: Set[int], verdict: StoredVerdict, evidence: Evidence) -> Iterator[Cause]:
    """Explains the expected and unexpected anomalies of a cause separately, since its text describes only one."""
    expected = [position for position in cause.anomalies if position in covered]
    unexpected = [position for position in cause.anomalies if position not in covered]
    if not expected or not unexpected:
        yield cause
        return
    for part in (unexpected, expected):
        anomalies = [verdict.anomalies[position] for position in part]
        subset = StoredVerdict(verdict.verdict, anomalies=anomalies, checkers=verdict.checkers)
        for found in find_causes(subset, evidence):  # its positions refer to the subset
            yield msgspec.structs.replace(found, anomalies=tuple(part[position] for position in found.anomalies))


def _covered(verdict: StoredVerdict, patterns: Sequence[str], system: str, evidence: Evidence) -> dict[int, str]:
    """Maps the position of each covered anomaly to its pattern.

    An anomaly is covered if a pattern matches it, or if it is another symptom or a consequence of one that matches."""
    run = {"options": {"system": system}}  # all that a signature needs of run.json
    failures = signatures(run, verdict)

    def pattern_of(position: int) -> str:
        anomaly = verdict.anomalies[position]
        return matching_pattern(failures[position], _message(anomaly), patterns, triggers.circumstances_of(anomaly))

    matched: dict[int, str] = {}
    implied: dict[int, str] = {}
    for group in failure_groups(run, verdict):
        # Only the main symptom counts: expecting stale reads must not hide lost writes that also cause one.
        main = {position: pattern_of(position) for position, failure in failures.items() if failure == group.primary}
        matched |= {position: pattern for position, pattern in main.items() if pattern}
        if all(main.values()):  # every anomaly of the main symptom is expected, and so are the other symptoms
            pattern = next(iter(main.values()))
            implied |= {position: pattern for position, failure in failures.items() if failure in group.symptoms}
    times = {position: _time_ns(verdict.anomalies[position], evidence) for position in failures}
    for known, pattern in matched.items():
        for position, failure in failures.items():
            if _follows(failures[known], times[known], failure, times[position]):
                implied.setdefault(position, pattern)
    return implied | matched


def _message(anomaly: StoredAnomaly) -> str:
    """Returns the text in which a pattern's `containing` searches.

    For a server's exit, it adds the wording and the log lines of earlier releases, so that older patterns match."""
    stripped = (str(line).strip() for line in listing(anomaly.details.get("log")))
    lines = [line for line in stripped if line][-QUOTED_LINES:]
    if not lines:
        return anomaly.text
    last = logged_error(lines[-1])
    quoted = f" {anomaly.text.partition(' It logged: ')[0]} It logged: {last.error}" if last else ""
    return f"{anomaly.text} Its log ends with: {' / '.join(lines)}{quoted}"


def _follows(known: Failure, known_ns: int | None, other: Failure, other_ns: int | None) -> bool:
    """Returns True if the other failure may be a consequence of the known one. A time of None is unknown."""
    if other.has_name_of(known):  # then only the pattern decides, whose `containing` may exclude `other` on purpose
        return False
    if other_ns is None and (other.rule == CRASH or other.kind == NODE_FAILED):
        return False  # the crash may have come first
    is_later = other_ns is None or other_ns + ROUNDING_NS >= (known_ns or 0)
    return restates(known, other) or (is_later and may_cause(known, other))


def _time_ns(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time by which an anomaly had happened, if that is known."""
    if (finding := from_simulator(anomaly)) is not None:
        return finding.claims[0].time
    operations = evidence.operations_at(anomaly.operations)
    return max((op.done_ns if op.outcome is EventType.OK else op.invoke.time for op in operations), default=None)
