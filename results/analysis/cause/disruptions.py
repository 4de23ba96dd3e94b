"""Answers what was happening to a node at a given time: the faults that hit it, and who led."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.cluster.fault_intervals import FORCED
from raftstorm.checkers.cluster.node_timelines import LEADER, Leadership
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import SILENT, Effect
from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.isolation import Isolation, cut_links
from raftstorm.results.storage.claims import NOT_KNOWN, Claim

NEAR_NS: Final = 2_000_000_000
"""Events at most this far apart are considered related."""
REPLICATION_NS: Final = 200_000_000
"""A write normally reaches every replica within this time, so a later fault does not explain why one lacks it."""
POLL_NS: Final = 600_000_000
"""A new leader may serve for this long before a poll shows it."""
LOCAL_READS: Final = ("sequential", "stale", "eventual")

CRASH_VERBS: Final = {
    Effect.CHANGES_VERSION: "changed {its} version",
    Effect.REPLACES_NODE: "{was} replaced, with {its} data erased",
    Effect.DAMAGES_FILES: "had {its} files damaged",
    Effect.LOSES_UNSYNCED_DATA: "lost power",
    Effect.STOPS_PROCESS: "{was} stopped",
    Effect.RESTARTS_PROCESS: "{was} restarted",
}
"""How to word each kind of crash. A fault with several of these effects gets the first one's words."""
OUTAGES: Final = frozenset({*CRASH_VERBS, Effect.PAUSES_PROCESS, Effect.CUTS_LINKS})


def crash_effect(fault: Fault) -> Effect | None:
    return next((effect for effect in CRASH_VERBS if effect in fault.effects), None)


def ends_connections(fault: Fault) -> bool:
    """Returns True for a fault that silently drops connections, or resets them at an interval (`every_s`)."""
    return not fault.details.keys().isdisjoint((SILENT, "every_s"))


def interrupts(fault: Fault) -> bool:
    return bool(fault.effects & OUTAGES) or ends_connections(fault)


def crash_verb(fault: Fault, nodes: Sequence[str]) -> str:
    """Says what a crash did to these nodes, such as "were killed" or "lost power"."""
    effect = crash_effect(fault) or Effect.STOPS_PROCESS
    verb = CRASH_VERBS[effect]
    if effect is Effect.STOPS_PROCESS:  # a server that was shut down gracefully had time to finish its work
        reports = [fault.evidence_on(node) for node in nodes]
        if all(report.get(FORCED) is False for report in reports):
            verb = "{was} shut down gracefully"
        elif all(report.get(FORCED) for report in reports):
            verb = "{was} told to shut down, and killed after the grace period"
        elif all("pid" in report for report in reports):  # without one, a plug-in may have stopped it in any way
            verb = "{was} killed"
    text = verb.format(was="was", its="its") if len(nodes) == 1 else verb.format(was="were", its="their")
    return text if fault.id else f"{text} in the final restart"


def victims(fault: Fault) -> list[str]:
    """Returns the nodes that a fault hit. For a network fault, those are the ones with the most affected links."""
    link_counts = Counter(node for link in links_of(fault) for node in link)
    if not link_counts:
        return fault.names("targets")
    most = max(link_counts.values())
    return [node for node in sorted(link_counts) if link_counts[node] == most]


def links_of(fault: Fault) -> list[tuple[str, str]]:
    """Returns the sender and the receiver of each link that a fault hit."""
    parts = [link.partition("->") for link in fault.names("cut") or fault.names("links")]
    return [(sender, receiver) for sender, _, receiver in parts]


def crashes(evidence: Evidence) -> list[Fault]:
    """Returns the faults that stopped processes or changed their data, and the final restart, in order."""
    return [*filter(_is_crash, evidence.disruptions)]


def _is_crash(fault: Fault) -> bool:
    return fault.effective and crash_effect(fault) is not None


def pauses(node: str, evidence: Evidence) -> list[Fault]:
    paused = (fault for fault in evidence.faults if fault.effective and Effect.PAUSES_PROCESS in fault.effects)
    return [fault for fault in paused if node in fault.names("targets")]


def are_connected(one: str, other: str, time: int, evidence: Evidence) -> bool:
    """Returns True if no partition blocked either direction between two nodes at that time or just after it."""
    times = (time, time + REPLICATION_NS)
    return not any({f"{one}->{other}", f"{other}->{one}"} & cut_links(evidence.faults, each) for each in times)


def first_isolation(node: str, begin: int, end: int, evidence: Evidence) -> Isolation | None:
    """Returns the first isolation of a node that lasted into a period."""
    starts = [fault.from_ns for fault in evidence.faults if begin < fault.from_ns <= end]
    isolations = (evidence.isolation_at(node, time) for time in (begin, *starts))
    return next(filter(None, isolations), None)


def cited_faults(claims: Sequence[Claim], evidence: Evidence) -> list[Fault]:
    # A claim about a fault that names none is about the final restart, whose id is empty.
    cited = {claim.fault or "" for claim in claims if claim.fault or claim.fact == "fault"}
    return [fault for fault in evidence.disruptions if fault.id in cited]


def fault_claim(text: str, fault: Fault, evidence: Evidence, node: str | None = None) -> Claim:
    """Returns a claim about a fault on one node, or else on all its targets."""
    earliest, latest = fault.onset(node)
    fact = "fault" if fault.effective else "unconfirmed-fault"
    until = fault.to_ns(evidence.end_ns)
    return Claim(text=text, fact=fact, time=earliest, by=latest, until=until, fault=fault.id or None, node=node)


def no_fault(begin: int, end: int, evidence: Evidence) -> list[Claim]:
    claim = Claim(text=". No fault was active", fact="no-fault", time=max(begin, 0), until=end)
    return [] if evidence.during(begin, end) else [claim]


def not_known(failed_ns: int, evidence: Evidence) -> Claim:
    if all(fault.requested_ns > failed_ns for fault in evidence.disruptions):
        return Claim(text="not known: no fault had been injected", fact=NOT_KNOWN, until=failed_ns)
    return Claim(text="not known: shrink the run to see which faults it needs", fact=NOT_KNOWN)


def last_leaders(time: int, evidence: Evidence) -> list[Leadership]:
    """Returns the leaderships of the running nodes that led when they last reported, oldest first."""
    down = _stopped_nodes(time, time, evidence)
    latest = {each.node: each for each in evidence.leaderships if each.begin <= time and each.node not in down}
    leading = []
    for node, leadership in latest.items():
        state = evidence.timelines[node].at(time)
        if state is not None and state.role == LEADER:
            leading.append(leadership)
    return sorted(leading, key=lambda each: each.begin)


def _stopped_nodes(begin: int, end: int, evidence: Evidence) -> set[str]:
    """Returns the nodes that a fault had certainly stopped throughout a period."""
    nodes: set[str] = set()
    for fault in filter(_is_crash, evidence.during(begin, end)):
        stopped_ns, restarted_ns = fault.surely_ns(evidence.end_ns)
        if Effect.STOPS_PROCESS in fault.effects and stopped_ns < begin and end < restarted_ns:
            nodes.update(fault.names("targets"))
    return nodes


def served_elsewhere(operation: Operation, evidence: Evidence) -> bool:
    """Returns True if an operation succeeded although its recorded node was certainly stopped throughout."""
    return operation.outcome is EventType.OK and operation.node in _stopped_nodes(*operation.span_ns, evidence)


def confirmed_leaders(time: int, evidence: Evidence) -> Iterator[Leadership]:
    """Yields the leaderships that their nodes reported both before and after a time, with no long silence between."""
    for each in last_leaders(time, evidence):
        timeline = evidence.timelines[each.node]
        before, after = timeline.at(time), timeline.after(time)
        polled = before is not None and after is not None and after.time - before.time <= NEAR_NS
        if time <= each.end and (timeline.is_traced or polled):
            yield each


def servers_of(operation: Operation, evidence: Evidence) -> list[str]:
    """Returns the client's node, and the leader if that node may have forwarded the request."""
    if (node := operation.node) is None:
        return []
    leader = None if operation.invoke.read in LOCAL_READS else serving_leader(node, operation.invoke.time, evidence)
    return [node] if leader is None or leader.node == node else [node, leader.node]


def final_server(operation: Operation, evidence: Evidence) -> str | None:
    """Returns the leader if the request may have been forwarded to it, or else the client's node."""
    servers = servers_of(operation, evidence)
    return servers[-1] if servers else None


def serving_leader(node: str, time: int, evidence: Evidence) -> Leadership | None:
    """Returns the leadership under which a client of a node was served: that node's own, or else the only one."""
    reported = last_leaders(time, evidence)
    shown_by_next_poll = [each for each in evidence.leaderships if time < each.begin <= time + POLL_NS]
    for leadership in (*reported, *shown_by_next_poll):
        if leadership.node == node:
            return leadership
    if len(reported) != 1:
        return None
    if reported[0].end < time and shown_by_next_poll:
        return None  # an election came between two polls, so either leader may have served the client
    return reported[0]


def successor(old: Leadership, begin: int, end: int, evidence: Evidence) -> Leadership | None:
    """Returns the first later leadership of another node that lasted into a period."""
    later = (each for each in evidence.leaderships if each.node != old.node and each.begin > old.begin)
    return next((each for each in later if each.term >= old.term and each.begin <= end and each.end >= begin), None)


def may_be_lost_unseen(write: Operation, later: Operation, evidence: Evidence) -> bool:
    """Returns True if an election or crash between two operations may have discarded the write unnoticed.

    If the nodes wrote traces, those would show the loss."""
    begin, *_, end = sorted((*write.span_ns, *later.span_ns))
    elected = any(begin < each.begin <= end + POLL_NS for each in evidence.leaderships[1:])
    return not evidence.traces and (elected or any(map(_is_crash, evidence.during(begin, end))))
