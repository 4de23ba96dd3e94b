"""Measures what a run on real nodes reached: its elections, stalls and logged events, and what its episodes cost."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from itertools import pairwise, zip_longest
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.fault_intervals import FORCED
from raftstorm.checkers.cluster.node_timelines import NodeTimeline
from raftstorm.checkers.crash_points import REMOVED, crash_point_of
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import CHILD, CRASHES, OUTAGES, SILENT, Effect
from raftstorm.checkers.invariants.outages import NS, Gap, is_served, is_write
from raftstorm.checkers.invariants.recovery_time import load_pauses
from raftstorm.harness.execution.crash_points import read_crash_points
from raftstorm.harness.exploring.real_search.avoidance import labels_of
from raftstorm.harness.exploring.real_search.log_events import (
    LOG,
    POINT,
    STATUS_EVENTS,
    crash_point_in,
    log_event,
    point_event,
)
from raftstorm.harness.exploring.real_search.schedule import START_S, Episode
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.plugins.node.trigger_steps import CHAIN_EVENTS
from raftstorm.harness.run.driver.conditions import stall_limit_ns
from raftstorm.harness.run.driver.status_monitor import INTERVAL_S
from raftstorm.harness.schedules import Script
from raftstorm.results.analysis.cause.disruptions import links_of, victims
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import Line
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import Failover, convert
from raftstorm.results.storage.untrusted_values import listing, mapping, mappings

AFTERMATH_NS: Final = NS
"""A node that has been away is taken to be catching up for this long."""
MOMENT_NS: Final = NS // 1000
ROUTINE_FACTOR: Final = 4
"""A crash point that occurred this many times as often as its times were kept needs no fault."""
MAX_LINES: Final = 20_000
MAX_EVENTS: Final = 400
LEADER_OUTAGES: Final = ("leader", "isolate-leader")
"""The variants that take only the leader away, and so show how long a failover takes."""
IMPAIRMENTS: Final = frozenset({Effect.IMPAIRS_LINKS, Effect.CUTS_CLIENTS, Effect.SKEWS_CLOCK})
"""Faults with these effects start no task in a server, so they explain no event."""

# These are the situations in which an event can occur. The name of a kind of fault, such as a compaction, is one too.
ELECTION: Final = "election"
START_UP: Final = "start-up"
CATCH_UP: Final = "catch-up"
OUTAGE: Final = "outage"
"""A line was logged while a node was away, or by a peer of one that was returning."""
STEADY: Final = ""
"""The event needs no fault, or its line has no timestamp."""


class Played(msgspec.Struct, frozen=True, array_like=True):
    """An episode that began. It lasted until the cluster was ready for the next."""

    family: str
    name: str
    seconds: float
    complete: bool
    """True if all its faults took effect, and its trigger fired."""
    choices: tuple[str, ...] = ()
    labels: dict[str, int] = {}
    """What a search could avoid in order not to repeat it (avoidance.py)."""


class Reach(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The figures of a run's main phase."""

    seconds: float
    stalled_s: float = 0.0
    """The time in which no write was served."""
    elections: int = 0
    """The changes of leader that status polls saw."""
    followers: int = 0
    """The smallest replication group has this many followers."""
    writes: int = 0
    writes_during_faults: int = 0
    served_per_s: float = 0.0
    """The rate of responses outside stalls, including those to reads and the refusals of followers."""
    latency_s: float | None = None
    """The upper quartile of the latencies of the writes outside faults."""
    failovers_s: tuple[float, ...] = ()
    """How long the failover took in each outage of the leader."""
    unanswered_s: tuple[float, ...] = ()
    """The length of each outage of the leader in which no failover was measured."""
    episodes: tuple[Played, ...] = ()
    families: tuple[str, ...] = ()
    """The run could choose from these families of episodes."""
    background: str = ""
    avoided: tuple[str, ...] = ()
    """The run left these out, because they lead to a known failure."""
    build: str = ""
    """Identifies the tested servers, because another version may log other events."""
    events: dict[str, dict[str, int]] = {}
    """For each event, the number of its occurrences in each situation."""
    event_roles: dict[str, tuple[str, ...]] = {}
    """The roles in which each event occurred, if the cluster has several."""
    connections: tuple[tuple[str, str], ...] = ()
    """Each role that was seen to have a connection to another, with that other role."""
    hits: dict[str, tuple[str, ...]] = {}
    """The faults that took effect on each role and connection, if the cluster has several roles."""
    forced: tuple[str, ...] = ()
    """The nodes that ignored a stop signal, and were killed."""
    armed: tuple[tuple[str, str], ...] = ()
    """The event and action of every trigger that waited for one particular event."""
    interrupted: tuple[tuple[str, str], ...] = ()
    """The event and action of every step that fired."""

    @property
    def stalled_share(self) -> float:
        return self.stalled_s / max(self.seconds, 1.0)


class _Occurrence(NamedTuple):
    time_ns: int | None
    node: str
    event: str


def measure(
    folder: RunFolder, failovers: Sequence[Failover], script: Script, episodes: Sequence[Episode]
) -> Reach | None:
    """Returns the figures of a stored run, or None if it has no main phase.

    `failovers` are those of its verdict, and `episodes` are those from which the script was compiled."""
    run = RunModel.of(folder.history(), None, folder.run(), folder.statuses(), folder.logs())
    phase = next((each for each in run.phases if each.name == "main"), None)
    if phase is None or phase.begin is None:
        return None
    main = Gap(phase.begin, phase.end or run.end_ns)
    service = _Service(run, main)
    triggers = [fault for fault in run.faults if STEPS in fault.details]
    faults = [fault for fault in run.faults if fault.effective and STEPS not in fault.details]
    calm = _calm_latencies_ns(service, faults, main)
    elections = _elections(run, main)
    occurrences = [*_moments(run, folder, main)]
    seen = _count_situations(occurrences, [*_periods(faults, elections, service)], [*_outages(faults, main)])
    if elections:
        seen |= {event: Counter({ELECTION: len(elections)}) for event in STATUS_EVENTS}
    # If there are too many, the chance combinations of unsynced things go first, and then the lines that never recur.
    events = sorted(seen, key=lambda event: (_has_several_unsynced(event), -seen[event].total()))[:MAX_EVENTS]
    measured = _undisturbed_failovers_s(failovers)
    connections = convert(listing(run.run.get("connections")), list[tuple[str, str]])
    return Reach(
        seconds=_seconds(main.length),
        stalled_s=_seconds(service.stalled_ns(main)),
        elections=len(elections),
        followers=_followers(run),
        writes=len(service.writes),
        writes_during_faults=len(service.writes) - len(calm),
        served_per_s=service.served_per_s,
        latency_s=_seconds(calm[len(calm) * 3 // 4]) if calm else None,
        failovers_s=tuple(round(each, 3) for each in measured.values()),
        unanswered_s=_unanswered_s([fault for fault in faults if fault.id not in measured], main),
        episodes=tuple(_played(script, episodes, run.faults, main)),
        build=_build(run),
        events={event: dict(seen[event]) for event in events},
        event_roles=_event_roles(occurrences, {*events}, run.roles),
        connections=tuple(connections),
        hits=_hits(faults, run.roles, connections),
        forced=tuple(
            node for fault in faults for node in fault.names("targets") if fault.evidence_on(node).get(FORCED)
        ),
        armed=tuple(pair for trigger in triggers for pair in awaited_by(trigger.details)),
        interrupted=tuple(pair for trigger in triggers for pair in _fired(trigger)),
    )


def _hits(
    faults: Iterable[Fault], roles: Mapping[str, str], connections: Collection[tuple[str, str]]
) -> dict[str, tuple[str, ...]]:
    """Returns the faults on each role and connection. A fault on a link counts whichever end opened the connection."""
    if len(set(roles.values())) < 2:
        return {}
    hits: defaultdict[str, set[str]] = defaultdict(set)
    for fault in faults:
        if fault.is_idle:
            continue
        places = []
        for source, target in links_of(fault):
            caller, called = roles.get(source, source), roles.get(target, target)
            if (called, caller) in connections and (caller, called) not in connections:
                caller, called = called, caller
            places.append(connection_name((caller, called)))
        for place in places or [roles.get(node, node) for node in fault.names("targets")]:
            hits[place].add(fault_name(fault.kind, fault.details))
    return {place: tuple(sorted(names)) for place, names in hits.items()}


def connection_name(pair: tuple[str, str]) -> str:
    return " to ".join(pair)


def fault_name(kind: str, details: Mapping[str, Any]) -> str:
    if details.get(CHILD):
        return "child kill"
    return "silent drop" if details.get(SILENT) else kind


def _event_roles(
    occurrences: Iterable[_Occurrence], events: Set[str], roles: Mapping[str, str]
) -> dict[str, tuple[str, ...]]:
    if len({*roles.values()}) < 2:
        return {}
    found: defaultdict[str, set[str]] = defaultdict(set)
    for each in occurrences:
        if each.event in events and each.node in roles:
            found[each.event].add(roles[each.node])
    return {event: tuple(sorted(own)) for event, own in found.items()}


def _has_several_unsynced(event: str) -> bool:
    point = crash_point_in(event)
    return point is not None and len(point.unsynced) > 1


def _calm_latencies_ns(service: _Service, faults: Sequence[Fault], main: Gap) -> list[int]:
    """Returns the latencies of the writes that were acknowledged while no fault was active, shortest first."""
    active = [Gap(*fault.surely_ns(main.end)) for fault in faults]
    return sorted(op.done_ns - op.invoke.time for op in service.writes if not _within(op.done_ns, active))


def _undisturbed_failovers_s(failovers: Sequence[Failover]) -> dict[str, float]:
    """Returns the failover times that no other fault prolonged, by fault id."""
    return {row.fault: row.failover_ms / 1000 for row in failovers if row.failover_ms and not row.meanwhile}


class _Service:
    """When the cluster served writes."""

    def __init__(self, run: RunModel, main: Gap) -> None:
        self.main = main
        served = [op for op in run.operations if is_served(op)]
        during = [op for op in served if _within(op.done_ns, [main])]
        updates = [op for op in during if is_write(op)]
        self.writes = [op for op in updates if op.outcome is EventType.OK]
        times_ns = [main.begin, *sorted(op.done_ns for op in updates), main.end]
        gaps = [Gap(*each) for each in pairwise(times_ns)]
        limit_ns = stall_limit_ns([gap.length for gap in gaps])
        self._stalls = [gap for gap in gaps if gap.length > limit_ns]
        self._pauses = [Gap(*pause) for pause in load_pauses(run.nemesis)]
        responses = sum(_within(op.done_ns, [main]) and not _within(op.done_ns, self._stalls) for op in run.operations)
        self.served_per_s = round(responses * NS / max(main.length - self.stalled_ns(main), NS), 1)

    def stalled_ns(self, period: Gap) -> int:
        """Leaves out the time in which no client sent anything."""
        total_ns = 0
        for whole_stall in self._stalls:
            stall = _common(whole_stall, period)
            total_ns += stall.length - sum(_common(stall, pause).length for pause in self._pauses)
        return total_ns

    def election_period(self, polled_ns: int) -> Gap:
        """Returns the stall that an election ended. A poll may show the new leader some time later."""
        recent = Gap(polled_ns - round(INTERVAL_S * NS), polled_ns)
        return next((stall for stall in self._stalls if _common(stall, recent).length), recent)


def _common(one: Gap, other: Gap) -> Gap:
    begin = max(one.begin, other.begin)
    return Gap(begin, max(begin, min(one.end, other.end)))


def _played(script: Script, planned: Sequence[Episode], faults: Sequence[Fault], main: Gap) -> Iterator[Played]:
    requested_ns = {fault.id: fault.requested_ns for fault in faults}
    effective = {fault.id.partition(".")[0] for fault in faults if fault.effective and not fault.is_idle}
    episodes: list[tuple[str, list[str]]] = []  # the name of each, and the ids of its faults
    for number, scripted in enumerate(script.faults, start=1):
        if scripted.episode:
            fault_ids: list[str] = []
            episodes.append((scripted.episode, fault_ids))
        if episodes:  # a fault before the first episode is their background
            fault_ids.append(f"f{number}")
    by_name = {episode.name: episode for episode in planned}
    starts_ns = [requested_ns[ids[0]] for _, ids in episodes if ids[0] in requested_ns]
    for (name, ids), (begin_ns, end_ns) in zip(episodes, pairwise([*starts_ns, main.end]), strict=False):
        episode, seconds = by_name[name], _seconds(max(0, end_ns - begin_ns))
        yield Played(
            episode.family, name, seconds, effective.issuperset(ids), episode.choices, labels_of(episode, to_blame=True)
        )


def _elections(run: RunModel, main: Gap) -> list[int]:
    changes = (each.begin for group in run.groups.values() for each in group.elections)
    return sorted(time_ns for time_ns in changes if main.begin < time_ns <= main.end)


def _followers(run: RunModel) -> int:
    def is_replica(timeline: NodeTimeline) -> bool:
        return any(state.role in ("leader", "follower") for state in timeline.states)

    sizes = [sum(map(is_replica, group.timelines.values())) for group in run.groups.values()]
    return max(0, min(sizes, default=0) - 1)


def _unanswered_s(faults: Iterable[Fault], main: Gap) -> tuple[float, ...]:
    """A system without a leader records other names for these variants, so it has none."""
    outages = (fault for fault in faults if fault.variant in LEADER_OUTAGES and fault.effects & OUTAGES)
    return tuple(_seconds(Gap(*fault.surely_ns(main.end)).length) for fault in outages)


def _build(run: RunModel) -> str:
    tested = mapping(run.run.get("tested"))
    return " ".join(str(tested[name]) for name in ("version", "commit", "digest") if tested.get(name))


def awaited_by(details: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yields the event and the action of each step of a trigger that waits for one particular event."""
    for step in mappings(details.get(STEPS)):
        if "points" in step:
            yield POINT + step["points"][0], step["do"]
        elif not step["on"].startswith(POINT) and step["on"] not in CHAIN_EVENTS:
            yield step["on"], step["do"]


def _fired(trigger: Fault) -> Iterator[tuple[str, str]]:
    """The end of a trigger lists all steps that fired, and its beginning only the first."""
    if trigger.effective and trigger.begun is not None:
        evidence = mappings(mapping(trigger.ended and trigger.ended.evidence).get(STEPS))
        for step, fired in zip(trigger.details[STEPS], evidence or [mapping(trigger.begun.evidence)], strict=False):
            point = crash_point_of(fired)
            if step["on"] not in CHAIN_EVENTS:
                yield point_event(point) if point else step["on"], step["do"]


def _seconds(time_ns: float) -> float:
    return round(time_ns / NS, 3)


def _within(time_ns: int, periods: Iterable[Gap]) -> bool:
    return any(period.begin <= time_ns <= period.end for period in periods)


def _moments(run: RunModel, folder: RunFolder, main: Gap) -> Iterator[_Occurrence]:
    """Yields the events of the main phase."""
    # The harness syncs all files just before the main phase, and the times of crash points are approximate.
    after_first_sync = Gap(main.begin + round(START_S * NS), main.end)
    for seen in read_crash_points(folder.path):
        if seen.crash_point.path == REMOVED:  # nothing of such a file survives a crash
            continue
        is_routine = seen.count > ROUTINE_FACTOR * len(seen.times_ns)
        for time_ns in seen.times_ns:
            if is_routine or _within(time_ns, [after_first_sync]):
                yield _Occurrence(None if is_routine else time_ns, seen.node, point_event(seen.crash_point))
    for node in run.nodes:
        lines = (line for line in run.log_lines(node)[:MAX_LINES] if line.time is None or _within(line.time, [main]))
        events = [(line, event) for line in lines if (event := log_event(line.text, run.nodes))]
        for (line, event), following in zip_longest(events, events[1:]):
            if following is None or not _same_moment(line, following[0]):
                yield _Occurrence(line.time, node, event)


def _same_moment(line: Line, following: Line) -> bool:
    """Returns True if the server had no time for any I/O between two lines, so that one trigger covers both."""
    first, second = line.timestamp, following.timestamp
    return bool(first and second and first.resolution <= MOMENT_NS and abs(second.time - first.time) < MOMENT_NS)


class _Period(NamedTuple):
    """A situation held during `gap`, on these `nodes` or else on all."""

    situation: str
    gap: Gap
    nodes: Sequence[str] = ()

    def covers(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


def _periods(faults: Sequence[Fault], elections: Iterable[int], service: _Service) -> Iterator[_Period]:
    """Yields the situations of a run. Where they overlap, the one that is yielded first explains an event best."""
    end_ns = service.main.end
    for fault in faults:
        if fault.effects & CRASHES:
            begin_ns = fault.from_ns if Effect.RESTARTS_PROCESS in fault.effects else fault.surely_ns(end_ns)[1]
            yield _Period(START_UP, Gap(begin_ns, fault.to_ns(end_ns)), fault.names("targets"))
    yield from (_Period(ELECTION, service.election_period(time_ns)) for time_ns in elections)
    for fault in reversed(faults):
        if fault.effects & OUTAGES:
            yield _Period(CATCH_UP, Gap(fault.surely_ns(end_ns)[1], fault.to_ns(end_ns) + AFTERMATH_NS))
        elif not fault.effects & IMPAIRMENTS:
            yield _Period(fault.kind, Gap(fault.from_ns, fault.to_ns(end_ns)))


def _outages(faults: Sequence[Fault], main: Gap) -> Iterator[_Period]:
    """Yields the time from the beginning of each outage until its nodes have caught up."""
    for fault in faults:
        if fault.effects & OUTAGES:
            yield _Period(OUTAGE, Gap(fault.from_ns, fault.to_ns(main.end) + AFTERMATH_NS), victims(fault))


def _count_situations(
    moments: Iterable[_Occurrence], periods: Sequence[_Period], outages: Sequence[_Period]
) -> dict[str, Counter[str]]:
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for time_ns, node, event in moments:
        situation = next((each.situation for each in _at(time_ns, periods) if each.covers(node)), STEADY)
        # The other states would wait for such a line in vain: in a healthy cluster, or on the wrong node.
        if event.startswith(LOG) and (ongoing := _at(time_ns, outages)):
            is_absent = any(each.covers(node) for each in ongoing)
            if situation == STEADY or (situation == CATCH_UP and not is_absent):
                situation = OUTAGE
        counts[event][situation] += 1
    return counts


def _at(time_ns: int | None, periods: Iterable[_Period]) -> list[_Period]:
    return [each for each in periods if time_ns is not None and each.gap.begin <= time_ns <= each.gap.end]
