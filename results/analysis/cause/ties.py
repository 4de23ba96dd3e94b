"""Chooses the few events that led to an anomaly, from a run that may have hundreds of faults.

A tie is one way in which an event can be related to an anomaly, such as a fault that hit the node which served it.
`TIES` lists them from the strongest to the weakest, and each has a method of `_Finder` that finds its events. An event
is mentioned only if it precedes the anomaly and has a tie, however suspicious it looks.

The *suspects* are the nodes that may have misbehaved, each with a period from when it was last known to be correct
until it went wrong (suspects.py). Most anomalies are about a write that a read missed, and `write_ns` is its time.

The chosen events form the account of a cause. It states what happened, and never that this was the reason.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.crash_points import RENAMING
from raftstorm.checkers.fault_effects import Effect
from raftstorm.results.analysis.cause.account import fault_event
from raftstorm.results.analysis.cause.damaged_files import damage_of
from raftstorm.results.analysis.cause.disruptions import (
    NEAR_NS,
    OUTAGES,
    POLL_NS,
    REPLICATION_NS,
    cited_faults,
    crash_effect,
    victims,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration
from raftstorm.results.analysis.cause.log_messages import (
    REPLACED_DATA,
    ROLE_CHANGE,
    last_line,
    logs_of,
    mention_of,
    recent_election,
    warning_about,
)
from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import MAX_EVENTS, Cause, Claim

CATCH_UP_NS: Final = 10_000_000_000
"""A node that replaces its data within this time after an outage probably does so because of that outage."""
MIN_CONTEXT: Final = 2
"""Events with a weak tie are added only until this many accompany those of the anomaly itself."""


class _Finder:
    """Has one method for each way in which an event can be tied to an anomaly."""

    def __init__(self, suspects: Suspects, evidence: Evidence) -> None:
        self._suspects = suspects
        self._evidence = evidence
        self._operations = [event for event in suspects.events if event.operation is not None]
        self._replicas = {*(evidence.timelines or evidence.nodes)}
        earlier = evidence.during(suspects.write_ns - NEAR_NS, suspects.end_ns)
        self._faults = [fault for fault in earlier if fault.effective and victims(fault)]

    def event(self, fault: Fault) -> Claim:
        """Describes a fault from the side of a suspect, if it hit one."""
        nodes = self._suspects.hit_by(fault) or victims(fault)
        return fault_event(fault, nodes[0], self._evidence)

    def _events(self, faults: Iterable[Fault]) -> list[Claim]:
        """Describes faults, beginning with those closest to an event of the anomaly, and among those the latest."""
        ordered = sorted(faults, key=lambda fault: (self._distance_ns(fault), -fault.from_ns))
        return [self.event(fault) for fault in ordered]

    def _distance_ns(self, fault: Fault) -> int:
        return self._suspects.distance_ns(fault.from_ns, fault.until_ns)

    def key_named(self) -> Iterator[Claim]:
        """The anomaly's key appears in a warning since its data was last correct, or in the name of a damaged file."""
        key = self._operations[-1].key if self._operations else None
        if not key:
            return
        warning = warning_about(self._operations[-1], self._evidence)
        if warning and warning.moment_ns >= self._suspects.write_ns:
            yield warning
        if key.isdigit():  # a number in a file's name is a coincidence
            return
        for fault in self._faults:
            paths = [each.path for node in victims(fault) for each in damage_of(fault, node)]
            if any(map(mention_of(key).search, paths)):
                yield self.event(fault)

    def wrong_clock(self) -> list[Claim]:
        """A server's clock was skewed during the operation that went wrong."""
        servers = {*self._suspects.periods, *(event.node for event in self._operations)}
        active = self._evidence.during(*self._operations[-1].span_ns, self._faults) if self._operations else []
        skews = [each for each in active if Effect.SKEWS_CLOCK in each.effects]
        return self._events(each for each in skews if servers & {*victims(each)})

    def second_leader(self) -> Iterator[Claim]:
        """A suspect led together with another node, for longer than is normal in a failover."""
        end = self._suspects.end_ns
        leading = [each for each in self._evidence.leaderships if each.begin - POLL_NS <= end <= each.end]
        own = next((each for each in leading if each.node in self._suspects.periods and each.begin <= end), None)
        if own is None:
            return
        for other in leading:
            since, until = max(own.begin, other.begin), min(own.end, other.end)
            if other.node != own.node and until - since > NEAR_NS:
                text = f"was leader at the same time as {other.node}, for {format_duration(until - since)}"
                yield Claim(text=text, fact="leader", node=own.node, time=since, until=until)

    def undone_rename(self) -> Iterator[Claim]:
        """Only one power failure undid a rename on a suspect, which may have gone on with the old file."""
        for node, (begin, end) in self._suspects.periods.items():
            since = min(begin, self._suspects.write_ns) if self._suspects.has_write else begin
            faults = self._evidence.during(since, end)
            renames = [each for fault in faults for each in damage_of(fault, node) if each.undone == RENAMING]
            if len({each.fault.id for each in renames}) == 1:
                failure = fault_event(renames[0].fault, node, self._evidence)
                yield replace(failure, text=f"{failure.text}, and {renames[0].text}")

    def replaced_data(self) -> Iterator[Claim]:
        """A suspect installed a snapshot, or rolled its log back, since it was last correct."""
        lines = [
            last_line([node], REPLACED_DATA, max(begin, self._suspects.write_ns), end, self._evidence)
            for node, (begin, end) in self._suspects.periods.items()
        ]
        for line in sorted(filter(None, lines), key=lambda line: -line.moment_ns):
            yield line
            yield from self._last_outage(line.node or "", line.moment_ns - CATCH_UP_NS, line.moment_ns)

    def lost_copies(self) -> Iterator[Claim]:
        """Most replicas lost their unsynced data since the write."""
        for fault in reversed(self._faults):
            hits_most = 2 * len(self._replicas.intersection(victims(fault))) > len(self._replicas)
            is_later = self._suspects.has_write and self._suspects.write_ns <= fault.onset().latest
            if Effect.LOSES_UNSYNCED_DATA in fault.effects and hits_most and is_later:
                yield self.event(fault)

    def only_outage(self) -> Iterator[Claim]:
        """The only outage since the write hit a suspect. If the anomaly has no write, that outage must be a crash."""
        suspects = self._suspects
        if suspects.has_write:
            since = suspects.write_ns
        else:  # each period begins NEAR_NS before its suspect was last correct
            since = min((begin + NEAR_NS for begin, _ in suspects.periods.values()), default=0)
        outages = [fault for fault in self._evidence.during(since, suspects.end_ns) if fault.effects & OUTAGES]
        if len(outages) != 1 or not outages[0].effective or not suspects.hit_by(outages[0]):
            return
        if suspects.has_write or crash_effect(outages[0]):
            yield self.event(outages[0])

    def new_leader(self) -> Iterator[Claim]:
        """A suspect had only just been elected. The outage of the previous leader is included."""
        end = self._suspects.end_ns
        election = recent_election(end, self._evidence) if self._operations else None
        since = max(end - POLL_NS, self._suspects.write_ns)
        if election and election.node in self._suspects.periods and election.moment_ns >= since:
            delay = format_duration(end - election.moment_ns)
            yield replace(election, text=f"{election.text} {delay} before the wrong result")
            if earlier := [each for each in self._evidence.leaderships if each.begin < election.moment_ns]:
                yield from self._last_outage(earlier[-1].node, election.moment_ns - NEAR_NS, election.moment_ns)

    def _last_outage(self, node: str, begin: int, end: int) -> list[Claim]:
        outages = [each for each in self._evidence.during(begin, end, self._faults) if each.effects & OUTAGES]
        on_node = [each for each in outages if node in victims(each)]
        return [fault_event(on_node[-1], node, self._evidence)] if on_node else []

    def faults_in_effect(self) -> list[Claim]:
        """A fault was active on a suspect during one of the anomaly's own events."""
        hits = [each for each in self._faults if self._suspects.hit_by(each)]
        return self._events(each for each in hits if self._distance_ns(each) <= REPLICATION_NS)

    def changed_role(self) -> Iterator[Claim]:
        """A promotion or a demotion was logged just before a suspect went wrong."""
        for node, (_, end) in self._suspects.periods.items():
            if line := last_line(logs_of(node, self._evidence), ROLE_CHANGE, end - NEAR_NS, end, self._evidence):
                yield line

    def faults_on_suspect(self) -> list[Claim]:
        """A fault hit a suspect at any time since it was last correct."""
        return self._events(each for each in self._faults if self._suspects.hit_by(each))

    def faults_on_replica(self) -> list[Claim]:
        """Another replica had a fault since the write."""
        if not self._suspects.has_write:
            return []
        active = self._evidence.during(self._suspects.write_ns, self._suspects.end_ns, self._faults)
        return self._events(each for each in active if self._replicas.intersection(victims(each)))


class Tie(NamedTuple):
    find: Callable[[_Finder], Iterable[Claim]]
    explains: bool = False
    """The event is stated as the cause of an anomaly that has no other."""
    is_weak: bool = False
    """The event is left out of an account that has enough others."""
    is_always_stated: bool = False
    """The event is added to any other cause, because leases and failovers depend on it."""
    remark: str = ""
    """Follows the event when it is stated as the cause."""


TIES: Final = (
    Tie(_Finder.key_named, explains=True),
    Tie(_Finder.wrong_clock, explains=True, is_always_stated=True),
    Tie(_Finder.second_leader, explains=True, is_always_stated=True),
    Tie(_Finder.undone_rename, explains=True),
    Tie(_Finder.lost_copies, explains=True),
    Tie(_Finder.replaced_data, explains=True),
    Tie(_Finder.new_leader, explains=True),
    Tie(_Finder.faults_in_effect),
    Tie(_Finder.only_outage, explains=True, is_weak=True, remark=", the only outage meanwhile"),
    Tie(_Finder.changed_role, is_weak=True),
    Tie(_Finder.faults_on_suspect, is_weak=True),
    Tie(_Finder.faults_on_replica, is_weak=True),
)


class _TiedEvent(NamedTuple):
    tie: Tie
    event: Claim


def _tied_events(ties: Iterable[Tie], finder: _Finder, suspects: Suspects) -> list[_TiedEvent]:
    """Returns each event once, with its strongest tie. The anomaly's own events are left out."""
    seen = {*map(_identity, suspects.events)}
    found = []
    for tie in ties:
        for event in tie.find(finder):
            if _identity(event) not in seen:
                seen.add(_identity(event))
                found.append(_TiedEvent(tie, event))
    return found


def _identity(event: Claim) -> object:
    return event.fault or (event.node, event.time, event.log_line)


def explanation(suspects: Suspects, evidence: Evidence, sentences: int) -> list[Claim]:
    """Returns up to this many sentences about the events that explain an anomaly best, in order of time."""
    ties = [tie for tie in TIES if tie.explains]
    best = _tied_events(ties, _Finder(suspects, evidence), suspects)[:sentences]
    claims: list[Claim] = []
    for tie, event in sorted(best, key=lambda each: each.event.moment):
        separator = ". " if claims else ""
        claims.append(replace(event, text=f"{separator}{event.as_sentence()}{tie.remark}"))
    return claims


def with_account(cause: Cause, suspects: Suspects, evidence: Evidence) -> Cause:
    """Gives a cause its account: the anomaly's own events, the faults that it cites, and the best of the others."""
    finder = _Finder(suspects, evidence)
    tied = _tied_events(TIES, finder, suspects)
    # A cited fault keeps the wording of its tie, if it has one. The id of the final restart is empty.
    tied_faults = {event.fault or "": event for _, event in tied if event.fact == "fault"}
    cited = [fault for fault in cited_faults(cause.claims, evidence) if victims(fault)]
    account = [*reversed(suspects.events)]
    account += [tied_faults.get(fault.id) or finder.event(fault) for fault in cited]
    for tie, event in tied:
        limit = len(suspects.events) + MIN_CONTEXT if tie.is_weak else MAX_EVENTS
        if event not in account and len(account) < limit:
            account.append(event)
    if cause.is_known and suspects.events:
        cause = _with_second_sentence(cause, tied, says_little=not cited and len(cause.sentences) == 1)
    return replace(cause, account=tuple(account), log_lines=tuple(event for event in account if event.log_line))


def _with_second_sentence(cause: Cause, tied: Sequence[_TiedEvent], *, says_little: bool) -> Cause:
    """Inserts into a cause's text an event that is always stated or, if the cause says little, the best event."""
    for tie, event in tied:
        if event.fact == "leader" and any(claim.fact == "leader" for claim in cause.claims):
            continue  # any claim about a leader makes a further one redundant
        is_stated = any(claim.time == event.time for claim in cause.claims)
        is_wanted = tie.is_always_stated or (says_little and not tie.is_weak)
        if is_wanted and not is_stated:
            first_sentence = cause.sentences[0]
            rest = cause.claims[len(first_sentence) :]
            claims = (*first_sentence, replace(event, text=f". {event.as_sentence()}"), *rest)
            return replace(cause, text="".join(claim.text for claim in claims), claims=claims)
    return cause
