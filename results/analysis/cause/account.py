"""Describes what happened to a node between the last moment at which it was right and the first at which it was wrong.

No rule knows a user's bug, but a bug needs something to happen that seldom does, or it would show all the time. So the
account gathers the node's faults, roles, exits and log messages in that period, and ranks them by how rare they are in
the rest of the run. It states what happened, and never that this was the reason.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right, insort
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from math import log2
from typing import Any, Final

from msgspec.structs import replace

from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.fault_effects import Effect, Effects
from raftstorm.results.analysis.cause.disruptions import CRASH_VERBS, NEAR_NS, crash_effect, fault_claim
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.log_messages import Periods, Ranked, log_message, unusual_lines
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.untrusted_values import listing, mapping, mappings, number, plain, whole

MAX_EVENTS: Final = 14
MAX_FILES: Final = 4
DECISIVE: Final = -10.0
"""The rank of damage to files and of rival leaders. Other events start at 0, and grow with their frequency."""
ROUTINE: Final = 2.0
"""What is added to the rank of events that a correct server handles in every run, such as an election."""
DIRECTORY_CAVEAT: Final = (
    "POSIX lets a name be lost until its directory is synced, but ext4 would have kept some of these"
)
_VOLUME_NUMBER: Final = re.compile(r"(?<!\S)\d+-(?=[a-z_.][^\s/]*(?:/|$))", re.I)


def with_account(cause: Cause, periods: Periods, evidence: Evidence) -> Cause:
    """Adds the events of some nodes, each in its own period, to a cause."""
    events = [*_spread(unusual_lines(periods, evidence))]
    for node, (begin, end) in periods.items():
        events += _faults(node, begin, end, evidence)
        events += _roles(node, begin, end, evidence)
        events += _exits(node, begin, end, evidence)
    # Of equally rare events, the later one is closer to the failure.
    events.sort(key=lambda event: (event.rank, -(event.claim.time or 0)))
    account = tuple(event.claim for event in events[:MAX_EVENTS])
    return replace(cause, account=account, log_lines=tuple(claim for claim in account if claim.log_line))


def _spread(lines: Sequence[Ranked]) -> Iterator[Ranked]:
    """One moment, such as an election, is logged in many lines. Each further one ranks lower."""
    better_times: defaultdict[str | None, list[int]] = defaultdict(list)
    for rank, claim in sorted(lines, key=lambda line: line.rank):
        times, time = better_times[claim.node], claim.time or 0
        nearby = bisect_left(times, time + NEAR_NS) - bisect_right(times, time - NEAR_NS)
        yield Ranked(rank + nearby, claim)
        insort(times, time)


def _faults(node: str, begin: int, end: int, evidence: Evidence) -> Iterator[Ranked]:
    """Only the last fault with the same effects ranks high, or a burst of them would crowd out everything else."""
    later: Counter[Effects] = Counter()
    for fault in reversed(evidence.during(begin, end)):
        if not _hits(fault, node, evidence):
            continue
        alike = [each for each in evidence.faults if each.in_force and each.effects == fault.effects]
        damage = [*damage_clauses(fault, node)]
        clauses = "; ".join([*_effect(fault, node, evidence), *damage])
        name = f"{fault.label} {fault.kind}" if fault.id else "the final restart"
        text = ". ".join([f"{clauses} ({name})", *(() if later[fault.effects] else caveats(fault, node))])
        claim = replace(fault_claim(text, fault, evidence), node=node)
        if not fault.effects and fault.begun is not None:  # a trigger waits from its request until it fires
            claim = replace(claim, fact="", time=fault.begun.time, until=None)
        if begin <= (claim.until or claim.time or 0) and (claim.time or 0) <= end:
            is_decisive = damage and not later[fault.effects]
            yield Ranked(DECISIVE if is_decisive else log2(max(1, len(alike))) / 2 + later[fault.effects], claim)
            later[fault.effects] += 1


def _hits(fault: Fault, node: str, evidence: Evidence) -> bool:
    if links := fault.names("cut") or fault.names("links"):
        return any(node in link.split("->") for link in links)
    return node in fault.names("targets") or _evidence(fault).get("node") == node


def _evidence(fault: Fault) -> Mapping[str, Any]:
    return mapping(fault.begun and fault.begun.evidence)


def _effect(fault: Fault, node: str, evidence: Evidence) -> Iterator[str]:
    """Describes what a fault did to a node, by its effects."""
    until = f"until {format_time(fault.to_ns(evidence.end_ns))}" if fault.lifted else "for the rest of the run"
    offset_s = number(fault.details.get("offset_s"))
    if (crash := crash_effect(fault)) is not None:
        stayed_down = Effect.STOPS_PROCESS in fault.effects and not _crashed_again(fault, node, evidence)
        yield CRASH_VERBS[crash][0] + (f", and was down {until}" if stayed_down else "")
    elif Effect.PAUSES_PROCESS in fault.effects:
        yield f"was paused {until}"
    elif Effect.CUTS_LINKS in fault.effects:
        own = [link.split("->") for link in fault.names("cut") if node in link.split("->")]
        peers = sorted({name for link in own for name in link} - {node})
        one_way = "" if len(own) == 2 * len(peers) else ", partly in one direction,"
        yield f"was cut off from {plain(join_and(peers), 400)}{one_way} {until}"
    elif Effect.CUTS_CLIENTS in fault.effects:
        lossy = "probability" in fault.details
        yield f"{'had its responses to clients dropped' if lossy else 'was cut off from clients'} {until}"
    elif Effect.SKEWS_CLOCK in fault.effects and offset_s is not None and "period_s" not in fault.details:
        yield f"had its clock {abs(offset_s):.1f} s {'ahead' if offset_s > 0 else 'behind'} {until}"
    elif line := _evidence(fault).get("line"):
        yield f"set off a trigger by logging: {log_message(str(line))}"
    elif _evidence(fault).get("node") == node:
        yield _path(_evidence(fault).get("summary") or "set off a trigger")
    else:
        name = fault.kind if fault.variant in ("", "exact") else fault.variant
        yield f"was under the fault {name} {until}"


def _crashed_again(fault: Fault, node: str, evidence: Evidence) -> bool:
    """A trigger can crash a node that is restarting. The first fault then counts as healed only after the second."""
    meanwhile = evidence.during(fault.from_ns, fault.to_ns(evidence.end_ns))
    return any(
        each.from_ns > fault.from_ns and crash_effect(each) and _hits(each, node, evidence) for each in meanwhile
    )


def damage_clauses(fault: Fault, node: str) -> Iterator[str]:
    """Describes what the evidence of a fault says about a node's files."""
    reports = [mapping(mapping(event.evidence).get(node)) for event in fault.events]
    for report in reports:
        files = sorted(mappings(report.get("files")), key=lambda file: not file.get("kept_bytes"))
        yield from map(_file_loss, files[:MAX_FILES])
        if len(files) > MAX_FILES:
            yield f"{len(files) - MAX_FILES} more of its files lost data"
        # A name that returns is mostly harmless, and so is a temporary file that is gone.
        names = sorted(map(_path, listing(report.get("names"))), key=lambda name: ("remov" in name, ".tmp" in name))
        if names:
            more = [f"{len(names) - MAX_FILES} more changes"] if len(names) > MAX_FILES else []
            yield f"it undid {join_and([*names[:MAX_FILES], *more])}"
        if "file" in report:
            yield f"{_path(report['file'])} was damaged"
        if report.get("summary"):
            yield _path(report["summary"]).rstrip(".")


def caveats(fault: Fault, node: str) -> Iterator[str]:
    """Yields a sentence for each way in which a real disk might have lost less in this power failure."""
    report = mapping(_evidence(fault).get(node))
    if report.get("caveat"):
        yield plain(report["caveat"], 400).rstrip(".")
    if report.get("names_kept_by_ext4"):
        yield DIRECTORY_CAVEAT


def _file_loss(file: Mapping[str, Any]) -> str:
    path, lost, kept = _path(file.get("path")), whole(file.get("lost_bytes")) or 0, whole(file.get("kept_bytes")) or 0
    if lost and kept:
        return f"{path} kept {kept:,} of its {kept + lost:,} unsynced bytes"
    return f"{path} {'lost' if lost else 'kept'} its {lost or kept:,} unsynced bytes"


def _path(text: Any) -> str:
    return _VOLUME_NUMBER.sub("", plain(text, 400))


def _roles(node: str, begin: int, end: int, evidence: Evidence) -> Iterator[Ranked]:
    for own in evidence.leaderships:
        if own.node != node or own.begin > end or own.end < begin:
            continue
        text = f"reported being the leader until {format_time(own.end)}"
        claim = Claim(text=text, fact="leader", node=node, time=own.begin, until=own.end)
        rivals = _rivals(own, evidence.leaderships)
        if rivals:
            spans = [f"{each.node} for {format_duration(_overlap(own, each))}" for each in rivals]
            claim = replace(claim, text=f"{text}, at the same time as {join_and(spans)}")
        yield Ranked(DECISIVE if rivals else ROUTINE, claim)


def _rivals(own: Leadership, leaderships: Sequence[Leadership]) -> list[Leadership]:
    """Returns the longest rival leadership of each other node. A short overlap is normal in a failover."""
    others = (each for each in leaderships if each.node != own.node and _overlap(own, each) > NEAR_NS)
    return [*{each.node: each for each in sorted(others, key=lambda each: _overlap(own, each))}.values()]


def _overlap(one: Leadership, other: Leadership) -> int:
    return min(one.end, other.end) - max(one.begin, other.begin)


def _exits(node: str, begin: int, end: int, evidence: Evidence) -> Iterator[Ranked]:
    """Yields the first exit that was not a kill, such as a restart that the server chose itself."""
    for exited in mappings(evidence.run.get("exits")):
        time, code = whole(exited.get("time")) or 0, whole(exited.get("code"))
        if exited.get("node") == node and begin <= time < end and code not in (None, 137, 143):
            yield Ranked(0, Claim(text=f"exited with code {code}", node=node, time=time))
            return
