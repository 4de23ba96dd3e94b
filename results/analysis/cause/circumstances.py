"""Describes the circumstances of anomalies, using only what every run records: the history, faults and status polls.

A circumstance is the situation in which an anomaly happened, such as a failover. `find_circumstance` chooses the rules
that suit an anomaly, and the first rule that matches wins. The rules are independent, and come in four sections: the
writer's node lost the write, the reader's node was behind, the cluster was split, or a request was repeated.
Each rule first excludes other explanations, and then builds its sentence from the clauses at the end of the file.

Most anomalies contain a `Miss`, whose fields are:

    write, written   an operation, and the time of its response
    reader           a later operation that did not see the write
    observations        the reads that did see it; `seen_after(time)` returns those that were sent after a time
    is_lost          True if the checker found that the write never came back

NEAR_NS (2 s) is how far apart related events may be, REPLICATION_NS (0.2 s) how long a write takes to reach all
replicas, and POLL_NS (0.6 s) how long a new leader may go unnoticed. A fault lasted at most from `from_ns` to `to_ns`.
An operation's `invoked` and `returned` are event indexes. Its times are `invoke.time` and `done_ns`, or `span_ns`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.fault_intervals import Moment
from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING, REMOVALS
from raftstorm.results.analysis.cause.account import describe_candidates
from raftstorm.results.analysis.cause.disruptions import (
    LOCAL_READS,
    NEAR_NS,
    POLL_NS,
    REPLICATION_NS,
    are_connected,
    cited_faults,
    confirmed_leaders,
    crash_effect,
    crash_verb,
    crashes,
    fault_claim,
    final_server,
    first_isolation,
    last_leaders,
    no_fault,
    pauses,
    served_elsewhere,
    serving_leader,
    successor,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import (
    describe_operation,
    format_delay,
    format_duration,
    format_time,
    leader_claim,
    operation_claim,
    trace_claim,
)
from raftstorm.results.analysis.cause.hypotheses import APPLIED_TWICE, response_claim
from raftstorm.results.analysis.cause.log_messages import REPLACED_DATA, election_of, last_line, recent_election
from raftstorm.results.analysis.cause.missed_writes import (
    DUPLICATES,
    Miss,
    final_reads,
    find_miss,
    repeated_requests,
    shows,
)
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.isolation import Isolation
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import plain

DEPOSED_LEADER: Final = "deposed-leader"
TWO_LEADERS: Final = "two-leaders"
ISOLATED_NODE: Final = "isolated-node"
PAUSED_NODE: Final = "paused-node"
RESTARTED_NODE: Final = "restarted-node"
LAGGING_NODE: Final = "lagging-node"
TIMED_OUT: Final = "applied-twice-after-timeout"
REPEATED: Final = "applied-twice-after-crash"
LOST_IN_POWER_LOSS: Final = "lost-in-power-loss"
LOST_AMONG_FAULTS: Final = "lost-among-faults"
_LOSSES: Final = {Effect.CHANGES_VERSION: "lost-in-upgrade", Effect.LOSES_UNSYNCED_DATA: LOST_IN_POWER_LOSS}


class Circumstance(NamedTuple):
    id: str
    subject: Operation
    """The operation that the sentence is about."""
    claims: Sequence[Claim]
    nodes: Sequence[str]
    """The nodes whose logs may show more."""
    is_loss: bool = False

    @property
    def is_direct(self) -> bool:
        """True if the suspected node itself acknowledged the operation."""
        return self.subject.outcome is EventType.OK and self.subject.node in self.nodes[:1]


def find_circumstance(
    kind: str, operations: Sequence[Operation], related: Related, evidence: Evidence
) -> Circumstance | None:
    """Returns the circumstance that explains an anomaly, or None if the evidence shows none."""
    if not operations:
        return None
    if kind in DUPLICATES:
        return _applied_twice(operations, evidence)
    if any(served_elsewhere(operation, evidence) for operation in operations):
        return None
    if (miss := find_miss(kind, operations, evidence)) is None:
        return _served_in_split(operations, evidence)
    if miss.write.node is None or miss.reader.node is None:
        return None
    for rule in (*_rules_for(miss, related), _missed_during_two_leaders):
        if found := rule(miss, evidence):
            return found._replace(claims=[*found.claims, *disagreement(miss, evidence)])
    return None


def _rules_for(miss: Miss, related: Related) -> Sequence[Callable[[Miss, Evidence], Circumstance | None]]:
    """Returns the rules that can explain a miss, in the order in which they are tried."""
    losses = (_lost_in_failover, _lost_while_isolated, partial(_lost_in_crash, related))
    if miss.is_lost:
        return losses
    if miss.by_index:  # log indexes show only that the reader was behind
        return _isolated_reader, _paused_reader, _restarted_reader, _lagging_reader
    # A cut-off or paused node misses writes whether or not they survive, so those two rules precede the losses.
    return _isolated_reader, _paused_reader, *losses, _restarted_reader, _lagging_reader


# Rules about the node that took the write


def _lost_in_failover(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a write under a leader that was cut off, paused or already replaced, which its successor never showed.

    "n1 acknowledged write 3 of r0 at 4.0 s, 60 ms before it was paused. n2 became leader at 5.1 s, and ..."."""
    # 1. The leader changed between the write and the read.
    sent, written = miss.write.span_ns
    old = serving_leader(miss.write.node or "", sent, evidence)
    new = successor(old, sent, miss.reader.done_ns + POLL_NS, evidence) if old else None
    if old is None or new is None:
        return None

    # 2. The new leader lacked the write.
    if _nodes_showing(miss, after_ns=new.begin + NEAR_NS) - {old.node}:
        return None  # the write survived the failover
    missed_by_new_leader = miss.reader.node == new.node and new.node not in _nodes_showing(miss, after_ns=new.begin)
    if not (miss.is_lost or missed_by_new_leader):
        return None  # the reader may merely have lagged

    # 3. The old leader was deposed around the write: by an outage, or else by a prompt election without a crash.
    claims = _write_claims(miss.write, old)
    # A fault is irrelevant if it began after both the write and the election, long after the write, or after the read.
    until = min(max(written, new.begin), written + NEAR_NS, miss.reader.done_ns)
    if outage := _isolation_or_pause(old.node, miss.write, until, evidence):
        faults = cited_faults([outage], evidence)
        recovered_ns = max((fault.to_ns(evidence.end_ns) for fault in faults), default=evidence.end_ns) + NEAR_NS
        if new.begin > recovered_ns and _nodes_showing(miss, after_ns=recovered_ns) - {miss.write.node}:
            return None  # the leader and the write both survived this outage
        claims.append(outage)
    elif new.begin > written + NEAR_NS or evidence.during(sent, until, _crashes_of(old.node, evidence)):
        return None

    if new.begin <= written:
        claims.append(trace_claim(f", when {new.node} was already leader", new.elected))
    else:
        claims.append(_successor_claim(new, evidence))
    return Circumstance(DEPOSED_LEADER, miss.write, [*claims, _gone_claim(miss)], [old.node, new.node], miss.is_lost)


def _nodes_showing(miss: Miss, *, after_ns: int) -> set[str | None]:
    return {read.node for read in miss.seen_after(after_ns)}


def _isolation_or_pause(node: str, write: Operation, until: int, evidence: Evidence) -> Claim | None:
    """Returns the claim that a node was cut off or paused between a write's request and `until`, if it was."""
    sent, written = write.span_ns
    if cut := first_isolation(node, sent, until, evidence):
        if written > cut.onset.latest and evidence.isolation_at(node, written) is None:  # it responded only afterwards
            text = f", after it had been cut off from {cut.majority} (at {format_time(cut.onset.latest)})"
            return replace(isolation_claim(node, cut, sent), text=text)
        return isolation_claim(node, cut, written)
    if paused := evidence.during(sent, until, pauses(node, evidence)):
        return fault_claim(f", {_before(paused[0].onset(node), written)} it was paused", paused[0], evidence, node)
    return None


def _crashes_of(node: str | None, evidence: Evidence) -> list[Fault]:
    return [fault for fault in crashes(evidence) if node in fault.names("targets")]


def _lost_while_isolated(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a write through a cut-off node that no other node ever showed, in a system whose leaders are unknown."""
    write, node = miss.write, miss.write.node or ""
    cut = evidence.isolation_at(node, write.done_ns)
    if cut is None or evidence.leaderships or not miss.is_lost or any(read.node != node for read in miss.observations):
        return None
    claims = [*_write_claims(write, None), isolation_claim(node, cut, write.done_ns), _gone_claim(miss)]
    return Circumstance(ISOLATED_NODE, write, claims, [node], is_loss=True)


def _lost_in_crash(related: Related, miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a write that vanished while the node that held it crashed, lost power or changed its version.

    "n1 acknowledged write 3 of r0 at 4.0 s, 60 ms before n1 lost power, and the write was gone"."""
    if not miss.is_lost and miss.seen_after(miss.reader.invoke.time):
        return None  # it came back
    sent, written = miss.write.span_ns
    leader = serving_leader(miss.write.node or "", sent, evidence)
    holders = _nodes_that_held(miss, leader.node if leader else miss.write.node, related.end_ns, evidence)
    later = (fault for fault in related.faults if fault.until_ns >= related.begin_ns and fault.onset().latest >= sent)
    crash = next(later, None)
    if crash is None or crash not in crashes(evidence) or holders.isdisjoint(crash.names("targets")):
        return None
    if _may_have_rolled_back(crash, miss, miss.first_wrong, evidence):
        return None
    claims = _write_claims(miss.write, leader)
    if len(related.faults) == 1:
        claims += [_crash_claim(crash, written, evidence), _gone_claim(miss)]
    else:
        claims += [_gone_claim(miss), *describe_candidates(related, evidence, ". ")]
    name = _LOSSES.get(crash_effect(crash) or Effect.STOPS_PROCESS, "lost-in-crash")
    if any(crash_effect(fault) != crash_effect(crash) for fault in related.faults):
        name = LOST_AMONG_FAULTS  # in generated systems, the crash is then innocent more often than not
    return Circumstance(name, miss.write, claims, crash.names("targets"), miss.is_lost)


def _nodes_that_held(miss: Miss, writer: str | None, gone_ns: int, evidence: Evidence) -> set[str | None]:
    """Returns the nodes whose crash would explain a miss. `writer` is the node that served the write."""
    reader = miss.reader.node
    holders = {writer, *(read.node for read in miss.observations if read.returned < miss.reader.invoked)}
    if miss.is_lost:
        return holders | {reader}
    if any(leader.node == reader for leader in last_leaders(gone_ns, evidence)):
        return holders
    return {reader} if reader in holders else set()  # a follower that never had the write may simply lag


def _may_have_rolled_back(crash: Fault, miss: Miss, read: Operation, evidence: Evidence) -> bool:
    """Returns True if something other than the crash may have removed the write from the server of `read`.

    That is so if the server logged a rollback or the like before the crash or well after it, and never showed the
    write again. The crash may then be a coincidence, or only have made that server the leader."""
    server = final_server(read, evidence)
    if server is None:
        return False
    recovered_ns = crash.to_ns(evidence.end_ns) + NEAR_NS
    for begin, end in ((recovered_ns, read.done_ns), (miss.written, crash.from_ns)):
        if rollback := last_line([server], REPLACED_DATA, begin, end, evidence):
            return all(
                final_server(observation, evidence) != server for observation in miss.seen_after(rollback.moment_ns)
            )
    return False


# Rules about the node that served the read


def _isolated_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a node that has been cut off since the write that it missed, or was until just before."""
    node, end = miss.reader.node or "", miss.reader.done_ns
    leaders = last_leaders(miss.written, evidence)
    leader = leaders[-1].node if leaders else None
    reached_leader = leader is not None and leader != node and are_connected(leader, node, miss.written, evidence)
    if node == miss.write.node or reached_leader:
        return None  # no partition kept the write from this node
    cut = evidence.isolation_at(node, end)
    if cut is not None and cut.since <= miss.written + REPLICATION_NS:
        return _stale_read(ISOLATED_NODE, isolation_claim(node, cut, end), miss)
    earlier_cut = evidence.isolation_at(node, miss.written)
    healed = [fault for fault in evidence.faults if earlier_cut is not None and fault.id == earlier_cut.fault]
    return _read_just_after_fault(ISOLATED_NODE, "was reconnected", healed, miss, evidence)


def _paused_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a node that had just resumed from a pause which began before the write reached it."""
    faults = pauses(miss.reader.node or "", evidence) if miss.reader.node != miss.write.node else []
    in_time = [fault for fault in faults if fault.from_ns <= miss.written + REPLICATION_NS]
    return _read_just_after_fault(PAUSED_NODE, "resumed from a pause", in_time, miss, evidence)


def _restarted_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a node that had just restarted.

    A crash long after the write counts only if the node showed the write again afterwards."""
    node = miss.reader.node
    recovered = node in _nodes_showing(miss, after_ns=miss.reader.invoke.time)
    faults = [fault for fault in _crashes_of(node, evidence) if recovered or fault.from_ns <= miss.written + NEAR_NS]
    if not (miss.observations or miss.by_index):  # nothing shows that a write after the restart ever took effect
        faults = [fault for fault in faults if miss.write.invoke.time <= fault.release(evidence.end_ns).earliest]
    return _read_just_after_fault(RESTARTED_NODE, "restarted", faults, miss, evidence)


def _read_just_after_fault(
    name: str, verb: str, faults: Sequence[Fault], miss: Miss, evidence: Evidence
) -> Circumstance | None:
    """Detects a read just after one of the faults ended, which missed a write from before that end.

    `name` is the id of the circumstance, and `verb` says what the node did when the fault ended."""
    begin, end = miss.reader.span_ns
    for fault in reversed(faults):
        release, healed = fault.release(evidence.end_ns, miss.reader.node or ""), fault.to_ns(evidence.end_ns)
        is_read_just_after = release.earliest <= end and begin <= healed + NEAR_NS
        is_write_before = miss.write.invoke.time <= healed + REPLICATION_NS
        if is_read_just_after and is_write_before:
            when = "around the time" if end < release.latest else f"{format_delay(release, end)} after"
            text = f", {when} it {verb}"
            return _stale_read(name, fault_claim(text, fault, evidence), miss)
    return None


def _stale_read(name: str, state: Claim, miss: Miss) -> Circumstance:
    claims = [_served_claim(miss.reader), state, _missed_claim(miss)]
    return Circumstance(name, miss.reader, claims, [miss.reader.node or ""])


def _lagging_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a follower that soon showed the write, or that reported an older position in the same log."""
    node = miss.reader.node or ""
    begin, end = miss.reader.span_ns
    leader = serving_leader(node, begin, evidence)
    election = recent_election(end, evidence)
    if (leader and leader.node == node) or (election and election.node == node):
        return None  # it was no follower
    if election and election.moment_ns > miss.write.invoke.time and miss.reader.invoke.read not in LOCAL_READS:
        return None  # the node may have forwarded the read to a new leader
    lag = _lag_in_time(miss, leader) or _lag_in_log(miss, leader)
    if lag is None:
        return None
    claims = [_served_claim(miss.reader), _missed_claim(miss), lag]
    claims += no_fault(miss.write.invoke.time - NEAR_NS, end, evidence)
    return Circumstance(LAGGING_NODE, miss.reader, claims, [node])


def _lag_in_time(miss: Miss, leader: Leadership | None) -> Claim | None:
    node, missed_ns = miss.reader.node, miss.reader.done_ns
    if leader is None and node == miss.write.node:
        return None  # there is no other node behind which it could lag
    for read in miss.seen_after(missed_ns):
        if read.node == node and read.invoke.time <= missed_ns + NEAR_NS:
            return operation_claim(f". {node} showed it {format_duration(read.done_ns - missed_ns)} later", read)
    return None


def _lag_in_log(miss: Miss, leader: Leadership | None) -> Claim | None:
    write, read = miss.write, miss.reader
    has_same_leader = leader is not None and leader.begin <= write.invoke.time
    if not has_same_leader or read.invoke.time > miss.written + NEAR_NS:
        return None  # the two indexes may refer to different logs
    if read.log_index is None or write.log_index is None or read.log_index >= write.log_index:
        return None
    return operation_claim(f" (index {write.log_index:,}; {read.node} was at {read.log_index:,})", read)


# Rules about a split cluster


def _served_in_split(operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
    """Explains an anomaly without a miss: by a cut-off node if several nodes served it, or else by two leaders."""
    served = [op for op in operations if op.outcome is EventType.OK and op.node]
    if len({op.node for op in served}) > 1:
        last_ns = max(op.done_ns for op in served)
        for operation in served:
            if found := _served_while_isolated(operation, last_ns, evidence):
                return found
    return _during_two_leaders(served, evidence)


def _served_while_isolated(operation: Operation, until_ns: int, evidence: Evidence) -> Circumstance | None:
    """Detects an operation on a node that was cut off throughout.

    If the node was the leader, and had a successor by `until_ns`, the circumstance is a deposed leader."""
    node = operation.node or ""
    begin, end = operation.span_ns
    cut = evidence.isolation_at(node, end)
    if cut is None or cut.onset.latest > begin:
        return None
    claims = [_served_claim(operation), isolation_claim(node, cut, end)]
    old = serving_leader(node, begin, evidence)
    new = successor(old, begin, until_ns, evidence) if old and old.node == node else None
    if new is None:
        return Circumstance(ISOLATED_NODE, operation, claims, [node])
    return Circumstance(DEPOSED_LEADER, operation, [*claims, _successor_claim(new, evidence)], [node, new.node])


def _during_two_leaders(operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
    """Detects an operation that went to the older of two leaders, or to any node while two led in the same term."""
    for operation in operations:
        leaders = [*confirmed_leaders(operation.done_ns, evidence)]
        if len(leaders) < 2 or operation.outcome is not EventType.OK or not operation.node:
            continue
        older, newer = leaders[:2]
        # Where terms exist, a deposed leader that has not yet noticed is normal unless it serves.
        if operation.node == older.node or older.term == newer.term:
            nodes = [each.node for each in leaders]
            text = f"{describe_operation(operation)} was served through {operation.node}"
            claims = [
                operation_claim(f"{text} at {format_time(operation.done_ns)}", operation),
                leader_claim(f", while {join_and(nodes)} each reported being the leader", leaders[-1], operation),
            ]
            return Circumstance(TWO_LEADERS, operation, claims, nodes)
    return None


def _missed_during_two_leaders(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects two leaders during the read.

    Two leaders during the write count too, but only if there were still two when the write was last seen."""
    was_split = _during_two_leaders([miss.last_correct], evidence)
    return _during_two_leaders([miss.write, miss.reader] if was_split else [miss.reader], evidence)


# Rules about a request that took effect more than once


def _applied_twice(operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
    """Detects a repeated effect of a request that got no definite response, or that closely preceded a crash.

    Failing both, it reports a request that was sent once and acknowledged, and yet was applied twice."""
    attempts, read = repeated_requests(operations, evidence), operations[-1]
    repeated = operation_claim(f", and had taken effect more than once by {format_time(read.done_ns)}", read)
    for attempt in attempts:
        if attempt.outcome is EventType.INFO and attempt.completion is not None and attempt.node:
            return Circumstance(TIMED_OUT, attempt, [response_claim(attempt), repeated], [attempt.node])
    if len(attempts) != 1 or attempts[0].outcome is not EventType.OK or read.f in REMOVALS:
        return None  # a queue may have delivered one element twice
    attempt, done = attempts[0], attempts[0].done_ns
    for crash in _crashes_of(read.node, evidence):
        if done < crash.from_ns <= min(done + NEAR_NS, read.invoke.time):
            claims = [response_claim(attempt), repeated]  # the related faults follow in a second sentence
            return Circumstance(REPEATED, attempt, claims, crash.names("targets"))
    acknowledged = response_claim(attempt, with_duration=True)
    twice = operation_claim(", and was applied twice although the client called it once", attempt, APPLIED_TWICE)
    return Circumstance(APPLIED_TWICE, attempt, [acknowledged, twice], [attempt.node] if attempt.node else [])


# The clauses of the sentences


def _write_claims(write: Operation, leader: Leadership | None) -> list[Claim]:
    """Says where and when a write was served. Any node but the leader may have forwarded it, hence "through"."""
    verb = {EventType.OK: "acknowledged", EventType.FAIL: "refused"}.get(write.outcome, "left unanswered")
    what, when = describe_operation(write), format_time(write.done_ns)
    if leader is not None and leader.node == write.node:
        return [operation_claim(f"{write.node} {verb} {what} at {when}", write, "served-by-leader")]
    under = [leader_claim(f" under the leader {leader.node}", leader, write)] if leader else []
    return [operation_claim(f"{what} was {verb} through {write.node} at {when}", write), *under]


def _gone_claim(miss: Miss) -> Claim:
    """Returns the clause with which the sentence about a loss ends."""
    read = f", and the {miss.reader.f} on {miss.reader.node} at {format_time(miss.reader.done_ns)} missed it"
    return operation_claim(", and the write was gone" if miss.is_lost else read, miss.reader)


def _served_claim(operation: Operation) -> Claim:
    text = f"{operation.node} served the {plain(operation.f, 20)} at {format_time(operation.done_ns)}"
    return operation_claim(text, operation)


def _missed_claim(miss: Miss) -> Claim:
    write = miss.write
    what = f"what a {plain(write.f, 20)} saw" if write.f in OBSERVING else describe_operation(write)
    where = f" on {write.node}" if write.node else ""
    return operation_claim(f", and missed {what}{where} at {format_time(miss.written)}", write)


def _successor_claim(new: Leadership, evidence: Evidence) -> Claim:
    election = election_of(new, evidence)
    return replace(election, text=f". {new.node} {election.text} {election.moment}")


def _crash_claim(fault: Fault, time: int, evidence: Evidence) -> Claim:
    nodes, when = fault.names("targets"), _before(fault.onset(), time)
    return fault_claim(f", {when} {join_and(nodes)} {crash_verb(fault, nodes)}", fault, evidence)


def isolation_claim(node: str, cut: Isolation, time: int) -> Claim:
    earliest, latest = cut.onset
    if time < latest:
        text = f", {_before(cut.onset, time)} it was cut off from {cut.majority}"
    else:
        text = f", while it was cut off from {cut.majority} (since {format_time(latest)})"
    until = max(time, earliest)
    return Claim(text=text, fact="cut-off", node=node, time=earliest, by=latest, until=until, fault=cut.fault or None)


def _before(onset: Moment, time: int) -> str:
    """Relates a time to a fault's onset, as "60 ms before" or "around the time"."""
    return f"{format_delay(onset, time)} before" if time < onset.earliest else "around the time"


def disagreement(miss: Miss, evidence: Evidence) -> list[Claim]:
    """Says which nodes returned the missed write in their last reads of its key, if some did and some did not."""
    last = final_reads(miss, evidence)
    having = [read for read in last if shows(read, miss.write)]
    lacking = [read for read in last if not shows(read, miss.write)]
    if not having or not lacking:
        return []
    have, lack = join_and([read.node or "" for read in having]), join_and([read.node or "" for read in lacking])
    return [
        operation_claim(f". In their last reads, {have} returned it", having[0], "returned"),
        operation_claim(f", and {lack} did not", lacking[0], "missed"),
    ]
