"""Explains anomalies by their circumstances, using only what every run records: the history, faults and status polls.

A circumstance is the situation in which an anomaly happened, such as a failover. Most anomalies contain a `Miss`: a
read that did not see an earlier write. Each rule takes that miss, and returns a circumstance or None. The `_lost_*`
rules look at the node that took the write, and the `_*_reader` rules at the node that served the read. A *sighting* is
a read that did return the write (missed_writes.py). A rule builds its sentence from claims, for example: "n1
acknowledged write 3 of r0 at 4.0 s", ", 60 ms before it was paused", ", and the write was gone".

These sentences name no violated invariant, since nothing shows what the servers did internally. Each states facts about
the nodes that served the anomaly's operations; a fault that hit other nodes at that time explains nothing. A client may
be forwarded or redirected, so a node is said to acknowledge a write only if it was the leader. Polls are samples, so a
node "was first seen as leader" at a time.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.fault_intervals import Moment
from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import ADDITIONS, OBSERVING, REMOVALS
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
    first_isolation,
    last_leaders,
    no_fault,
    pauses,
    served_elsewhere,
    servers_of,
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
from raftstorm.results.analysis.cause.missed_writes import Miss, disappearance, final_reads, find_miss, shows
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
_LOSSES: Final = {Effect.CHANGES_VERSION: "lost-in-upgrade", Effect.LOSES_UNSYNCED_DATA: LOST_IN_POWER_LOSS}
DUPLICATES: Final = ("duplicated", "duplicate-elements", "took-effect-twice", "seen-twice")
"""The kinds of anomaly in which one request had several effects."""


class _Rank(NamedTuple):
    """A sort key for the anomalies of one circumstance. The lowest is the most convincing."""

    is_no_loss: bool
    explanations: int
    is_indirect: bool
    """False if the suspected node itself acknowledged the operation."""


class Circumstance(NamedTuple):
    id: str
    subject: Operation
    """The operation that the sentence is about."""
    claims: Sequence[Claim]
    nodes: Sequence[str]
    """The nodes whose logs may show more."""
    is_loss: bool = False
    explanations: int = 1
    """How many events may each explain it. The anomaly with the fewest is the clearest."""

    @property
    def rank(self) -> _Rank:
        is_direct = self.subject.outcome is EventType.OK and self.subject.node in self.nodes[:1]
        return _Rank(is_no_loss=not self.is_loss, explanations=self.explanations, is_indirect=not is_direct)


def find_circumstance(kind: str, operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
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
    for rule in (*_rules_for(miss), _missed_during_two_leaders):
        if found := rule(miss, evidence):
            return found._replace(claims=[*found.claims, *disagreement(miss, evidence)])
    return None


def _rules_for(miss: Miss) -> Sequence[Callable[[Miss, Evidence], Circumstance | None]]:
    """Returns the rules that can explain a miss, in the order in which they are tried."""
    losses = (_lost_in_failover, _lost_while_isolated, _lost_in_crash)
    if miss.is_lost:
        return losses
    if miss.by_index:  # log indexes show only that the reader was behind
        return _isolated_reader, _paused_reader, _restarted_reader, _lagging_reader
    # A cut-off or paused node misses writes whether or not they survive, so those two rules precede the losses.
    return _isolated_reader, _paused_reader, *losses, _restarted_reader, _lagging_reader


def _missed_during_two_leaders(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects two leaders during the read.

    Two leaders during the write count too, but only if there were still two when the write was last seen."""
    last_seen, _ = disappearance(miss, evidence)
    was_split = _during_two_leaders([last_seen], evidence)
    return _during_two_leaders([miss.write, miss.reader] if was_split else [miss.reader], evidence)


def _lost_in_failover(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a write under a leader that was cut off, paused or already replaced, which its successor never showed."""
    write = miss.write
    sent, written = write.span_ns
    old = serving_leader(write.node or "", sent, evidence)
    if old is None:
        return None
    new = successor(old, sent, miss.reader.done_ns + POLL_NS, evidence)
    if new is None:
        return None
    if any(read.node != old.node for read in miss.seen_after(new.begin + NEAR_NS)):
        return None  # the write survived the failover
    seen_by_new = any(read.node == new.node for read in miss.seen_after(new.begin))
    lacked_by_new = miss.reader.node == new.node and not seen_by_new
    if not miss.is_lost and not lacked_by_new:
        return None  # the reader may merely have lagged
    deposition = _how_deposed(old, new, miss, evidence)
    if deposition is None or _outlasted_outage(deposition, new, miss, evidence):
        return None
    claims = [*_written(write, old), *deposition]
    if new.begin > written:
        claims.append(_succeeded_by(new, evidence))
    return Circumstance(DEPOSED_LEADER, write, [*claims, _gone(miss)], [old.node, new.node], miss.is_lost)


def _outlasted_outage(deposition: Sequence[Claim], new: Leadership, miss: Miss, evidence: Evidence) -> bool:
    """Returns True if the leader and its write survived the fault in `deposition`, so a later fault is to blame."""
    outages = cited_faults(deposition, evidence)
    recovered_ns = max((fault.to_ns(evidence.end_ns) for fault in outages), default=evidence.end_ns) + NEAR_NS
    return new.begin > recovered_ns and any(read.node != miss.write.node for read in miss.seen_after(recovered_ns))


def _succeeded_by(new: Leadership, evidence: Evidence) -> Claim:
    election = election_of(new, evidence)
    return replace(election, text=f". {new.node} {election.text} {election.moment}")


def _written(write: Operation, leader: Leadership | None) -> list[Claim]:
    """Says where and when a write was served, which is how the sentence about a loss begins."""
    verb = "acknowledged" if write.outcome is EventType.OK else "left unanswered"
    what, when = describe_operation(write), format_time(write.done_ns)
    if leader is not None and leader.node == write.node:
        return [operation_claim(f"{write.node} {verb} {what} at {when}", write, "served-by-leader")]
    under = [leader_claim(f" under the leader {leader.node}", leader, write)] if leader else []
    return [operation_claim(f"{what} was {verb} through {write.node} at {when}", write), *under]


def _lost_while_isolated(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a write through a cut-off node that no other node ever showed, in a system whose leaders are unknown."""
    write, node = miss.write, miss.write.node or ""
    cut = evidence.isolation_at(node, write.done_ns)
    if cut is None or evidence.leaderships or not miss.is_lost or any(read.node != node for read in miss.sightings):
        return None
    claims = [*_written(write, None), isolation_claim(node, cut, write.done_ns), _gone(miss)]
    return Circumstance(ISOLATED_NODE, write, claims, [node], is_loss=True)


def _how_deposed(old: Leadership, new: Leadership, miss: Miss, evidence: Evidence) -> list[Claim] | None:
    """Returns the claims that the old leader was cut off, paused or already replaced when it took a write.

    The list is empty if the leader was replaced just after the write, without either fault. None means that no
    failover explains the miss, because the leader crashed or went on leading."""
    sent, written = miss.write.span_ns
    replaced = [trace_claim(f", when {new.node} was already leader", new.elected)] if new.begin <= written else []
    # A fault counts until the successor leads, but not long after the write, and not after the read.
    succeeded_ns = max(written, new.begin)
    faults_until = min(succeeded_ns, written + NEAR_NS, miss.reader.done_ns)
    if (cut := first_isolation(old.node, sent, faults_until, evidence)) is not None:
        return [isolation_claim(old.node, cut, written), *replaced]
    if paused := evidence.during(sent, faults_until, pauses(old.node, evidence)):
        when = _before(paused[0].onset(old.node), written)
        return [fault_claim(f", {when} it was paused", paused[0], evidence, old.node), *replaced]
    crashed = any(
        old.node in fault.names("targets") for fault in evidence.during(sent, faults_until, crashes(evidence))
    )
    return None if crashed or new.begin > written + NEAR_NS else replaced


def _before(onset: Moment, time: int) -> str:
    """Relates a time to a fault's onset, as "60 ms before" or "around the time"."""
    return f"{format_delay(onset, time)} before" if time < onset.earliest else "around the time"


def isolation_claim(node: str, cut: Isolation, time: int) -> Claim:
    earliest, latest = cut.onset
    if time < latest:
        text = f", {_before(cut.onset, time)} it was cut off from {cut.majority}"
    else:
        text = f", while it was cut off from {cut.majority} (since {format_time(latest)})"
    until = max(time, earliest)
    return Claim(text=text, fact="cut-off", node=node, time=earliest, by=latest, until=until, fault=cut.fault or None)


def _gone(miss: Miss) -> Claim:
    """Returns the clause with which the sentence about a loss ends."""
    read = f", and the {miss.reader.f} on {miss.reader.node} at {format_time(miss.reader.done_ns)} missed it"
    return operation_claim(", and the write was gone" if miss.is_lost else read, miss.reader)


def _holders(miss: Miss, writer: str | None, gone_ns: int, evidence: Evidence) -> set[str | None]:
    """Returns the nodes whose crash would explain a miss.

    `writer` is the node that served the write, and `gone_ns` is when a read first missed it."""
    reader = miss.reader.node
    holders = {writer, *(read.node for read in miss.sightings if read.returned < miss.reader.invoked)}
    if miss.is_lost:
        return holders | {reader}
    if all(each.node != reader for each in last_leaders(gone_ns, evidence)):
        return holders & {reader}  # a follower may simply lag, unless it had the write
    return holders


def _lost_in_crash(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a write that vanished while the node that held it crashed, lost power or changed its version."""
    write = miss.write
    sent, written = write.span_ns
    if not miss.is_lost and miss.seen_after(miss.reader.invoke.time):
        return None  # the write came back
    leader = serving_leader(write.node or "", sent, evidence)
    last_seen, first_missed = disappearance(miss, evidence)
    seen_ns, gone_ns = last_seen.invoke.time, first_missed.done_ns  # the write vanished between these times
    holders = _holders(miss, write.node if leader is None else leader.node, gone_ns, evidence)
    meanwhile = evidence.during(seen_ns, gone_ns, crashes(evidence))
    after_write = [fault for fault in meanwhile if fault.surely_ns(gone_ns)[0] >= sent]
    crash = next((fault for fault in after_write if holders.intersection(fault.names("targets"))), None)
    if crash is None:
        return None
    # Other faults count if they were active during the write, or while it vanished.
    others = [fault for fault in evidence.during(sent, gone_ns) if fault is not crash]
    others = [fault for fault in others if fault.from_ns <= written or fault.to_ns(gone_ns) >= seen_ns]
    if crash.from_ns > written + NEAR_NS and any(fault.effects != crash.effects for fault in others):
        return None  # any of several kinds of fault may have lost it
    if _may_have_diverged(crash, miss, first_missed, evidence):
        return None
    claims = [*_written(write, leader), _crash_claim(crash, written, evidence), _gone(miss)]
    if others:
        claims.append(fault_claim(f" ({plural(len(others), 'other fault')} meanwhile)", others[0], evidence))
    name = _LOSSES.get(crash_effect(crash) or Effect.STOPS_PROCESS, "lost-in-crash")
    return Circumstance(name, write, claims, crash.names("targets"), miss.is_lost)


def _may_have_diverged(crash: Fault, miss: Miss, read: Operation, evidence: Evidence) -> bool:
    """Returns True if something other than the crash may have removed the write from the server of `read`.

    That is so if the server logged a rollback or the like before the crash or well after it, and never showed the
    write again. The crash may then be a coincidence, or only have made that server the leader."""
    servers = servers_of(read, evidence)[-1:]  # only the leader, if the read may have been forwarded
    recovered_ns = crash.to_ns(evidence.end_ns) + NEAR_NS
    replaced = last_line(servers, REPLACED_DATA, recovered_ns, read.done_ns, evidence)
    replaced = replaced or last_line(servers, REPLACED_DATA, miss.written, crash.from_ns, evidence)
    if replaced is None:
        return False
    return all(servers_of(each, evidence)[-1:] != servers for each in miss.seen_after(replaced.moment_ns))


def _crash_claim(fault: Fault, time: int, evidence: Evidence) -> Claim:
    nodes, when = fault.names("targets"), _before(fault.onset(), time)
    return fault_claim(f", {when} {join_and(nodes)} {crash_verb(fault, nodes)}", fault, evidence)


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
    return _after_fault(ISOLATED_NODE, "was reconnected", healed, miss, evidence)


def _paused_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a node that had just resumed from a pause which began before the write reached it."""
    faults = pauses(miss.reader.node or "", evidence) if miss.reader.node != miss.write.node else []
    in_time = [fault for fault in faults if fault.from_ns <= miss.written + REPLICATION_NS]
    return _after_fault(PAUSED_NODE, "resumed from a pause", in_time, miss, evidence)


def _restarted_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a node that had just restarted.

    A crash long after the write counts only if the node showed the write again afterwards."""
    node = miss.reader.node
    recovered = any(read.node == node for read in miss.seen_after(miss.reader.invoke.time))
    faults = [fault for fault in crashes(evidence) if node in fault.names("targets")]
    faults = [fault for fault in faults if recovered or fault.from_ns <= miss.written + NEAR_NS]
    return _after_fault(RESTARTED_NODE, "restarted", faults, miss, evidence)


def _after_fault(name: str, verb: str, faults: Sequence[Fault], miss: Miss, evidence: Evidence) -> Circumstance | None:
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
    return Circumstance(name, miss.reader, [_served(miss.reader), state, _missed(miss)], [miss.reader.node or ""])


def _lagging_reader(miss: Miss, evidence: Evidence) -> Circumstance | None:
    """Detects a read on a follower that soon showed the write, or that reported an older position in the same log."""
    node = miss.reader.node or ""
    begin, end = miss.reader.span_ns
    leader = serving_leader(node, begin, evidence)
    election = recent_election(end, evidence)
    if any(each is not None and each.node == node for each in (leader, election)):
        return None  # it was no follower
    if election and election.moment_ns > miss.write.invoke.time and miss.reader.invoke.read not in LOCAL_READS:
        return None  # the node may have forwarded the read to a new leader
    caught_up = [read for read in miss.seen_after(end) if read.node == node and read.invoke.time <= end + NEAR_NS]
    read_index, write_index = miss.reader.log_index, miss.write.log_index
    has_same_leader = leader is not None and leader.begin <= miss.write.invoke.time
    is_replica = leader is not None or node != miss.write.node  # another node led, or took the write
    if caught_up and is_replica:
        lag = operation_claim(f". {node} showed it {format_duration(caught_up[0].done_ns - end)} later", caught_up[0])
    elif has_same_leader and read_index is not None and read_index < (write_index or 0):
        if begin > miss.written + NEAR_NS:
            return None  # it may be following another log
        lag = operation_claim(f" (index {write_index:,}; {node} was at {read_index:,})", miss.reader)
    else:
        return None
    claims = [_served(miss.reader), _missed(miss), lag, *no_fault(miss.write.invoke.time - NEAR_NS, end, evidence)]
    return Circumstance(LAGGING_NODE, miss.reader, claims, [node])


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


def _served(operation: Operation) -> Claim:
    text = f"{operation.node} served the {plain(operation.f, 20)} at {format_time(operation.done_ns)}"
    return operation_claim(text, operation)


def _missed(miss: Miss) -> Claim:
    write = miss.write
    what = f"what a {plain(write.f, 20)} saw" if write.f in OBSERVING else describe_operation(write)
    where = f" on {write.node}" if write.node else ""
    return operation_claim(f", and missed {what}{where} at {format_time(miss.written)}", write)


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
    claims = [_served(operation), isolation_claim(node, cut, end)]
    old = serving_leader(node, begin, evidence)
    new = successor(old, begin, until_ns, evidence) if old and old.node == node else None
    if new is None:
        return Circumstance(ISOLATED_NODE, operation, claims, [node])
    return Circumstance(DEPOSED_LEADER, operation, [*claims, _succeeded_by(new, evidence)], [node, new.node])


def _during_two_leaders(operations: Sequence[Operation], evidence: Evidence) -> Circumstance | None:
    """Detects an operation that went to the older of two leaders, or to any node while two led in the same term."""
    for operation in operations:
        leaders = [*confirmed_leaders(operation.done_ns, evidence)]
        # Where terms exist, a deposed leader that has not yet noticed is normal unless it serves.
        is_suspect = len(leaders) > 1 and (operation.node == leaders[0].node or leaders[0].term == leaders[1].term)
        if is_suspect and operation.outcome is EventType.OK and operation.node:
            nodes = [each.node for each in leaders]
            text = f"{describe_operation(operation)} was served through {operation.node}"
            claims = [
                operation_claim(f"{text} at {format_time(operation.done_ns)}", operation),
                leader_claim(f", while {join_and(nodes)} each reported being the leader", leaders[-1], operation),
            ]
            return Circumstance(TWO_LEADERS, operation, claims, nodes)
    return None


def repeated_requests(operations: Sequence[Operation], evidence: Evidence) -> list[Operation]:
    """Returns the attempts to add the value that an anomaly's last operation saw most often, if more than once.

    Without any, it returns the additions and transactions among the anomaly's other operations."""
    read = operations[-1]
    counts = Counter(map(canonical, read.value)) if isinstance(read.value, list) else Counter()
    repeated = {value for value, count in counts.most_common(1) if count > 1}
    added = (op for op in evidence.on_key(read.key) if op.f in ADDITIONS and op.invoked < read.returned)
    found = [op for op in added if canonical(op.invoke.value) in repeated and op.outcome is not EventType.FAIL]
    return found or [op for op in operations[:-1] if op.f in (*ADDITIONS, "txn")]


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
    for crash in crashes(evidence):
        if done < crash.from_ns <= min(done + NEAR_NS, read.invoke.time) and read.node in crash.names("targets"):
            claims = [response_claim(attempt), _crash_claim(crash, done, evidence), repeated]
            return Circumstance(REPEATED, attempt, claims, crash.names("targets"))
    acknowledged = response_claim(attempt, with_duration=True)
    twice = operation_claim(", and was applied twice although the client called it once", attempt, APPLIED_TWICE)
    return Circumstance(APPLIED_TWICE, attempt, [acknowledged, twice], [attempt.node] if attempt.node else [])
