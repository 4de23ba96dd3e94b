"""Chooses the few events that led to an anomaly, from a run that may have hundreds of faults.

An event is relevant only if it precedes the anomaly and something ties it to that. `Tie` lists the ties, strongest
first. Among events with the same tie, the one closest to an operation of the anomaly wins. An account states what
happened, and never that this was the reason.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum, auto
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.coverage.fault_coverage import TRIGGERED_BY
from raftstorm.checkers.fault_effects import Effect
from raftstorm.results.analysis.cause.circumstances import LOST_IN_POWER_LOSS
from raftstorm.results.analysis.cause.damaged_files import DIRECTORY_CAVEAT, damage_of, display_path, lost_name_caveats
from raftstorm.results.analysis.cause.disruptions import (
    CRASH_VERBS,
    NEAR_NS,
    POLL_NS,
    REPLICATION_NS,
    cited_faults,
    crash_effect,
    fault_claim,
    fault_label,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.log_messages import (
    REPLACED_DATA,
    ROLE_CHANGE,
    last_line,
    log_message,
    logs_of,
    mention_of,
    recent_election,
    warning_about,
)
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import CAVEAT, MAX_EVENTS, Cause, Claim
from raftstorm.results.storage.untrusted_values import mapping, number, plain

CATCH_UP_NS: Final = 10_000_000_000
OUTAGES: Final = frozenset({*CRASH_VERBS, Effect.PAUSES_PROCESS, Effect.CUTS_LINKS})
MIN_CONTEXT: Final = 2
"""Events with a weak tie are added only until this many accompany those of the anomaly itself."""


class Tie(IntEnum):
    CITED = auto()
    """The cause rests on the event, or the event names the key."""
    DATA = auto()
    """Between the operations of the anomaly, a suspect replaced its data, or most replicas lost unsynced data."""
    LED_TO_DATA = auto()
    """It is the outage after which that suspect replaced its data."""
    IN_EFFECT = auto()
    """It was the state of a suspect during an operation of the anomaly: a fault, a new role or replaced data."""
    LED_TO_STATE = auto()
    """It is the outage that preceded such a state."""
    NODE = auto()
    """It happened to a suspect since that was last right. This tie and the next are weak."""
    GROUP = auto()
    """It happened to another replica of the key, between the operations of the anomaly."""


class Suspects(NamedTuple):
    """The nodes that may have misbehaved in an anomaly, and when."""

    periods: Mapping[str, tuple[int, int]]
    """For each node, the time from when it was last known to be right until it was wrong."""
    events: Sequence[Claim] = ()
    """What the anomaly consists of, such as a write and the read that missed it. The failure is the last."""

    @property
    def end_ns(self) -> int:
        return max((end for _, end in self.periods.values()), default=0)

    @property
    def right_ns(self) -> int:
        """When the first of several operations began. What happened to the data before that did no harm to it."""
        return self.events[0].span_ns[0] if len(self.events) > 1 and self.events[0].operation is not None else 0

    def distance_ns(self, begin: int, end: int) -> int:
        """Returns the time between a period and the closest event of the anomaly."""
        spans = [event.span_ns for event in self.events] or [(self.end_ns, self.end_ns)]
        return min(max(0, begin - until, since - end) for since, until in spans)


class Relevant(NamedTuple):
    tie: Tie
    event: Claim


def with_account(cause: Cause, suspects: Suspects, evidence: Evidence) -> Cause:
    """Adds the most relevant events to a cause, and the caveats on which the cause depends."""
    cited = [claim.fault for claim in cause.claims if claim.fault]
    account = [*reversed(suspects.events)]
    relevant = relevant_events(suspects, evidence, cited)
    for tie, event in relevant:
        if len(account) < (MAX_EVENTS if tie < Tie.NODE else len(suspects.events) + MIN_CONTEXT):
            account.append(event)
    if relevant and relevant[0].tie < Tie.NODE and suspects.events and not cited:
        cause = _with_second_sentence(cause, relevant[0].event)
    log_lines = tuple(event for event in account if event.log_line)
    notes = (*cause.notes, *(Claim(text=text, fact=CAVEAT) for text in _caveats(cause, suspects, evidence)))
    return replace(cause, account=tuple(account), log_lines=log_lines, notes=notes)


def _with_second_sentence(cause: Cause, event: Claim) -> Cause:
    """Adds an event to a cause of one sentence that does not tell of it yet."""
    if any(claim.text.startswith(". ") or claim.time == event.time for claim in cause.claims):
        return cause
    second = replace(event, text=f". {event.as_sentence()}")
    return replace(cause, text=cause.text + second.text, claims=(*cause.claims, second))


def _caveats(cause: Cause, suspects: Suspects, evidence: Evidence) -> list[str]:
    if not suspects.events or (key := suspects.events[-1].key) is None:
        return []
    cited = cited_faults(cause.claims, evidence)
    damage = [each for fault in cited for node in suspects.periods for each in damage_of(fault, node)]
    # A loss that ext4 would have prevented matters more to the reader than one that a rare system call could have.
    caveats = lost_name_caveats(damage)
    caveats += [each.caveat for each in damage if each.caveat and each.caveat != DIRECTORY_CAVEAT]
    caveats = caveats[:1] if cause.circumstance == LOST_IN_POWER_LOSS else []
    if "" not in evidence.groups and not evidence.timelines:
        caveats.append(f"The replication group of {plain(key, 200)} is unknown, and so is its leader")
    return caveats


def relevant_events(suspects: Suspects, evidence: Evidence, cited: Sequence[str] = ()) -> list[Relevant]:
    """Returns the events that are tied to an anomaly, the most relevant first. `cited` has ids of faults."""
    states = [each for node in suspects.periods for each in _states(node, suspects, evidence)]
    changes = [each for each in states if each.tie in (Tie.DATA, Tie.IN_EFFECT)]
    found = [*states, *_faults(suspects, changes, cited, evidence)]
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
    origins = {(fault.id, tie) for tie, change in changes if (fault := _origin(change, earlier, evidence))}
    first_ns = min((event.span_ns[0] for event in suspects.events), default=suspects.end_ns)
    replicas = {*(evidence.timelines or evidence.nodes)}
    for fault in earlier:
        nodes = victims(fault)
        hit = [node for node, period in suspects.periods.items() if node in nodes and fault.overlaps(*period)]
        if fault.id in cited or _damages_key(fault, suspects):
            tie = Tie.CITED
        elif 0 < suspects.right_ns <= (fault.confirmed_ns or 0) and _loses_most_copies(fault, replicas):
            tie = Tie.DATA
        elif (fault.id, Tie.DATA) in origins:
            tie = Tie.LED_TO_DATA
        elif hit and suspects.distance_ns(fault.from_ns, fault.to_ns(evidence.end_ns)) <= REPLICATION_NS:
            tie = Tie.IN_EFFECT
        elif (fault.id, Tie.IN_EFFECT) in origins:
            tie = Tie.LED_TO_STATE
        elif hit:
            tie = Tie.NODE
        elif fault.overlaps(first_ns, suspects.end_ns) and {*nodes} & replicas:
            tie = Tie.GROUP
        else:
            continue
        yield Relevant(tie, fault_event(fault, (hit or nodes)[0], evidence))


def _loses_most_copies(fault: Fault, replicas: set[str]) -> bool:
    return Effect.LOSES_UNSYNCED_DATA in fault.effects and 2 * len(replicas & {*victims(fault)}) > len(replicas)


def _damages_key(fault: Fault, suspects: Suspects) -> bool:
    """Returns True if the fault damaged a file that is named after the key, on any node."""
    keys = [event.key for event in suspects.events if event.key and not event.key.isdigit()]
    paths = (damage.path for node in victims(fault) for damage in damage_of(fault, node))
    return bool(keys) and any(map(mention_of(keys).search, paths))


def _origin(change: Claim, faults: Sequence[Fault], evidence: Evidence) -> Fault | None:
    """Returns the last outage of the previous leader before an election, or of a node before it replaced its data."""
    time, nodes = change.moment_ns, [change.node or ""]
    if change.fact == "leader":
        nodes = [each.node for each in evidence.leaderships if each.begin < time][-1:]
    recent = evidence.during(time - (NEAR_NS if change.fact else CATCH_UP_NS), time, faults)
    recent.sort(key=lambda fault: (not fault.effects & OUTAGES, -fault.from_ns))
    return next((fault for fault in recent if {*nodes} & {*victims(fault)}), None)


def victims(fault: Fault) -> list[str]:
    """Returns the nodes that a fault hit. For a network fault, those are the ones with the most affected links."""
    ends = Counter(node for link in _links(fault) for node in link)
    return [node for node in sorted(ends) if ends[node] == max(ends.values())] or fault.names("targets")


def _links(fault: Fault) -> list[tuple[str, str]]:
    return [link.partition("->")[::2] for link in fault.names("cut") or fault.names("links")]


def fault_event(fault: Fault, node: str, evidence: Evidence) -> Claim:
    """Describes what a fault did to one of its victims, in words that follow the node's name."""
    others = tuple(each for each in victims(fault) if each != node)
    too = f", like {plain(join_and(others), 200)}" if others and not _links(fault) else ""
    text = f"{_effect(fault, node, evidence)}{_occasion(fault, node, evidence)}{too} ({fault_label(fault)})"
    return replace(fault_claim(text, fault, evidence), node=node, others=others)


def fails_one_call(fault: Fault) -> bool:
    return Effect.IMPAIRS_DISK in fault.effects and fault.details.get("shape") in ("eio", "enospc")


def _effect(fault: Fault, node: str, evidence: Evidence) -> str:
    until = f"until {format_time(fault.to_ns(evidence.end_ns))}" if fault.lifted else "for the rest of the run"
    offset_s = number(fault.details.get("offset_s"))
    if fails_one_call(fault):
        return f"got the error {str(fault.details['shape']).upper()}"
    if Effect.IMPAIRS_DISK in fault.effects and fault.details.get("shape") == "stall":
        return f"had its disk stalled {until}"
    if (crash := crash_effect(fault)) is not None:
        return CRASH_VERBS[crash][0]
    if Effect.PAUSES_PROCESS in fault.effects:
        return f"was paused {until}"
    if Effect.CUTS_LINKS in fault.effects and _links(fault):
        return f"{_describe_cut(fault, node)} {until}"
    if Effect.CUTS_CLIENTS in fault.effects:
        lossy = "probability" in fault.details
        return f"{'had its responses to clients dropped' if lossy else 'was cut off from clients'} {until}"
    if Effect.SKEWS_CLOCK in fault.effects and offset_s is not None and "period_s" not in fault.details:
        offset = format_duration(round(abs(offset_s) * 1e9))
        return f"had its clock {offset} {'ahead' if offset_s > 0 else 'behind'} {until}"
    # A variant of one word, such as "leader", names only the target.
    name = fault.variant if "-" in fault.variant else fault.details.get("shape") or fault.kind
    return f"was under the fault {plain(name, 40)} {until}"


def _describe_cut(fault: Fault, node: str) -> str:
    receivers = {receiver for sender, receiver in _links(fault) if sender == node}
    senders = {sender for sender, receiver in _links(fault) if receiver == node}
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
    if report.get("call") and report.get("path"):
        return f" at a {plain(report['call'], 20)} call on {display_path(report['path'])}"
    return f' on logging "{plain(log_message(str(report["line"])), 80)}"' if report.get("line") else ""
