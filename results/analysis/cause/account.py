"""Chooses the few events that led to an anomaly, from a run that may have hundreds of faults.

An event is relevant only if it precedes the anomaly and something ties it to that. ties.py lists the ties, strongest
first. Among events with the same tie, the one closest to an operation of the anomaly wins. An account states what
happened, and never that this was the reason.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.coverage.fault_coverage import TRIGGERED_BY
from raftstorm.checkers.crash_points import RENAMING
from raftstorm.checkers.fault_effects import Effect
from raftstorm.results.analysis.cause.circumstances import LOST_IN_POWER_LOSS
from raftstorm.results.analysis.cause.damaged_files import caveats_of, damage_of, display_path
from raftstorm.results.analysis.cause.disruptions import (
    CRASH_VERBS,
    NEAR_NS,
    POLL_NS,
    cited_faults,
    crash_effect,
    fault_claim,
    links_of,
    victims,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.log_messages import (
    REPLACED_DATA,
    ROLE_CHANGE,
    last_line,
    log_message,
    logs_of,
    recent_election,
    warning_about,
)
from raftstorm.results.analysis.cause.ties import Candidate, Suspects, Tie, tie_of_fault
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import CAVEAT, MAX_EVENTS, Cause, Claim
from raftstorm.results.storage.untrusted_values import mapping, number, plain

CATCH_UP_NS: Final = 10_000_000_000
OUTAGES: Final = frozenset({*CRASH_VERBS, Effect.PAUSES_PROCESS, Effect.CUTS_LINKS})
DISK_ERRORS: Final = {
    "eio": "got the error EIO",
    "enospc": "got the error ENOSPC",
    "full": "had a full disk {until}",
    "write-fails": "got EIO from its writes {until}",
    "sync-fails": "got EIO from its syncs {until}",
}
"""The shapes of disk fault that keep a server from storing something."""
_DISK_EFFECTS: Final = DISK_ERRORS | {"stall": "had its disk stalled {until}"}
_IMPAIRMENTS: Final = {
    "loss": "dropped",
    "duplicate": "duplicated",
    "corrupt": "corrupted",
    "slow": "reordered",
    "delay_s": "delayed",
    "bytes_per_s": "throttled",
    "clogged": "held",
}
MIN_CONTEXT: Final = 2
"""Events with a weak tie are added only until this many accompany those of the anomaly itself."""


class Relevant(NamedTuple):
    tie: Tie
    event: Claim


def with_account(cause: Cause, suspects: Suspects, evidence: Evidence) -> Cause:
    """Adds the most relevant events to a cause, and the caveats on which the cause depends."""
    cited = [claim.fault for claim in cause.claims if claim.fault]
    account = [*reversed(suspects.events)]
    relevant = relevant_events(suspects, evidence, cited)
    for tie, event in relevant:
        if len(account) < (len(suspects.events) + MIN_CONTEXT if tie.is_weak else MAX_EVENTS):
            account.append(event)
    if relevant and not relevant[0].tie.is_weak and suspects.events and not cited and len(cause.sentences) == 1:
        cause = _with_second_sentence(cause, relevant[0].event)
    elif clock := next((event for tie, event in relevant if tie is Tie.CLOCK), None):  # a lease depends on it
        cause = _with_second_sentence(cause, clock)
    log_lines = tuple(event for event in account if event.log_line)
    notes = (*cause.notes, *_caveats(cause, suspects, evidence))
    return replace(cause, account=tuple(account), log_lines=log_lines, notes=notes)


def _with_second_sentence(cause: Cause, event: Claim) -> Cause:
    """Adds an event after the first sentence of a cause that does not tell of it yet."""
    if any(claim.time == event.time for claim in cause.claims):
        return cause
    first = cause.sentences[0]
    claims = (*first, replace(event, text=f". {event.as_sentence()}"), *cause.claims[len(first) :])
    return replace(cause, text="".join(claim.text for claim in claims), claims=claims)


def _caveats(cause: Cause, suspects: Suspects, evidence: Evidence) -> list[Claim]:
    if not suspects.events or (key := suspects.events[-1].key) is None:
        return []
    cited = cited_faults(cause.claims, evidence) if cause.circumstance == LOST_IN_POWER_LOSS else []
    caveats = caveats_of([each for fault in cited for node in suspects.periods for each in damage_of(fault, node)])
    if "" not in evidence.groups and not evidence.timelines:
        text = f"The replication group of {plain(key, 200)} is unknown, and so is its leader"
        caveats.append(Claim(text=text, fact=CAVEAT))
    return caveats


def relevant_events(suspects: Suspects, evidence: Evidence, cited: Sequence[str] = ()) -> list[Relevant]:
    """Returns the events that are tied to an anomaly, the most relevant first. `cited` has ids of faults."""
    states = [each for node in suspects.periods for each in _states(node, suspects, evidence)]
    changes = [each for each in states if each.tie in (Tie.DATA, Tie.IN_EFFECT)]
    renames = [each for node in suspects.periods for each in _undone_rename(node, suspects, cited, evidence)]
    described = {each.event.fault for each in renames}
    faults = [each for each in _faults(suspects, changes, cited, evidence) if each.event.fault not in described]
    found = [*states, *renames, *faults]
    if suspects.events and (warning := warning_about(suspects.events, evidence)):
        # If the key was still right after the warning, a later loss of data explains more.
        found.append(Relevant(Tie.CITED if warning.moment_ns >= suspects.right_ns else Tie.IN_EFFECT, warning))
    found.sort(key=lambda each: (each.tie, suspects.distance_ns(*each.event.span_ns), -each.event.moment_ns))
    distinct: dict[Claim, Relevant] = {}
    for each in found:
        if each.event not in suspects.events:
            distinct.setdefault(each.event, each)
    return [*distinct.values()]


def _states(node: str, suspects: Suspects, evidence: Evidence) -> Iterator[Relevant]:
    """Yields the changes of a node's role and data that still held when it went wrong."""
    begin, end = suspects.periods[node]
    if (
        (election := recent_election(end, evidence))
        and election.node == node
        and election.moment_ns >= suspects.right_ns
    ):
        yield Relevant(Tie.IN_EFFECT, election)
    for own in evidence.leaderships:
        if own.node == node and own.begin <= end <= own.end and (rival := _rival(own, end, evidence)):
            if rival.node in suspects.periods and rival.begin < own.begin and end <= rival.end:
                continue  # the event of the older leader says the same
            text = f"was leader at the same time as {rival.node}, for {format_duration(_overlap(own, rival))}"
            since = min(end, max(own.begin, rival.begin))
            yield Relevant(Tie.CITED, Claim(text=text, fact="leader", node=node, time=since, until=own.end))
    if replaced := last_line([node], REPLACED_DATA, max(begin, suspects.right_ns), end, evidence):
        is_between = suspects.right_ns or any(each.operation for each in suspects.events)
        yield Relevant(Tie.DATA if is_between else Tie.IN_EFFECT, replaced)
    if not election and (role := last_line(logs_of(node, evidence), ROLE_CHANGE, end - NEAR_NS, end, evidence)):
        yield Relevant(Tie.NODE, role)


def _undone_rename(node: str, suspects: Suspects, cited: Sequence[str], evidence: Evidence) -> Iterator[Relevant]:
    """Yields the power failure that undid a rename on a node since it was last right, unless several did.

    A rename is how a server replaces a whole file, so it may have gone on with the old one."""
    begin, end = suspects.periods[node]
    faults = evidence.during(min(begin, suspects.right_ns or begin), end)
    renames = [each for fault in faults for each in damage_of(fault, node) if each.undone == RENAMING]
    if len({each.fault.id for each in renames}) == 1:
        failure = fault_event(renames[0].fault, node, evidence)
        event = replace(failure, text=f"{failure.text}, and {renames[0].text}")
        yield Relevant(Tie.CITED if event.fault in cited else Tie.DATA, event)


def _rival(own: Leadership, time: int, evidence: Evidence) -> Leadership | None:
    """Returns another node's leadership at that time. A short overlap is normal in a failover."""
    others = (
        each for each in evidence.leaderships if each.node != own.node and each.begin - POLL_NS <= time <= each.end
    )
    return next((each for each in others if _overlap(own, each) > NEAR_NS), None)


def _overlap(one: Leadership, other: Leadership) -> int:
    return min(one.end, other.end) - max(one.begin, other.begin)


def _faults(
    suspects: Suspects, changes: Sequence[Relevant], cited: Sequence[str], evidence: Evidence
) -> Iterator[Relevant]:
    earlier = [fault for fault in evidence.during(suspects.right_ns - NEAR_NS, suspects.end_ns) if victims(fault)]
    origins = [(_origin(change, earlier, evidence), tie) for tie, change in changes]
    replicas = {*(evidence.timelines or evidence.nodes)}
    for fault in earlier:
        led_to = [tie for origin, tie in origins if origin is fault]
        if tie := tie_of_fault(Candidate(fault, suspects, replicas, fault.id in cited, led_to)):
            yield Relevant(tie, fault_event(fault, (suspects.hit_by(fault) or victims(fault))[0], evidence))


def _origin(change: Claim, faults: Sequence[Fault], evidence: Evidence) -> Fault | None:
    """Returns the last outage of the previous leader before an election, or of a node before it replaced its data."""
    time, nodes = change.moment_ns, [change.node or ""]
    if change.fact == "leader":
        nodes = [each.node for each in evidence.leaderships if each.begin < time][-1:]
    recent = evidence.during(time - (NEAR_NS if change.fact else CATCH_UP_NS), time, faults)
    recent.sort(key=lambda fault: (not fault.effects & OUTAGES, -fault.from_ns))
    return next((fault for fault in recent if {*nodes} & {*victims(fault)}), None)


def fault_event(fault: Fault, node: str, evidence: Evidence) -> Claim:
    """Describes what a fault did to one of its victims, in words that follow the node's name."""
    others = tuple(each for each in victims(fault) if each != node)
    too = f", like {plain(join_and(others), 200)}" if others and not links_of(fault) else ""
    occasion = _occasion(fault, node, evidence) if fault.id else " in the final restart"
    text = f"{_effect(fault, node, evidence)}{occasion}{too}"
    return replace(fault_claim(text, fault, evidence), node=node, others=others)


def _effect(fault: Fault, node: str, evidence: Evidence) -> str:
    until = f"until {format_time(fault.to_ns(evidence.end_ns))}" if fault.lifted else "for the rest of the run"
    offset_s = number(fault.details.get("offset_s"))
    if Effect.IMPAIRS_DISK in fault.effects and (shape := str(fault.details.get("shape"))) in _DISK_EFFECTS:
        return _DISK_EFFECTS[shape].format(until=until)
    if (crash := crash_effect(fault)) is not None:
        return CRASH_VERBS[crash][0]
    if Effect.PAUSES_PROCESS in fault.effects:
        return f"was paused {until}"
    if Effect.CUTS_LINKS in fault.effects and links_of(fault):
        return f"{_describe_cut(fault, node)} {until}"
    if "connection" in fault.details and (receivers := [to for sender, to in links_of(fault) if sender == node]):
        return f"had a connection to {plain(join_and(receivers), 400)} held {until}"
    if Effect.IMPAIRS_LINKS in fault.effects and (
        how := [w for key, w in _IMPAIRMENTS.items() if key in fault.details]
    ):
        return f"had packets {join_and(how)} {until}"
    if Effect.CUTS_CLIENTS in fault.effects:
        lossy = "probability" in fault.details
        return f"{'had its responses to clients dropped' if lossy else 'was cut off from clients'} {until}"
    if Effect.SKEWS_CLOCK in fault.effects and offset_s is not None and "period_s" not in fault.details:
        offset = format_duration(round(abs(offset_s) * 1e9))
        return f"had its clock {offset} {'ahead' if offset_s > 0 else 'behind'} {until}"
    # A variant of one word, such as "leader", names only the target.
    variant = fault.variant.partition("@")[0]
    name = variant if "-" in variant else fault.details.get("shape") or fault.kind
    return f"was under the fault {plain(name, 40)} {until}"


def _describe_cut(fault: Fault, node: str) -> str:
    receivers = {receiver for sender, receiver in links_of(fault) if sender == node}
    senders = {sender for sender, receiver in links_of(fault) if receiver == node}
    peers = plain(join_and(sorted(receivers | senders)), 400)
    if not senders or not receivers:
        return f"could not {'send to' if receivers else 'receive from'} {peers}"
    return f"was cut off from {peers}{'' if senders == receivers else ', partly in one direction,'}"


def _occasion(fault: Fault, node: str, evidence: Evidence) -> str:
    """Names the disk call or the log line at which a trigger injected a fault."""
    report = mapping(mapping(fault.begun and fault.begun.evidence).get(node))
    for trigger in evidence.faults if TRIGGERED_BY in fault.details else ():
        fired = mapping(trigger.begun and trigger.begun.evidence)
        if (fired.get("fault"), fired.get("node")) == (fault.id, node):
            report = {**fired, **report}
    if report.get("call"):
        return f" at a {plain(report['call'], 20)} call on {display_path(report.get('path'))}"
    return f' on logging "{plain(log_message(str(report["line"])), 80)}"' if report.get("line") else ""
