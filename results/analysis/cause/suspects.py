"""Finds the nodes that misbehaved in an anomaly, and the period in which they went wrong (see account.py)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.cluster.node_timelines import UNAVAILABLE
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import BLIND_WRITES
from raftstorm.checkers.servers.server_exits import ORDERLY_CODES
from raftstorm.results.analysis.cause.account import caveats, damage_clauses, with_account
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, fault_claim, serving_leader
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time, is_delete, operation_claim
from raftstorm.results.analysis.cause.log_messages import Periods
from raftstorm.results.analysis.cause.missed_writes import disappearance, find_miss
from raftstorm.results.storage.claims import Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mappings, plain, whole

_LOCAL_READS: Final = ("sequential", "stale", "eventual")


def servers_of(operation: Operation, evidence: Evidence) -> list[str]:
    """Returns the client's node, and the leader if that node may have forwarded the request."""
    if (node := operation.node) is None:
        return []
    leader = None if operation.invoke.read in _LOCAL_READS else serving_leader(node, operation.invoke.time, evidence)
    return [node] if leader is None or leader.node == node else [node, leader.node]


def wrong_result(kind: str, operations: Sequence[Operation], evidence: Evidence) -> tuple[list[Claim], Periods]:
    """Describes the first wrong result of an anomaly, and returns when each of its servers may have gone wrong.

    A replica can be wrong for long before it serves a read, so its period begins when it last served the key. A read
    that it may only have forwarded does not count."""
    miss = find_miss(kind, operations, evidence)
    wrong = disappearance(miss, evidence)[1] if miss else max(operations, key=lambda operation: operation.done_ns)
    if not (servers := servers_of(wrong, evidence)):
        return [], {}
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
    if miss is not None and is_delete(miss.write) and miss.write.outcome is EventType.OK:
        claims.append(operation_claim(f". The key had been deleted at {format_time(miss.write.done_ns)}", miss.write))
    return claims, periods


def crash_cause(found: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Explains the anomalies of one crash of a real server by what happened to its node since it last responded."""
    timed = [(time, each) for each in anomalies if (time := _crash_time(each, evidence)) is not None]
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
    begin = (time if healthy is None else healthy) - NEAR_NS
    claims = [Claim(text=f"{node} failed at {format_time(time)}", node=node, time=time)]
    if healthy is not None:
        text = f"{node} last responded at {format_time(healthy)}, and failed at {format_time(time)}"
        claims = [Claim(text=text, fact="last-response", node=node, time=healthy, until=time)]
    if (times := len(own_exits)) > 1:
        claims.append(Claim(text=f" and {'once' if times == 2 else f'at least {times - 1} times'} more"))
    claims += _damage(node, begin, time, evidence)
    if frames := [plain(frame, 400) for frame in listing(first.details.get("frames"))]:
        claims.append(Claim(text=f". Its top frames: {', '.join(frames)}"))
    return with_account(cause(found.rule, claims, found.anomalies), {node: (begin, time)}, evidence)


def _exit_times(node: str, code: object, since_ns: int, evidence: Evidence) -> list[int]:
    """Returns when the node's server exited with this code. One that a fault's signal explains does not count."""
    if code in ORDERLY_CODES:
        return []
    alike = (
        each for each in mappings(evidence.run.get("exits")) if (each.get("node"), each.get("code")) == (node, code)
    )
    return [time for each in alike if (time := whole(each.get("time")) or 0) >= since_ns]


def _damage(node: str, begin: int, end: int, evidence: Evidence) -> list[Claim]:
    for fault in reversed(evidence.during(begin, end)):
        if clauses := "; ".join(damage_clauses(fault, node)):
            text = ". ".join([f". In {fault.label} {fault.kind}, {clauses}", *caveats(fault, node)])
            return [fault_claim(text, fault, evidence)]
    return []


def _crash_time(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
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
