"""Finds the nodes that misbehaved in an anomaly, and the period in which they went wrong (see account.py)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import UNAVAILABLE
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import BLIND_WRITES
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES
from raftstorm.results.analysis.cause.account import (
    Suspects,
    fails_one_call,
    fault_event,
    victims,
    with_account,
)
from raftstorm.results.analysis.cause.damaged_files import DIRECTORY_CAVEAT, NAMED, Damage, damage_of, lost_name_caveats
from raftstorm.results.analysis.cause.disruptions import (
    LOCAL_READS,
    NEAR_NS,
    REPLICATION_NS,
    cited_faults,
    crash_effect,
    fault_label,
    servers_of,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import (
    describe_operation,
    format_duration,
    format_time,
    is_delete,
    operation_claim,
)
from raftstorm.results.analysis.cause.log_messages import lines_between, recent_election
from raftstorm.results.analysis.cause.missed_writes import disappearance, find_miss
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import WARNING
from raftstorm.results.storage.claims import CAVEAT, FAILURE, FRAME, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mappings, plain, show, whole


def wrong_result(
    kind: str, operations: Sequence[Operation], evidence: Evidence, write: Operation | None = None
) -> tuple[list[Claim], Suspects]:
    """Describes the first wrong result of an anomaly, and returns when each of its servers may have gone wrong.

    A replica can be wrong for long before it serves a read, so its period begins when it last served the key. A read
    that it may only have forwarded does not count. `write` is the operation that was mishandled, if known."""
    miss = find_miss(kind, operations, evidence)
    wrong = disappearance(miss, evidence)[1] if miss else max(operations, key=lambda operation: operation.done_ns)
    if not (servers := servers_of(wrong, evidence)):
        return [], Suspects({})
    election = recent_election(wrong.done_ns, evidence)
    is_forwarded = wrong.invoke.read not in LOCAL_READS and not evidence.isolation_at(servers[0], wrong.done_ns)
    if election and election.node and election.log_line and is_forwarded:  # polls may still show its predecessor
        servers = [*dict.fromkeys([servers[0], election.node])]
    on_key = evidence.on_key(wrong.key)
    observed = [op for op in on_key if op.outcome is EventType.OK and op.f not in BLIND_WRITES]
    earlier = [op for op in reversed(observed) if op.returned < wrong.invoked and op not in operations[-1:]]
    previous = {node: next((op for op in earlier if servers_of(op, evidence)[-1:] == [node]), None) for node in servers}
    first_ns = min(operation.invoke.time for operation in operations)
    periods = {
        node: (min(first_ns, (last or on_key[0]).invoke.time) - NEAR_NS, wrong.done_ns)
        for node, last in previous.items()
    }
    what = plain(wrong.f, 40) + ("" if wrong.key is None else f" of {plain(wrong.key, 200)}")
    under = f", under the leader {servers[1]}," if len(servers) > 1 else ""
    claims = [operation_claim(f"{wrong.node}{under} served the {what} at {format_time(wrong.done_ns)}", wrong)]
    if election and election.node in servers:
        delay, who = format_duration(wrong.done_ns - election.span_ns[0]), election.node if under else "it"
        claims.append(replace(election, text=f", {delay} after {who} {election.text}"))
    if miss is not None and is_delete(miss.write) and miss.write.outcome is EventType.OK:
        claims.append(operation_claim(f"; the key had been deleted at {format_time(miss.write.done_ns)}", miss.write))
    events = [replace(_operation_event(wrong), fact=FAILURE)]
    write = write or (disappearance(miss, evidence)[0] if miss else None)
    if write is not None and write is not wrong and write.node and write.invoke.time <= wrong.done_ns:
        events.insert(0, _operation_event(write))
        for node in servers_of(write, evidence):
            periods.setdefault(node, (write.invoke.time, min(write.done_ns + REPLICATION_NS, wrong.done_ns)))
    return claims, Suspects(periods, events)


def _operation_event(operation: Operation) -> Claim:
    verb = {EventType.OK: "acknowledged", EventType.FAIL: "refused"}.get(operation.outcome, "left unanswered")
    if operation.outcome is EventType.OK and operation.invoke.value is None and not is_delete(operation):
        value = operation.value
        verb = f"returned {plural(len(value), 'element') if isinstance(value, list) else show(value, 40)} to the"
    what = f"the transaction of process {operation.process}" if operation.f == "txn" else describe_operation(operation)
    return operation_claim(f"{verb} {what}", operation)


def crash_cause(found: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Explains the anomalies of one crash of a real server by what happened to its node since it last responded."""
    timed = [(time, each) for each in anomalies if (time := crash_time(each, evidence)) is not None]
    if not timed:
        return found
    exits = [pair for pair in timed if "exit_code" in pair[1].details]
    time, first = min(exits or timed, key=lambda pair: pair[0])
    node = plain(first.details.get("node"), 200)
    healthy = _last_response(node, time, evidence)
    # A fault that is restarting a server excuses its first exits, so the anomaly may be one of the last.
    own_exits = {time for time, each in exits if each.details.get("node") == node}
    own_exits.update(_exit_times(node, first.details.get("exit_code"), time if healthy is None else healthy, evidence))
    time = min(own_exits, default=time)
    since = time if healthy is None else healthy
    again = f" for the first of at least {len(own_exits)} times" if len(own_exits) > 1 else ""
    failure = Claim(text=f"{'crashed' if exits else 'logged the failure'}{again}", fact=FAILURE, node=node, time=time)
    frames = [plain(frame, 400) for frame in listing(first.details.get("frames"))]
    notes = [Claim(text=frame, fact=FRAME) for frame in frames]
    restarted = max((each.from_ns for each in _faults_on(node, since, time, evidence)), default=since)
    errors = [line.claim() for line in lines_between(node, WARNING, restarted, time, evidence)]
    reason = str(first.details.get("brief") or first.text)
    events = [failure]
    if damage := _blamed_damage(node, reason, errors, since, time, evidence):
        fault = fault_event(damage.fault, node, evidence)
        claims = [replace(fault, text=f"In {fault_label(damage.fault)} on {node}, {damage.text}")]
        about = [line for line in errors if damage.score(line.text) >= NAMED and line.text not in reason]
        events = [*about[:1], failure]
    else:
        claims = _last_fault(node, since, time, evidence)
    others = (each for cited in cited_faults(claims, evidence) for each in damage_of(cited, node))
    logged = " ".join([reason, events[0].text])
    notes += [Claim(text=text, fact=CAVEAT) for text in _crash_caveats(damage, others, logged)]
    if len(events) > 1:
        claims.append(replace(events[0], text=f". It then logged: {events[0].text}"))
    responded = "" if healthy is None else f"last responded at {format_time(healthy)}, and "
    text = f"{'. ' if claims else ''}{node} {responded}failed at {format_time(time)}"
    claims.append(Claim(text=text, fact="last-response" if responded else "", node=node, time=since, until=time))
    explained = replace(cause(found.rule, claims, found.anomalies), notes=tuple(notes))
    # The faults after the one that damaged the file only delayed the crash.
    period = (damage.fault.from_ns, damage.fault.from_ns) if damage else (since - NEAR_NS, time)
    return with_account(explained, Suspects({node: period}, events), evidence)


def _crash_caveats(blamed: Damage | None, others: Iterable[Damage], logged: str) -> list[str]:
    """A server's errors seldom name a file that is missing, so a lost name is mentioned unless they name another."""
    own = [blamed.caveat] if blamed and blamed.caveat else []
    if blamed and (blamed.caveat == DIRECTORY_CAVEAT or blamed.score(logged) >= NAMED):
        return own
    return [*lost_name_caveats(others), *own][:1]


def _exit_times(node: str, code: object, since_ns: int, evidence: Evidence) -> list[int]:
    """Returns when the node's server exited with this code. One that a fault's signal explains does not count."""
    if code in ORDERLY_CODES:
        return []
    alike = (
        each for each in mappings(evidence.run.get("exits")) if (each.get("node"), each.get("code")) == (node, code)
    )
    return [time for each in alike if (time := whole(each.get("time")) or 0) >= since_ns]


def _faults_on(node: str, begin: int, end: int, evidence: Evidence) -> list[Fault]:
    return [fault for fault in evidence.during(begin, end) if node in victims(fault)]


def _blamed_damage(
    node: str, reason: str, errors: Sequence[Claim], since: int, time: int, evidence: Evidence
) -> Damage | None:
    """Returns the damage to which the reason for a crash, or an error before it, refers most clearly.

    A word is enough only in the reason, and only if the node has not responded since the damage."""
    logged = " ".join([reason, *(line.text for line in errors)])
    damages = [each for fault in reversed(_faults_on(node, 0, time, evidence)) for each in damage_of(fault, node)]
    recent = [each for each in damages if each.fault.overlaps(since, time)]
    tied = [each for each in recent if each.score(reason) or each.score(logged) >= NAMED]
    tied = tied or [each for each in damages if each.score(reason) >= NAMED]
    return max(tied, key=lambda each: each.score(reason) + each.score(logged), default=None)


def _last_fault(node: str, since: int, time: int, evidence: Evidence) -> list[Claim]:
    """Names the fault from which a crashed node was recovering, or else the last one that hit it just before.

    A restart often only reveals what the server made of a disk error, so that error is named too."""
    faults = _faults_on(node, since - NEAR_NS, time, evidence)
    if not faults:
        return []
    last = ([*filter(crash_effect, faults)] or faults)[-1]
    event = fault_event(last, node, evidence)
    if errors := [each for each in faults if fails_one_call(each) and each.from_ns < last.from_ns]:
        error = fault_event(errors[-1], node, evidence)
        return [replace(error, text=error.as_sentence()), replace(event, text=f", and then {event.text}")]
    return [replace(event, text=event.as_sentence())]


def crash_time(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time of an exit, or else that of the log line which reports the crash."""
    node, number = anomaly.details.get("node"), whole(anomaly.details.get("line"))
    if (time := whole(anomaly.details.get("time"))) is not None or number is None or not isinstance(node, str):
        return time
    return next((line.time for line in evidence.log_lines(node)[number - 1 : number]), None)


def _last_response(node: str, time: int, evidence: Evidence) -> int | None:
    """Returns when a node last answered a status poll or served a request before a time."""
    states = evidence.node_timelines[node].states if node in evidence.node_timelines else ()
    polls = [state.time for state in states if state.role != UNAVAILABLE and state.line is None]
    served = [op.done_ns for op in evidence.operations if op.outcome is EventType.OK and op.node == node]
    return max((each for each in (*polls, *served) if each < time), default=None)
