"""Describes what a fault did to one node, in words that follow the node's name: "was paused until 6.0 s".

Such a description is one event in the account of a cause, which is the list of events that led to its anomaly.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import CHILD, SILENT, Effect
from raftstorm.checkers.faults.fault_event import TRIGGERED_BY
from raftstorm.checkers.raft.member_changes import BY_REQUEST, MEMBER_CHANGE, ChangeKind
from raftstorm.results.analysis.cause.damaged_files import DISK_ERRORS, display_path
from raftstorm.results.analysis.cause.disruptions import (
    crash_effect,
    crash_verb,
    ends_connections,
    fault_claim,
    links_of,
    victims,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.log_messages import log_message
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import CANDIDATES, Claim
from raftstorm.results.storage.untrusted_values import mapping, number, plain

MAX_LISTED: Final = 3
_DISK_EFFECTS: Final = DISK_ERRORS | {"stall": "had its disk stalled {until}", "slow": "had a slow disk {until}"}
_IMPAIRMENTS: Final = {
    "loss": "dropped",
    "duplicate": "duplicated",
    "corrupt": "corrupted",
    "slow": "reordered",
    "delay_s": "delayed",
    "bytes_per_s": "throttled",
    "clogged": "held",
}
_REQUESTS: Final[Mapping[str, str]] = {
    ChangeKind.REMOVE: "remove {}",
    ChangeKind.ADD: "add {}",
    ChangeKind.ADD_LEARNER: "add {} as a learner",
    ChangeKind.PROMOTE: "promote {}",
}
_OUTCOMES: Final = {EventType.INVOKE: "was sent a request to {}", EventType.OK: "acknowledged a request to {}"}


def describe_candidates(related: Related, evidence: Evidence, prefix: str = "", remark: str = "") -> list[Claim]:
    """Returns a sentence that names the only candidate, or lists several. `remark` follows the first."""
    events = [event_from_side(fault, related.nodes, evidence) for fault in related.faults[:MAX_LISTED]]
    if len(events) <= 1:
        return [replace(event, text=f"{prefix}{event.as_sentence()}{remark}") for event in events]
    are_power_failures = all(Effect.LOSES_UNSYNCED_DATA in fault.effects for fault in related.faults)
    what = "power failures" if are_power_failures else "faults"
    claims = [Claim(text=f"{prefix}{len(related.faults)} {what} may be related", fact=CANDIDATES)]
    for event in events:
        text = f"{event.moment}, {event.subject} {event.text}"
        claims.append(replace(event, text=f": {text}{remark}" if event is events[0] else f"; {text}"))
    if more := len(related.faults) - len(events):
        claims.append(Claim(text=f"; and {more} more"))
    return claims


def event_from_side(fault: Fault, nodes: Sequence[str], evidence: Evidence) -> Claim:
    """Describes a fault from the side of one of these nodes, or else of a sender."""
    senders = [sender for sender, _ in links_of(fault)]
    node = min(victims(fault), key=lambda node: (node not in nodes, node not in senders), default="")
    return fault_event(fault, node, evidence)


def fault_event(fault: Fault, node: str, evidence: Evidence) -> Claim:
    """Returns what a fault did to one of the nodes that it hit, with its time."""
    others = tuple(each for each in victims(fault) if each != node)
    if fault.effective:
        text = _effect(fault, node, evidence) + trigger_event(fault, node, evidence)
        if others and not links_of(fault):
            text += f", like {plain(join_and(others), 200)}"
    else:
        text = f"was the target of a {fault.noun} that was never confirmed"
    return replace(fault_claim(text, fault, evidence, node or None), others=others)


def _until(fault: Fault, node: str, evidence: Evidence) -> str:
    if fault.end is None and not fault.lifted:
        return "for the rest of the run"
    release = fault.release(evidence.end_ns, node)
    is_exact = fault.lifted and release.is_precise
    return f"{'until' if is_exact else 'until at least'} {format_time(release.earliest)}"


def _effect(fault: Fault, node: str, evidence: Evidence) -> str:
    until = _until(fault, node, evidence)
    offset_s = number(fault.details.get("offset_s"))
    shape = str(fault.details.get("shape"))
    if Effect.IMPAIRS_DISK in fault.effects and shape in _DISK_EFFECTS:
        return _DISK_EFFECTS[shape].format(until=until)
    if BY_REQUEST in fault.details:
        return f"was subject to a scenario's changes of the members {until}"
    if fault.details.get(CHILD):
        return f"had a child process ({plain(fault.evidence_on(node).get('name'), 40)}) killed"
    if crash_effect(fault) is not None:
        return crash_verb(fault, [node])
    if Effect.PAUSES_PROCESS in fault.effects:
        return f"was paused {until}"
    if on_links := _effect_on_links(fault, node, until):
        return on_links
    if Effect.CUTS_CLIENTS in fault.effects:
        lossy = "probability" in fault.details
        return f"{'had its responses to clients dropped' if lossy else 'was cut off from clients'} {until}"
    if Effect.SKEWS_CLOCK in fault.effects and offset_s is not None and "period_s" not in fault.details:
        offset = format_duration(round(abs(offset_s) * 1e9))
        if _has_other_skew(fault, node, evidence):  # offsets add up, so this is not how wrong the clock was
            return f"had its clock set {'forward' if offset_s > 0 else 'back'} by {offset} {until}"
        return f"had its clock {offset} {'ahead' if offset_s > 0 else 'behind'} {until}"
    return f"was under the fault {fault.kind}{f' ({fault.size})' if fault.size else ''} {until}"


def _has_other_skew(fault: Fault, node: str, evidence: Evidence) -> bool:
    others = [other for other in evidence.during(fault.from_ns, fault.until_ns) if other is not fault]
    return any(Effect.SKEWS_CLOCK in other.effects and node in victims(other) for other in others)


def _effect_on_links(fault: Fault, node: str, until: str) -> str | None:
    if ends_connections(fault) and links_of(fault):
        ends = {end for link in links_of(fault) if node in link for end in link}
        peers = plain(join_and(sorted(ends - {node})), 400)
        return f"had its connections with {peers} {'silently dropped' if fault.details.get(SILENT) else 'reset'}"
    if Effect.CUTS_LINKS in fault.effects and links_of(fault):
        return f"{_describe_cut(fault, node)} {until}"
    receivers = [receiver for sender, receiver in links_of(fault) if sender == node]
    if "connection" in fault.details and receivers:
        return f"had a connection to {plain(join_and(receivers), 400)} held {until}"
    how = [verb for key, verb in _IMPAIRMENTS.items() if key in fault.details]
    if Effect.IMPAIRS_LINKS in fault.effects and how:
        return f"had packets {join_and(how)} {until}"
    return None


def _describe_cut(fault: Fault, node: str) -> str:
    receivers = {receiver for sender, receiver in links_of(fault) if sender == node}
    senders = {sender for sender, receiver in links_of(fault) if receiver == node}
    peers = plain(join_and(sorted(receivers | senders)), 400)
    if not senders or not receivers:
        return f"could not {'send to' if receivers else 'receive from'} {peers}"
    return f"was cut off from {peers}{'' if senders == receivers else ', partly in one direction,'}"


def trigger_event(fault: Fault, node: str, evidence: Evidence) -> str:
    """Names the disk call or the log line at which a trigger injected a fault, if one did."""
    report = fault.evidence_on(node)
    if TRIGGERED_BY in fault.details:
        for trigger in evidence.faults:
            fired = mapping(trigger.begun.evidence if trigger.begun else None)
            if fired.get("fault") == fault.id and fired.get("node") == node:
                report = {**fired, **report}
    if report.get("call"):
        return f" at a {plain(report['call'], 20)} call on {display_path(report.get('path'))}"
    return f' on logging "{plain(log_message(str(report["line"])), 80)}"' if report.get("line") else ""


def requested_changes(end_ns: int, evidence: Evidence) -> list[Claim]:
    """Returns the last changes of the members that were requested in a scenario which was still going on then."""
    allowed_ns = [fault.from_ns for fault in evidence.during(end_ns, end_ns) if BY_REQUEST in fault.details]
    claims: dict[tuple[str, str], list[Claim]] = {}
    for event in evidence.nemesis if allowed_ns else ():
        if event.f == MEMBER_CHANGE and min(allowed_ns) <= event.time <= end_ns:
            value = mapping(event.value)
            what = _REQUESTS.get(str(value.get("kind")), "change {}").format(plain(value.get("node"), 60))
            via = plain(value.get("via"), 60)
            same = claims.setdefault((via, what), [])  # its first is listed, so a repetition hides no outcome
            if event.type in _OUTCOMES:
                claim = Claim(text=_OUTCOMES[event.type].format(what), fact=MEMBER_CHANGE, node=via, time=event.time)
                same.insert(0 if event.type is EventType.OK else len(same), claim)
            elif event.type is EventType.FAIL:  # a refused request had no effect
                del same[-1:]
    return sorted((same[0] for same in claims.values() if same), key=lambda claim: claim.moment_ns)[-MAX_LISTED:]
