"""Turns the status polls of a user's Raft nodes into `Poll` records, to which the rules apply.

A poll is weaker evidence than a trace, and the records state no more than it proves:

    the weakness                                    what a record does about it
    its fields may be from different instants       it has only what two responses in a row agree on (`RaftPoll`)
    a term may be reported before it is synced      `synced` is set only once the node has acted in that term
    the node may have restarted between two polls   `pid` changes unless that is ruled out
    a server responds until a kill takes effect     a response during the kill is one of the old process
    the node may be a new, empty member             `member` changes, and polls during the change are left out
    a starting node may not have read its term      term 0 without a log counts only if it lasts, or else `was_blank`
    each node may write the first entries itself    their contents are unknown
    a fault may destroy what Raft needs on disk     there are no records from then on, of any node
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate, pairwise
from math import inf
from operator import itemgetter
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import FaultInterval, evidence_with, fault_intervals
from raftstorm.checkers.cluster.version_changes import version_changes
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import CHILD, CRASHES, Effect, Effects
from raftstorm.checkers.faults.fault_event import FaultEvent, fault_events
from raftstorm.checkers.raft.member_changes import Period, is_by_request, periods
from raftstorm.checkers.raft.quorums import mark_deciding_votes, mark_own_quorums
from raftstorm.checkers.raft.records import LAG_NS, Poll, Polls, RaftPoll, records
from raftstorm.checkers.raft.scenario_log import ScenarioLog
from raftstorm.checkers.servers.server_exits import SUPERVISED, Downtime, downtimes

RAFT: Final = "raft"
"""The field of a line of status.jsonl that has a `RaftPoll` for each group. A cluster of one group has the name ""."""
FOLLOWED_NS: Final = 900_000_000
"""A follower has synced its term and vote once it has kept committing entries for this long on a healthy disk."""
MAX_STEP_NS: Final = 500_000_000
"""The most of that which one interval between polls can prove, since the process may have been paused in it."""
MAX_GAP_NS: Final = 2_000_000_000
"""Between polls that are further apart, a supervisor may have restarted the server unnoticed."""
STARTING_NS: Final = 2_000_000_000
"""A server that responds before it has read its files gets this long to read them."""
LEARNERS: Final = ("learner", "nonvoter", "non-voter", "observer")
_DELAYS_START: Final = CRASHES | {Effect.PAUSES_PROCESS, Effect.IMPAIRS_DISK}
_MAY_EMPTY: Final = frozenset({Effect.REPLACES_NODE, Effect.CHANGES_MEMBERSHIP})
_STOPS: Final = frozenset({Effect.STOPS_PROCESS, Effect.RESTARTS_PROCESS})


class _Stop(NamedTuple):
    """The period in which a fault stopped servers. Their last responses may arrive in it, and no new process starts."""

    targets: Sequence[str]
    requested_ns: int
    over_ns: int


@dataclass
class _Faults:
    periods: Sequence[Downtime]
    exits: Sequence[Mapping[str, Any]] = ()

    _spans: dict[tuple[str | None, Effects], tuple[list[int], list[float]]] = field(default_factory=dict)
    """The faults' beginnings in order, each with the latest end so far."""

    def had(self, node: str | None, effects: Effects, begin_ns: int, end_ns: int) -> bool:
        """Returns whether a fault with one of these effects may have acted on a node, or on any, in a period."""
        if (node, effects) not in self._spans:
            on_node = (each for each in self.periods if node is None or node in each.targets or not each.targets)
            spans = sorted(
                (each.begin, inf if each.end is None else each.end) for each in on_node if each.effects & effects
            )
            self._spans[node, effects] = [span[0] for span in spans], [*accumulate((span[1] for span in spans), max)]
        begins, ends = self._spans[node, effects]
        begun = bisect_right(begins, end_ns)
        return begun > 0 and ends[begun - 1] >= begin_ns

    def paused_since(self, node: str, begin_ns: int, end_ns: int) -> int:
        """Returns when the last pause of a node in a period began, or 0 if there was none."""
        pause = frozenset({Effect.PAUSES_PROCESS})
        if not self.had(node, pause, begin_ns, end_ns):
            return 0
        return max(each for each in self._spans[node, pause][0] if each <= end_ns)

    def has_exited(self, node: str, begin_ns: int, end_ns: int) -> bool:
        exits = (each for each in self.exits if each["node"] == node)
        return any(each["earliest"] <= end_ns and each["time"] >= begin_ns for each in exits)


@dataclass
class _Replica:
    """Builds the trace of one node in one group."""

    node: str
    faults: _Faults
    crashes: _Faults
    """The faults and exits after which another process may respond (`_crashes`)."""
    trace: list[Poll] = field(default_factory=list)
    has_missed_poll: bool = False
    has_left_group: bool = False
    """A sharded system may move a replica away and back by itself."""
    _followed_ns: int = 0
    _blank_since_ns: int | None = None

    def add(self, stored: RaftPoll, sent_ns: int, time_ns: int) -> None:
        if self.faults.had(self.node, _MAY_EMPTY, sent_ns, time_ns):
            return
        poll = Poll(**msgspec.structs.asdict(stored), node=self.node, sent=sent_ns, polled=time_ns, previous=time_ns)
        if self._may_be_starting(poll):
            self.has_missed_poll = True
            return
        held = max(poll.reached, poll.snapshot_index or 0)
        if poll.last_index is not None and poll.last_index < held:  # it does not count a snapshot
            poll.last_index, poll.last_term = held, None
        last = self.trace[-1] if self.trace else poll
        period = last.sent, time_ns
        is_new = self.has_left_group or self.faults.had(self.node, _MAY_EMPTY, *period)
        if is_new and poll.voters == (self.node,):  # it leads a cluster of its own until it is added
            return
        had_crash = self.crashes.had(self.node, CRASHES, *period)
        has_exited = self.crashes.has_exited(self.node, *period)
        was_away = self.has_missed_poll or time_ns - last.sent > MAX_GAP_NS
        poll.pid, poll.member = (last.pid or 0) + (is_new or had_crash or has_exited or was_away), last.member + is_new
        poll.previous, poll.restarted = last.polled, has_exited or (had_crash and was_away)
        poll.was_stopped = poll.restarted or self.crashes.had(self.node, _STOPS, *period)
        poll.joined = sent_ns if is_new else last.joined
        poll.was_blank, poll.synced = self._blank_since_ns is not None, self._has_synced(last, poll)
        self.trace.append(poll)
        self.has_missed_poll, self.has_left_group, self._blank_since_ns = False, False, None

    def _may_be_starting(self, poll: Poll) -> bool:
        has_state = poll.term or poll.reached or poll.last_index or poll.role == "leader"
        if has_state or not (self.trace and self.trace[-1].term):
            return False
        if self._blank_since_ns is None or self.faults.had(self.node, _DELAYS_START, self._blank_since_ns, poll.polled):
            self._blank_since_ns = poll.polled
        return poll.role != "follower" or poll.sent - self._blank_since_ns < STARTING_NS

    def _has_synced(self, last: Poll, poll: Poll) -> bool:
        is_unchanged = (last.member, last.term, last.vote) == (poll.member, poll.term, poll.vote)
        if last.pid != poll.pid or not is_unchanged:
            self._followed_ns = 0
        elif poll.reached > last.reached:
            self._followed_ns += min(poll.sent - last.polled, MAX_STEP_NS)
        has_acted = poll.role == "leader" or self._followed_ns >= FOLLOWED_NS
        if self.faults.had(self.node, frozenset({Effect.IMPAIRS_DISK}), last.sent, poll.polled):
            has_acted, self._followed_ns = False, 0
        return has_acted or (is_unchanged and last.synced)


def _forget_bootstrap_contents(polls: Polls) -> None:
    """Many servers write the first entries of the first term by themselves, each in its own way. Polls begin once the
    cluster has formed, so a leader has replicated whatever follows the first log that they show."""
    everything = sorted((poll for _, poll in records(polls)), key=lambda poll: poll.polled)
    ends = (max([poll.reached, poll.last_index or 0, *(each.position for each in poll.log)]) for poll in everything)
    formed = next(filter(None, ends), 0)
    first_term = max([1, *(each.term for poll in everything for each in poll.entries[:1] if each.position == 1)])
    for poll in everything:
        poll.entries = [
            each._replace(value=None) if each.position <= formed and each.term <= first_term else each
            for each in poll.entries
        ]


def _forget_syncs_of_lone_voter(polls: Polls) -> None:
    """A single voter leads before it has synced anything."""
    if len({node for node, poll in records(polls) if poll.role and poll.role not in LEARNERS}) == 1:
        for _, poll in records(polls):
            poll.synced = False


def first_loss(recording: Recording, *, is_durable: bool) -> Downtime | None:
    """Returns the first fault after which a node may lack what it had synced. Raft promises nothing from then on."""
    destructive = {Effect.DAMAGES_FILES, *(() if is_durable else CRASHES)}
    periods = (each for each in downtimes(recording.history.nemesis) if each.effects & destructive)
    return min(periods, key=lambda each: each.begin, default=None)


def poll_traces(
    recording: Recording,
    until_ns: float = inf,
    scenarios: ScenarioLog | None = None,
    stalls: Sequence[tuple[int, int]] = (),
) -> dict[str, Polls]:
    """Returns the traces of each replication group. Raises ValidationError for a malformed poll."""
    nemesis = recording.history.nemesis
    faults = _Faults(_disturbances(nemesis))
    crashes = _crashes(nemesis, recording.exits)
    # Another version may well compute its hash in another way.
    upgraded_ns = min((each.time for each in version_changes(recording.history.nemesis)), default=inf)
    groups: dict[str, dict[str, _Replica]] = {}
    for line in _before(recording.statuses, until_ns):
        node = line["node"]
        for group, poll in msgspec.convert(line.get(RAFT, {}), dict[str, RaftPoll]).items():
            poll.hash = poll.hash if line["time"] < upgraded_ns else None
            replicas = groups.setdefault(group, {})
            replicas.setdefault(node, _Replica(node, faults, crashes)).add(poll, line["sent"], line["time"])
        for group, replicas in groups.items():
            if replica := replicas.get(node):
                has_term = group in line.get(RAFT, ()) or line.get("groups", {}).get(group, line).get("term")
                replica.has_missed_poll |= not has_term
                replica.has_left_group |= "groups" in line and group not in line["groups"]
    # No other node can contradict one that is alone.
    traces: dict[str, Polls] = {
        group: {node: replica.trace for node, replica in sorted(replicas.items())}
        for group, replicas in groups.items()
        if len(replicas) > 1
    }
    changes = [*periods(nemesis, [play.begin for play in scenarios.plays] if scenarios else ())]
    for polls in traces.values():
        _forget_bootstrap_contents(polls)
        _forget_syncs_of_lone_voter(polls)
        _forget_foreign_names(polls)
        _mark_settled(polls, changes, faults, is_sharded=len(traces) > 1)
        if scenarios is not None:
            _mark_pauses(polls, faults, stalls)
            _mark_quorums(
                polls, scenarios, faults, min(changes[0].begin if changes else inf, _first_seen_change(polls))
            )
    return traces


def _crashes(nemesis: Sequence[Event], exits: Sequence[Mapping[str, Any]]) -> _Faults:
    """Leaves out slow disks, which stop no server, and dates a stop and the exits that it caused by its end."""
    slow_disks = {each.attempt for each in fault_events(nemesis) if "sync_s" in each.details}
    outages = downtimes(event for event in nemesis if event.fault not in slow_disks)
    stops = [*_stops(nemesis)]
    over_ns = {(stop.requested_ns, *stop.targets): stop.over_ns for stop in stops}
    for outage in outages:
        outage.begin = over_ns.get((outage.begin, *outage.targets), outage.begin)
    return _Faults(outages, [_dated_by_stop(each, stops) for each in exits])


def _stops(nemesis: Sequence[Event]) -> Iterator[_Stop]:
    """A parent process or a supervisor may start a server again at any time, so their stops are left out."""
    for fault in fault_intervals([event for event in nemesis if isinstance(event.value, dict)], FaultInterval):
        request, result = fault.events[0], fault.begun
        if fault.effects & CRASHES != {Effect.STOPS_PROCESS} or result is None or result.type is not EventType.OK:
            continue
        if fault.details.get(CHILD) or any(evidence_with(event, SUPERVISED) for event in fault.recorded):
            continue
        heals_ns = (event.time for event in fault.healings)
        yield _Stop(FaultEvent.of(request).targets, request.time, min([result.time + LAG_NS, *heals_ns]))


def _dated_by_stop(exited: Mapping[str, Any], stops: Sequence[_Stop]) -> Mapping[str, Any]:
    for stop in stops:
        overlaps = exited["earliest"] <= stop.over_ns and exited["time"] >= stop.requested_ns
        if overlaps and exited["node"] in stop.targets:
            return {**exited, "earliest": stop.over_ns, "time": max(exited["time"], stop.over_ns)}
    return exited


def _disturbances(nemesis: Sequence[Event]) -> list[Downtime]:
    """A fault that only lets a scenario request changes leaves its node alone until it is healed."""
    passive = downtimes(filter(is_by_request, nemesis))
    active = downtimes((event for event in nemesis if not is_by_request(event)), _DELAYS_START | _MAY_EMPTY)
    return [*active, *(replace(each, begin=each.healing) for each in passive if each.healing is not None)]


def _forget_foreign_names(polls: Polls) -> None:
    """Voters that are not listed under the names of their nodes cannot be matched with polls."""
    if not any(node in (poll.voters or ()) for node, poll in records(polls)):
        for _, poll in records(polls):
            poll.members = None


def _mark_settled(polls: Polls, changes: Sequence[Period], faults: _Faults, *, is_sharded: bool) -> None:
    """A node with a bad disk may be slow to publish its configuration. A sharded system moves replicas by itself."""
    for node, poll in records(polls) if changes and not is_sharded else ():
        begun = bisect_right(changes, poll.polled, key=lambda period: period.begin)
        if begun and (period := changes[begun - 1]).is_settled and period.begin < poll.sent:
            is_impaired = faults.had(node, frozenset({Effect.IMPAIRS_DISK}), poll.sent, poll.polled)
            poll.settled, poll.possible = 0 if is_impaired else period.begin, period.possible


def _first_seen_change(polls: Polls) -> float:
    """A system may remove dead members by itself, and a restarted node may replay old configurations."""
    reporting = ([poll for poll in trace if poll.voters] for trace in polls.values())
    pairs = (pair for trace in reporting for pair in pairwise(trace))
    return min((old.polled for old, new in pairs if old.members != new.members), default=inf)


def _mark_pauses(polls: Polls, faults: _Faults, stalls: Sequence[tuple[int, int]]) -> None:
    """To a server, a machine that stands still is the same as a pause."""
    by_end = sorted(stalls, key=itemgetter(1))
    for _, poll in records(polls):
        poll.paused = faults.paused_since(poll.node, poll.sent - LAG_NS, poll.polled)
        at = bisect_right(by_end, poll.sent - LAG_NS, key=itemgetter(1))
        if at < len(by_end) and by_end[at][0] < poll.polled:
            poll.paused = max(poll.paused, by_end[at][0])


def _mark_quorums(polls: Polls, scenarios: ScenarioLog, faults: _Faults, first_change_ns: float) -> None:
    """Until the first change, the voters are the nodes that have campaigned. After it, a leader must report them."""
    for _, poll in records(polls):
        has_changed = poll.polled >= first_change_ns or faults.had(None, _MAY_EMPTY, 0, poll.polled)
        poll.quorum = 0 if has_changed else scenarios.quorum_at(poll.polled)
    for trace in polls.values():
        mark_own_quorums(trace, first_change_ns)
    mark_deciding_votes(polls)


def _before(lines: Iterable[Mapping[str, Any]], until_ns: float) -> Iterator[Mapping[str, Any]]:
    return (line for line in lines if line["time"] < until_ns)
