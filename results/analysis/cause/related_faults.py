"""Chooses the faults that may have caused an anomaly. Causes, classes, avoidance and shrinking all use this result.

An anomaly has an *interval*. It ends at the earliest response that makes the history wrong, and begins at the last
correct observation of that data. Its *candidates* are the faults in or just before that interval. Their ranking says
what to read and to try first, and blames none: damage can be older than its interval, and a race needs no fault.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.progress import IN_PROGRESS_NS, STALLED, is_update
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import OBSERVING, READS, REMOVALS
from raftstorm.checkers.raft.scenario_log import NO_PROGRESS
from raftstorm.results.analysis.cause.crash_timeline import Crash, crash_time, served_times
from raftstorm.results.analysis.cause.direct_violations import NODE_FAILED
from raftstorm.results.analysis.cause.disruptions import LOCAL_READS, interrupts, servers_of, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.log_messages import REPLACED_DATA, last_line
from raftstorm.results.analysis.cause.missed_writes import (
    DUPLICATES,
    Miss,
    attempts_at,
    find_miss,
    is_listing,
    missed_delete,
    repeated_requests,
    shows,
)
from raftstorm.results.analysis.cause.suspects import last_served_ns, possible_servers
from raftstorm.results.analysis.failure_signature import FAILED_WRITES
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mapping, whole

JUST_BEFORE_NS: Final = 1_000_000_000
"""A node may take this long after a fault to rejoin the others."""
RECOVERY_NS: Final = 5_000_000_000
"""A correct system may fail requests for this long after a fault, so that is no evidence against it."""


class Related(NamedTuple):
    """An anomaly's interval, and its candidates in the order of their rank."""

    begin_ns: int
    end_ns: int
    nodes: Sequence[str]
    """The nodes that went wrong, as far as that is known."""
    faults: Sequence[Fault]


def in_interval(
    begin_ns: int, end_ns: int, nodes: Sequence[str], evidence: Evidence, *, latest_first: bool = False
) -> Related:
    """Ranks the faults of an interval. Equal ones are ordered by their distance from its beginning, or from its end."""
    focus_ns = end_ns if latest_first else begin_ns

    def rank(fault: Fault) -> tuple[bool, bool, bool, bool, int]:
        spares_nodes = {*nodes}.isdisjoint(victims(fault))
        distance_ns = max(0, fault.from_ns - focus_ns, focus_ns - fault.until_ns)
        return not fault.effective, not interrupts(fault), spares_nodes, fault.until_ns < begin_ns, distance_ns

    active = evidence.during(begin_ns - JUST_BEFORE_NS, end_ns)
    # A trigger has no effect of its own. The faults that its steps inject are recorded separately.
    faults = [fault for fault in active if fault.effects or not fault.details.get("steps")]
    return Related(begin_ns, end_ns, nodes, sorted(faults[::-1] if latest_first else faults, key=rank))


def or_earlier(related: Related, evidence: Evidence) -> Related:
    """If an interval has no fault, the harm may have lain hidden, and any earlier fault is a candidate."""
    earlier = related.faults or in_interval(0, related.end_ns, related.nodes, evidence, latest_first=True).faults
    return related._replace(faults=earlier)


def members_differ(anomalies: Sequence[StoredAnomaly]) -> bool:
    return any(anomaly.kind == "members-differ" for anomaly in anomalies)


def intervals(anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> list[Related]:
    """Returns the interval of each of a run's anomalies. Nothing else derives one."""
    has_diverged = members_differ(anomalies)
    first_wrong: dict[str | None, Operation] = {}
    last_operations = (_last(each) for anomaly in anomalies if (each := evidence.operations_at(anomaly.operations)))
    for operation in sorted(last_operations, key=lambda op: op.done_ns):
        first_wrong.setdefault(operation.key, operation)
    return [_interval(anomaly, evidence, first_wrong, has_diverged) for anomaly in anomalies]


def _last(operations: Sequence[Operation]) -> Operation:
    return max(operations, key=lambda operation: operation.done_ns)


def _interval(
    anomaly: StoredAnomaly, evidence: Evidence, first_wrong: Mapping[str | None, Operation], has_diverged: bool
) -> Related:
    """A member that `has_diverged` can return a wrong result at any later time. Only a missing write dates the harm."""
    node = anomaly.details.get("node") or _odd_member(anomaly)
    nodes = [node] if isinstance(node, str) else []
    operations = evidence.operations_at(anomaly.operations)
    time_ns = crash_time(anomaly, evidence)
    if anomaly.kind == "assertion-failed":  # it has no time, so no fault is known to precede it
        return Related(0, evidence.end_ns, [], [])
    if anomaly.kind in (STALLED, NO_RECOVERY, STUCK_NODE):
        return or_earlier(_before_outage(anomaly, nodes, evidence), evidence)
    if anomaly.kind == NODE_FAILED and time_ns is not None:
        return _before_crash(Crash(anomaly, time_ns, evidence), evidence)
    if not operations and (until_ns := whole(anomaly.details.get("until"))):
        is_stall = anomaly.kind == NO_PROGRESS  # its interval begins with its scenario
        return or_earlier(in_interval(time_ns or 0, until_ns, nodes, evidence, latest_first=is_stall), evidence)
    if anomaly.kind == "diverged" and len(operations) == 1 and operations[0].f not in OBSERVING:
        # The replicas were compared outside the history, so one can have lost this write at any later time.
        return or_earlier(in_interval(operations[0].invoke.time, evidence.end_ns, nodes, evidence), evidence)
    if operations and has_diverged and not find_miss(anomaly.kind, operations, evidence):
        time_ns = _last(operations).done_ns
    elif operations:
        earliest = first_wrong[_last(operations).key]
        return _before_wrong_result(anomaly.kind, operations, earliest, evidence.about(operations))
    return in_interval(0, time_ns or _found_by_ns(anomaly, evidence), nodes, evidence, latest_first=True)


def _found_by_ns(anomaly: StoredAnomaly, evidence: Evidence) -> int:
    """Members that differ are not compared again, so a final restart after their last comparison came too late."""
    phases = evidence.info.phases if members_differ([anomaly]) else ()
    compared_ns = [phase.begin for phase in phases if phase.name == "comparing members"]
    return whole(anomaly.details.get("at_ns")) or max(compared_ns, default=evidence.end_ns)


def _odd_member(anomaly: StoredAnomaly) -> str | None:
    """If the members' final states differ, returns the only one whose state no other shares."""
    states = mapping(anomaly.details.get("held"))
    odd = [node for node, state in states.items() if [*states.values()].count(state) == 1]
    return odd[0] if len(odd) == 1 else None


def last_success_ns(outage: StoredAnomaly, nodes: Sequence[str], evidence: Evidence) -> int:
    """Returns when the requests that fail in an outage last worked. Not every kind of outage records that."""
    outage_ns = whole(outage.details.get("time")) or evidence.end_ns
    served_ns = [time for time in served_times(nodes or evidence.nodes, evidence) if time <= outage_ns]
    return whole(outage.details.get("last_served")) or max(served_ns, default=0)


def _stalled_by_ns(stall: StoredAnomaly, advanced_ns: int, evidence: Evidence) -> int:
    """A replica has nothing to apply until the next write, so it may have stopped at any time before that."""
    waiting_ns = [request.done_ns for request in evidence.operations_at(stall.operations)[:1]]
    end_ns = max([advanced_ns, *waiting_ns]) + IN_PROGRESS_NS
    if "node" not in stall.details:
        return end_ns
    writes = (op for op in evidence.operations if op.completion and is_update(op.completion))
    return next((op.done_ns for op in writes if op.invoke.time > end_ns), end_ns)


def _before_outage(anomaly: StoredAnomaly, nodes: Sequence[str], evidence: Evidence) -> Related:
    """The interval lasts from the last success until the system has had time to recover, and has not."""
    time_ns = whole(anomaly.details.get("time")) or 0
    if anomaly.kind == STALLED:  # the time is that of the last advance, and the operations are waiting
        begin_ns, end_ns = time_ns, _stalled_by_ns(anomaly, time_ns, evidence)
    else:
        end_ns = whole(anomaly.details.get("first_failed")) or time_ns or evidence.end_ns
        begin_ns = last_success_ns(anomaly, nodes, evidence)
        failing = listing(anomaly.details.get("operations")) or {*OBSERVING, *REMOVALS}
        on_keys = (op for key in listing(anomaly.details.get("keys")) for op in evidence.on_key(str(key)))
        served = (op for op in on_keys if op.outcome is EventType.OK and op.f in failing)
        end_ns = max([end_ns, *(op.done_ns for op in served if op.done_ns < time_ns)])  # the last of its keys to fail
        end_ns += JUST_BEFORE_NS  # an ordinary failure may just precede the fault
        later = (op for op in evidence.operations if op.invoke.time > begin_ns and op.outcome is not EventType.OK)
        names = listing(anomaly.details.get("operations")) or {op.f for op in later}
        begin_ns = min([begin_ns, *(_last_served_alike_ns(name, begin_ns, evidence) for name in names)])
    until_ns = whole(anomaly.details.get("until")) or evidence.end_ns
    for fault in evidence.during(begin_ns, until_ns):
        # Time in which no request was sent shows nothing.
        next_request_ns = next((op.invoke.time for op in evidence.operations if op.invoke.time >= end_ns), end_ns)
        if fault.from_ns <= next_request_ns:
            end_ns = max(end_ns, min(fault.until_ns + RECOVERY_NS, until_ns))
    return in_interval(begin_ns, min(end_ns, until_ns), nodes, evidence)


def _last_served_alike_ns(name: str, served_ns: int, evidence: Evidence) -> int:
    """Returns when an operation last worked. If only new keys were tried after `served_ns`, only such keys count."""
    requests = [op for op in evidence.operations if op.f == name]
    successes = [op for op in requests if op.outcome is EventType.OK]
    first_successes = {op.key: op for op in reversed(successes)}
    later_keys = {op.key for op in requests if op.invoke.time > served_ns + RECOVERY_NS}
    if later_keys and later_keys.isdisjoint(first_successes):
        successes = [*first_successes.values()]
    return max((op.done_ns for op in successes), default=served_ns)


def _before_crash(crash: Crash, evidence: Evidence) -> Related:
    """The interval lasts from the server's last response to its first failure, unless its files are at fault."""
    begin_ns = crash.responded_ns or 0
    stops = [fault for fault in evidence.during(0, crash.failed_ns) if crash.was_stopped_by(fault)]
    if crash.cannot_restart and stops:  # it may have responded before it opened a bad file
        begin_ns = min(begin_ns, stops[-1].until_ns)
    related = in_interval(begin_ns, crash.failed_ns, [crash.node], evidence, latest_first=True)
    on_files = evidence.during(begin_ns, crash.failed_ns, reversed(stops)) if crash.failed_to_start else []
    if crash.damage:
        on_files = [crash.damage.fault]
    if not on_files:
        just_hit = evidence.during(crash.failed_ns - JUST_BEFORE_NS, crash.failed_ns, crash.disk_errors)
        hit_ns = min((fault.from_ns for fault in just_hit), default=0)
        ranked = sorted(related.faults, key=lambda fault: fault.from_ns < hit_ns)
        return or_earlier(related._replace(faults=ranked), evidence)
    # A response shows nothing about the files, so a restart may only reveal the harm of an earlier disk error.
    return related._replace(faults=on_files + [fault for fault in crash.disk_errors if fault not in on_files])


def _before_wrong_result(
    kind: str, operations: Sequence[Operation], earliest: Operation, evidence: Evidence
) -> Related:
    """`earliest` is the first operation on the same key that is wrong in any anomaly."""
    wrong = _last(operations)
    if (since_ns := without_effect_since(operations, evidence)) is not None:
        return in_interval(since_ns, wrong.done_ns, [], evidence)
    shown = (op for op in evidence.on_key(wrong.key) if op.invoked < wrong.returned and shows(wrong, op))
    if refused := [op for op in (shown if kind in FAILED_WRITES else operations) if op.outcome is EventType.FAIL]:
        return in_interval(*refused[-1].span_ns, servers_of(refused[-1], evidence), evidence)
    if kind in DUPLICATES and (attempts := repeated_requests(operations, evidence)):
        first = attempts[0]
        twice = (op for op in evidence.on_key(first.key) if is_listing(op) and op.value.count(first.invoke.value) > 1)
        return in_interval(first.invoke.time, next(twice, wrong).done_ns, [], evidence)
    if miss := missed_delete(operations, evidence) or find_miss(kind, operations, evidence):
        return _before_miss(miss, evidence)
    if wrong.f in READS and earliest.f in READS and wrong.invoke.read not in LOCAL_READS and wrong.key is not None:
        # A value that is wrong in itself, such as a counter's, stays so. Later reads only repeat the first wrong one.
        servers = possible_servers(earliest, evidence)
        begin_ns = last_served_ns(servers[-1] if servers else None, earliest, evidence)
        return in_interval(begin_ns, earliest.done_ns, servers, evidence, latest_first=True)
    # A single operation is wrong in the light of its key's whole history.
    first = operations[0] if len(operations) > 1 else evidence.on_key(wrong.key)[0]
    servers = possible_servers(wrong, evidence)
    begin_ns = min([first.invoke.time, *(last_served_ns(node, wrong, evidence) for node in servers[-1:])])
    return in_interval(begin_ns, wrong.done_ns, servers, evidence, latest_first=True)


def without_effect_since(operations: Sequence[Operation], evidence: Evidence) -> int | None:
    """Returns when updates stopped having any visible effect, if a fault has ended between then and an anomaly's."""
    if len(operations) == 1:
        operations = [op for op in evidence.on_key(operations[0].key) if op.invoked <= operations[0].invoked]
    updates = [op for op in operations if op.outcome is EventType.OK and op.f not in (*OBSERVING, *REMOVALS, "drain")]
    since_ns = evidence.last_effect_ns(updates[-1].key) if updates else None
    if since_ns is None:
        return None
    sent_ns = updates[-1].invoke.time
    ended = [fault for fault in evidence.during(since_ns - JUST_BEFORE_NS, sent_ns) if fault.until_ns < sent_ns]
    return since_ns if ended and since_ns < sent_ns else None


def _before_miss(miss: Miss, evidence: Evidence) -> Related:
    """The interval lasts from the last read that returned the write to the first that should have, and did not."""
    last_seen, first_missed = miss.last_correct, miss.first_wrong
    servers = possible_servers(first_missed, evidence)
    begin_ns = last_seen.invoke.time
    if miss.is_lost and not miss.observations:
        begin_ns = min(attempts_at(miss.write, evidence)[0].invoke.time, _last_kept_ns(miss.write, evidence))
    elif _missed_a_replica(miss, evidence) or last_line(servers, REPLACED_DATA, miss.written, begin_ns, evidence):
        begin_ns = miss.write.invoke.time  # one server may have lost the write while another still returned it
    if evidence.is_forwarded(miss.write) and not miss.observations:
        servers = []  # any service may have dropped the request
    elif miss.is_lost:
        servers = [*servers_of(miss.write, evidence), *servers]
    return in_interval(begin_ns, first_missed.done_ns, servers, evidence)


def _missed_a_replica(miss: Miss, evidence: Evidence) -> bool:
    """Returns True if only a node that took the write while it was cut off has shown it, or if nodes serve reads from
    copies of their own, and one of them never has."""
    writer = miss.write.node or ""
    if evidence.isolation_at(writer, miss.written) and all(read.node == writer for read in miss.observations):
        return True
    later = (op for op in evidence.on_key(miss.write.key) if op.invoked > miss.write.returned)
    readers = {op.node for op in later if op.invoke.read == "eventual" and op.outcome is EventType.OK}
    return not evidence.is_forwarded(miss.write) and bool(readers - {read.node for read in miss.observations})


def _last_kept_ns(lost: Operation, evidence: Evidence) -> int:
    """Returns when the last earlier write through the same node was sent that a read has shown.

    After one fault, a server may drop all later writes."""
    same_key_first = chain(reversed(evidence.on_key(lost.key)), reversed(evidence.operations))
    earlier = (op for op in same_key_first if op.invoked < lost.invoked and (op.f, op.node) == (lost.f, lost.node))
    kept = (op for op in earlier if canonical(op.invoke.value) in evidence.listed_elements.get(op.key, ()))
    return next(kept, lost).invoke.time
