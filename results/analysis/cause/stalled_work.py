"""Describes work or a replica that stopped advancing: when, after which fault, and what the servers logged.

The `describe_` functions word the anomalies and warnings of the progress check (harness/checking/progress.py).
`stall_cause` explains such an anomaly.

A `Pause` is the period in which work, or the replica `node`, did not advance. `advanced` bounds the time of the last
advance, `quiet_ns` is when the last fault ended, and `until_ns` is when the pause was last observed.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.progress import IN_PROGRESS_NS, NO_ADVANCE, STALLED, Pause
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.servers.stack_traces import severity
from raftstorm.checkers.units import NS
from raftstorm.results.analysis.cause.account import describe_candidates, event_from_side
from raftstorm.results.analysis.cause.disruptions import crash_effect, not_known, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import NETWORK_ERROR, exception_after, log_message
from raftstorm.results.analysis.cause.node_failures import blocked_calls
from raftstorm.results.analysis.cause.related_faults import Related, in_interval
from raftstorm.results.model.logs.lines import WARNING, Line
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import whole

_ERROR: Final = re.compile(r"(?i:err|fatal|ftl|panic|critical)|\b[EFC]\d*\b")
"""Matches the log levels of errors, as a word or as a single letter such as in E0412."""
_REPLICATION: Final = re.compile(r"replica|slave|master|primary|relay log|\bWAL\b|timeline", re.I)
_FAILED: Final = re.compile(r"err|fail|unable|can't", re.I)
_ROUTINE: Final = re.compile(
    r"starting up|shutting down|not yet accepting|closed the connection|to client|hot standby|read.only transaction"
    r"|conflict with recovery|administrator command"
)
"""A healthy replica logs these errors too, in a restart or when it rejects a client."""


def describe_pause(pause: Pause, evidence: Evidence) -> str:
    """Returns a clause such as "work stopped at 4.0 s, when db was killed, and had not resumed 14 s after ..."."""
    if pause.advanced.earliest >= pause.quiet_ns:
        waited = f"{(pause.until_ns - pause.advanced.earliest) / NS:.0f} s later"
    else:
        waited = f"{(pause.until_ns - pause.quiet_ns) / NS:.0f} s after {_last_end(pause, evidence)}"
    if pause.node is not None:
        stopped = f"{pause.node} answered, but applied nothing after {format_time(pause.advanced.latest)}"
        distance = f"{abs(pause.waiting):,} {'behind' if pause.waiting > 0 else 'ahead of'}"  # entries, or bytes
        writes = "" if pause.waiting > 0 else ", although that leader had committed new writes"
        return f"{stopped}, and its position was {distance} its leader's {waited}{writes}"
    requests = f"{plural(pause.waiting, 'accepted request')} {'was' if pause.waiting == 1 else 'were'}"
    if not pause.is_stall:
        return f"{requests} still waiting {waited}"
    if pause.advanced == NO_ADVANCE:
        return f"no read had shown any work by {format_time(pause.until_ns)}; {requests} waiting"
    return f"work stopped {_when_stopped(pause, evidence)}, and had not resumed {waited}; {requests} waiting"


def _when_stopped(pause: Pause, evidence: Evidence) -> str:
    """Names the fault at which work stopped, or only the time if there were several, or work went on after it began."""
    stopped_ns = pause.advanced.earliest
    faults = in_interval(stopped_ns, stopped_ns + IN_PROGRESS_NS, [], evidence).faults
    if len(faults) == 1:
        event = event_from_side(faults[0], [], evidence)
        if stopped_ns < event.moment_ns + IN_PROGRESS_NS:
            return f"{event.moment}, when {event.subject} {event.text}"
    return f"at {format_time(stopped_ns)}"


def _last_end(pause: Pause, evidence: Evidence) -> str:
    """Names the event after which no fault was active any more."""
    ended = [fault for fault in evidence.disruptions if fault.in_force and fault.until_ns <= pause.quiet_ns]
    last = max(ended, key=lambda fault: fault.until_ns, default=None)
    if last is not None and not last.id:
        return "the final restart"
    if last is not None and crash_effect(last) and len(victims(last)) == 1 and last.until_ns == pause.quiet_ns:
        return f"{victims(last)[0]} returned"
    return "the last fault ended"


def describe_resumption(pause: Pause, seen_ns: int, evidence: Evidence) -> str:
    """Returns a sentence about the end of a pause, given when a read first showed further work."""
    faults = [fault for fault in evidence.disruptions if fault.in_force and pause.until_ns <= fault.from_ns < seen_ns]
    if not faults:
        return f"Work resumed by {format_time(seen_ns)}"
    crashes = [fault for fault in faults if crash_effect(fault)]
    fault = crashes[-1] if crashes else faults[-1]
    if not fault.id:  # only the final restart has none
        return "Work resumed only after the final restart"
    event = event_from_side(fault, [], evidence)
    return f"Work resumed only after {event.subject} {event.text} {event.moment}"


def stall_cause(position: int, anomaly: StoredAnomaly, related: Related, evidence: Evidence) -> Cause:
    """Explains a stall by its related faults, and by what the workers or the stalled replica logged since."""
    stopped_ns, replica = related.begin_ns, next(iter(related.nodes), None)
    until_ns = whole(anomaly.details.get("until")) or evidence.end_ns
    if not related.faults:
        logged = logged_reason(stopped_ns - IN_PROGRESS_NS, until_ns, replica, evidence) if replica else []
        return cause(UNKNOWN, [not_known(stopped_ns, evidence), *logged], [position])
    claims, fault = describe_candidates(related, evidence), related.faults[0]
    # A worker may finish one more job after the error that stops it, so that error may precede the stall.
    stopped_with_fault = stopped_ns < fault.until_ns + IN_PROGRESS_NS
    since_ns = fault.from_ns if stopped_with_fault else stopped_ns - IN_PROGRESS_NS
    claims += logged_reason(since_ns, until_ns, replica, evidence)
    return replace(cause(UNKNOWN, claims, [position]), circumstance=STALLED, notes=blocked_calls(evidence))


def _is_own_error(text: str) -> bool:
    level = WARNING.search(text)  # only the first level counts: a warning may quote an error
    return bool(level and _ERROR.search(level[0]) and not NETWORK_ERROR.search(text))


def logged_reason(since_ns: int, until_ns: int, replica: str | None, evidence: Evidence) -> list[Claim]:
    """Quotes the worst error that the replica or a worker logged in a period, or else a sole worker's last line.

    A worker is a service that calls others, and that clients do not connect to."""
    nodes = evidence.info.records("topology")
    workers = [str(node.get("name")) for node in nodes if node.get("calls") and not node.get("clients")]
    last_lines = []
    for node in [replica] if replica else workers:
        lines = [line for line in evidence.log_lines(node) if line.text.strip()]
        lines = [line for line in lines if line.time is None or since_ns <= line.time <= until_ns]
        errors = [line for line in lines if replica and _is_replication_error(line.text)]
        if errors:  # it may have recovered from earlier ones
            worst = max(reversed(errors), key=lambda line: (severity(line.text), "fatal" in line.text))
            return [_quote(node, "logged", worst, exception_after(lines[lines.index(worst) + 1 :]))]
        for position, line in sorted(
            enumerate(lines), key=lambda each: (-severity(each[1].text), "fatal" not in each[1].text)
        ):
            if replica and _ROUTINE.search(line.text):
                continue
            if _is_own_error(line.text):
                return [_quote(node, "logged", line, exception_after(lines[position + 1 :]))]
        if timed := [line for line in lines if line.timestamp]:
            last_lines.append(_quote(node, "last logged", timed[-1]))
    return last_lines if len(workers) == 1 and not replica else []


def _is_replication_error(text: str) -> bool:
    is_error = severity(text) > 1 or (" # " in text and _FAILED.search(text))  # Redis has no higher level
    return bool(is_error and _REPLICATION.search(text)) and not (NETWORK_ERROR.search(text) or _ROUTINE.search(text))


def _quote(node: str, verb: str, line: Line, exception: str = "") -> Claim:
    text = f". {node} {verb}: {log_message(line.text, 300)}{exception}"
    return Claim(text=text, fact="logged", time=line.time, node=node, log_line=line.number)
