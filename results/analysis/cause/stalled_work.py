"""Describes work or a replica that stopped advancing: when, after which fault, and what the servers logged.

The `describe_` functions word the anomalies and warnings of the progress check (harness/run/checking/progress.py).
`stall_cause` explains such an anomaly.

A `Pause` is the period in which work, or the replica `node`, did not advance. `advanced` bounds the time of the last
advance, `quiet_ns` is when the last fault ended, and `until_ns` is when the pause was last observed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.progress import IN_PROGRESS_NS, NO_ADVANCE, NS, STALLED, Pause
from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.analysis.cause.account import fault_event
from raftstorm.results.analysis.cause.disruptions import crash_effect, interrupts, not_known, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.interrupted_requests import main_victim
from raftstorm.results.analysis.cause.log_messages import NETWORK_ERROR, log_message
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import WARNING, Line
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import mappings, plain, whole

_ERROR: Final = re.compile(r"(?i:err|fatal|ftl|panic|critical)|\b[EFC]\d*\b")
"""Matches the log levels of errors, as a word or as a single letter such as in E0412."""


def describe_pause(pause: Pause, evidence: Evidence) -> str:
    """Returns a clause such as "work stopped at 4.0 s, when db was killed, and had not resumed 14 s after ..."."""
    if pause.advanced.earliest >= pause.quiet_ns:
        waited = f"{(pause.until_ns - pause.advanced.earliest) / NS:.0f} s later"
    else:
        waited = f"{(pause.until_ns - pause.quiet_ns) / NS:.0f} s after {_last_end(pause, evidence)}"
    if pause.node is not None:
        stopped = f"{pause.node} answered, but applied nothing after {format_time(pause.advanced.latest)}"
        return f"{stopped}, and was {plural(pause.waiting, 'entry')} behind its leader {waited}"
    requests = f"{plural(pause.waiting, 'accepted request')} {'was' if pause.waiting == 1 else 'were'}"
    if not pause.is_stall:
        return f"{requests} still waiting {waited}"
    if pause.advanced == NO_ADVANCE:
        return f"no read had shown any work by {format_time(pause.until_ns)}; {requests} waiting"
    return f"work stopped {_when_stopped(pause, evidence)}, and had not resumed {waited}; {requests} waiting"


def _when_stopped(pause: Pause, evidence: Evidence) -> str:
    """Names the fault at which work stopped, or only the time if work went on after the fault had begun."""
    if fault := _stopping_fault(pause.advanced.earliest, pause.operations, replica=None, evidence=evidence):
        event = fault_event(fault, main_victim(fault), evidence)
        if pause.advanced.earliest < event.moment_ns + IN_PROGRESS_NS:
            return f"{event.moment}, when {event.node} {event.text}"
    return f"at {format_time(pause.advanced.earliest)}"


def _stopping_fault(
    stopped_ns: int, operations: Sequence[int], replica: str | None, evidence: Evidence
) -> Fault | None:
    """Returns the first fault between the last advance and the oldest waiting request, or else the last earlier one.

    The last advance was at `stopped_ns`. `operations` are event indexes, beginning with that of the oldest waiting
    request. With a `replica`, only faults on it count. A fault that interrupts work is preferred."""
    faults = [fault for fault in evidence.disruptions if fault.effective and victims(fault)]
    faults = [fault for fault in faults if replica is None or replica in victims(fault)]
    requests = evidence.operations_at(operations)
    waiting_ns = max(stopped_ns, requests[0].done_ns) if requests else stopped_ns
    if meanwhile := evidence.during(stopped_ns, waiting_ns + IN_PROGRESS_NS, faults):
        return next(filter(interrupts, meanwhile), meanwhile[0])
    earlier = evidence.during(0, stopped_ns, faults)
    return earlier[-1] if earlier else None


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
    event = fault_event(fault, main_victim(fault), evidence)
    return f"Work resumed only after {event.node} {event.text} {event.moment}"


def stall_cause(position: int, anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains a stall by the fault at which it began, and by what the workers or the stalled replica logged since."""
    stopped_ns = whole(anomaly.details.get("time")) or 0
    until_ns = whole(anomaly.details.get("until")) or evidence.end_ns
    node = anomaly.details.get("node")
    replica = node if isinstance(node, str) else None  # None if it is an application's work that stalled
    fault = _stopping_fault(stopped_ns, anomaly.operations, replica, evidence)
    if fault is None:
        return cause(UNKNOWN, [not_known(stopped_ns, evidence)], [position])

    event = fault_event(fault, replica or main_victim(fault), evidence)
    claims = [replace(event, text=event.as_sentence())]
    if not replica:
        claims += _crashes_at_end_of(fault, evidence)
    # A worker may finish one more job after the error that stops it, so that error may precede the stall.
    stopped_with_fault = stopped_ns < fault.until_ns + IN_PROGRESS_NS
    since_ns = fault.from_ns if stopped_with_fault else stopped_ns - IN_PROGRESS_NS
    claims += logged_reason(since_ns, until_ns, replica, evidence)
    return replace(cause(UNKNOWN, claims, [position]), circumstance=STALLED)


def _crashes_at_end_of(fault: Fault, evidence: Evidence) -> Iterator[Claim]:
    """Names the nodes that were down when a fault ended. Work had no chance to resume, so they may be to blame too."""
    for other in evidence.during(fault.until_ns, fault.until_ns):
        if other is not fault and other.id and other.effective and crash_effect(other):
            event = fault_event(other, main_victim(other), evidence)
            yield replace(event, text=f", and {event.node} {event.text} {event.moment}")


def logged_reason(since_ns: int, until_ns: int, replica: str | None, evidence: Evidence) -> list[Claim]:
    """Quotes the first error that the replica or a worker logged in a period, or else a sole worker's last line.

    A worker is a service that calls others, and that clients do not connect to."""
    nodes = mappings(evidence.run.get("topology"))
    workers = [str(node.get("name")) for node in nodes if node.get("calls") and not node.get("clients")]
    last_lines = []
    for node in [replica] if replica else workers:
        lines = [line for line in evidence.log_lines(node) if line.text.strip()]
        lines = [line for line in lines if line.time is None or since_ns <= line.time <= until_ns]
        for position, line in enumerate(lines):
            severity = WARNING.search(line.text)  # only the first level counts: a warning may quote an error
            if severity and _ERROR.search(severity[0]) and not NETWORK_ERROR.search(line.text):
                return [_quote(node, "logged", line, _exception(lines[position + 1 :]))]
        if timed := [line for line in lines if line.timestamp]:
            last_lines.append(_quote(node, "last logged", timed[-1]))
    return last_lines if len(workers) == 1 and not replica else []


def _exception(following: Sequence[Line]) -> str:
    """Returns the last line of the Python traceback with which these lines begin, if they do."""
    if not following or not following[0].text.startswith("Traceback"):
        return ""
    return next((line.text for line in following[1:] if not line.text.startswith(" ")), "")


def _quote(node: str, verb: str, line: Line, exception: str = "") -> Claim:
    text = f". {node} {verb}: {log_message(line.text)}" + (f" ({plain(exception, 120)})" if exception else "")
    return Claim(text=text, fact="logged", time=line.time, node=node, log_line=line.number)
