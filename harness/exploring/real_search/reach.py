"""Measures what a run on real nodes reached, so that the search can plan its later runs and report its coverage.

`measure` reads a stored run and returns a `Reach`, which is kept in the search's journal. It has three parts:

- how the cluster served writes, and how long its failovers took, from which timing.py derives timeouts;
- the episodes that were played and their durations, by which planner.py shares out the time;
- the events that occurred (log_events.py), counted by *situation*, from which items.py lists what to wait for.

A situation is what the cluster was going through when an event occurred, such as an election. A `Gap` is used
here for any period of time.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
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
"""Log lines that are closer together than this count as one event."""
ROUTINE_FACTOR: Final = 4
"""A node counts all occurrences of a crash point, but keeps only the times of the latest. If the count exceeds the
number of those times by this factor, the point is routine work, and belongs to no particular situation."""
MAX_LINES: Final = 20_000
MAX_EVENTS: Final = 400
LEADER_OUTAGES: Final = ("leader", "isolate-leader")
"""The variants that take only the leader away, and so show how long a failover takes."""
IMPAIRMENTS: Final = frozenset({Effect.IMPAIRS_LINKS, Effect.CUTS_CLIENTS, Effect.SKEWS_CLOCK})
"""Faults with these effects start no task in a server, so they explain no event."""

# The situations. The name of a kind of fault, such as a system's own "compaction", can also be one.
ELECTION: Final = "election"
START_UP: Final = "start-up"
CATCH_UP: Final = "catch-up"
OUTAGE: Final = "outage"
"""Only for log lines: some node was away, or a node other than the one that logged the line was catching up."""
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
    """Identifies the table entry that it came from."""
    labels: dict[str, int] = {}
    """The labels by which a search can avoid it (avoidance.py)."""


class Reach(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The figures of a run's main phase."""

    seconds: float
    stalled_s: float = 0.0
    """The time in which no write was served."""
    elections: int = 0
    """The changes of leader that status polls saw."""
    followers: int = 0
    """The number of followers in the smallest replication group."""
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
    """The families of episodes that the run could choose from."""
    background: str = ""
    """The name of the run's `Background` (episodes.py)."""
    avoided: tuple[str, ...] = ()
    """The labels of what the run left out, because it leads to a known failure."""
    build: str = ""
    """Identifies the tested servers, because another version may log other events."""
    events: dict[str, dict[str, int]] = {}
    """For each event, the number of its occurrences in each situation."""
    event_roles: dict[str, tuple[str, ...]] = {}
    """The roles in which each event occurred, if the cluster has several."""
    connections: tuple[tuple[str, str], ...] = ()
    """The pairs of roles in which the first was seen to have opened a connection to the second."""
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


class _TimedEvent(NamedTuple):
    time_ns: int | None
    """None if the time is unknown, or the event is so frequent that it belongs to no particular situation."""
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
    service, elections = _Service(run, main), _elections(run, main)
    triggers = [fault for fault in run.faults if STEPS in fault.details]
    faults = [fault for fault in run.faults if fault.effective and STEPS not in fault.details]
    fault_free_latencies_ns = _fault_free_latencies_ns(service, faults, main)
    timed_events = [*_crash_point_events(folder, main), *_log_events(run, main)]
    events = _count_events(timed_events, faults, elections, service)
    failovers_s = _undisturbed_failovers_s(failovers)
    connections = convert(listing(run.run.get("connections")), list[tuple[str, str]])
    return Reach(
        seconds=_seconds(main.length),
        stalled_s=_seconds(service.stalled_ns),
        elections=len(elections),
        followers=_followers(run),
        writes=len(service.writes),
        writes_during_faults=len(service.writes) - len(fault_free_latencies_ns),
        served_per_s=service.served_per_s,
        latency_s=_upper_quartile_s(fault_free_latencies_ns),
        failovers_s=tuple(round(each, 3) for each in failovers_s.values()),
        unanswered_s=_leader_outages_s([fault for fault in faults if fault.id not in failovers_s], main),
        episodes=tuple(_played(script, episodes, run.faults, main)),
        build=_build(run),
        events=events,
        event_roles=_event_roles([each for each in timed_events if each.event in events], run.roles),
        connections=tuple(connections),
        hits=_hits(faults, run.roles, connections),
        forced=tuple(node for fault in faults for node in _forced_nodes(fault)),
        armed=tuple(pair for trigger in triggers for pair in awaited_by(trigger.details)),
        interrupted=tuple(pair for trigger in triggers for pair in _fired(trigger)),
    )


def _forced_nodes(fault: Fault) -> list[str]:
    return [node for node in fault.names("targets") if fault.evidence_on(node).get(FORCED)]


def _hits(
    faults: Iterable[Fault], roles: Mapping[str, str], connections: Collection[tuple[str, str]]
) -> dict[str, tuple[str, ...]]:
    """Returns the names of the faults on each role and connection, if the cluster has several roles."""
    if len(set(roles.values())) < 2:
        return {}
    hits: defaultdict[str, set[str]] = defaultdict(set)
    for fault in faults:
        if not fault.is_idle:
            for place in _places_hit(fault, roles, connections):
                hits[place].add(_fault_name(fault))
    return {place: tuple(sorted(names)) for place, names in hits.items()}


def _places_hit(fault: Fault, roles: Mapping[str, str], connections: Collection[tuple[str, str]]) -> list[str]:
    """Returns the connections that a fault on links has hit, or for any other fault, the roles of its targets."""
    places = []
    for source, target in links_of(fault):
        caller, called = roles.get(source, source), roles.get(target, target)
        if (called, caller) in connections and (caller, called) not in connections:  # the link carries responses
            caller, called = called, caller
        places.append(connection_name(caller, called))
    return places or [roles.get(node, node) for node in fault.names("targets")]


def connection_name(caller: str, called: str) -> str:
    return f"{caller} to {called}"


def _fault_name(fault: Fault) -> str:
    if fault.details.get(CHILD):
        return "child kill"
    return "silent drop" if fault.details.get(SILENT) else fault.kind


def _event_roles(timed_events: Iterable[_TimedEvent], roles: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    if len(set(roles.values())) < 2:
        return {}
    roles_by_event: defaultdict[str, set[str]] = defaultdict(set)
    for each in timed_events:
        if each.node in roles:
            roles_by_event[each.event].add(roles[each.node])
    return {event: tuple(sorted(names)) for event, names in roles_by_event.items()}


def _fault_free_latencies_ns(service: _Service, faults: Sequence[Fault], main: Gap) -> list[int]:
    """Returns the latencies of the writes that were acknowledged while no fault was active, shortest first."""
    active = [Gap(*fault.surely_ns(main.end)) for fault in faults]
    return sorted(op.done_ns - op.invoke.time for op in service.writes if not _within(op.done_ns, active))


def _upper_quartile_s(sorted_ns: Sequence[int]) -> float | None:
    return _seconds(sorted_ns[len(sorted_ns) * 3 // 4]) if sorted_ns else None


def _undisturbed_failovers_s(failovers: Sequence[Failover]) -> dict[str, float]:
    """Returns the failover times that no other fault prolonged, by fault id."""
    return {row.fault: row.failover_ms / 1000 for row in failovers if row.failover_ms and not row.meanwhile}


class _Service:
    """When the cluster served writes during the main phase. A *stall* is an unusually long time without any."""

    def __init__(self, run: RunModel, main: Gap) -> None:
        self.main = main
        completed = [op for op in run.operations if _within(op.done_ns, [main])]
        served_writes = [op for op in completed if is_served(op) and is_write(op)]
        self.writes = [op for op in served_writes if op.outcome is EventType.OK]  # a rejected one is also served
        times_ns = [main.begin, *sorted(op.done_ns for op in served_writes), main.end]
        gaps = [Gap(*each) for each in pairwise(times_ns)]
        limit_ns = stall_limit_ns([gap.length for gap in gaps])
        self._stalls = [gap for gap in gaps if gap.length > limit_ns]
        pauses = [Gap(*pause) for pause in load_pauses(run.nemesis)]
        paused_ns = sum(_overlap_ns(stall, pause) for stall in self._stalls for pause in pauses)
        self.stalled_ns = sum(stall.length for stall in self._stalls) - paused_ns
        """The total length of the stalls, without the time in which no client sent anything."""
        outside_stalls = [op for op in completed if not _within(op.done_ns, self._stalls)]
        self.served_per_s = round(len(outside_stalls) * NS / max(main.length - self.stalled_ns, NS), 1)

    def election_period(self, polled_ns: int) -> Gap:
        """Returns the stall that an election ended, or else the interval before the poll that saw the new leader."""
        since_last_poll = Gap(polled_ns - round(INTERVAL_S * NS), polled_ns)
        return next((stall for stall in self._stalls if _overlap_ns(stall, since_last_poll)), since_last_poll)


def _overlap_ns(one: Gap, other: Gap) -> int:
    return max(0, min(one.end, other.end) - max(one.begin, other.begin))


class _ScriptedEpisode(NamedTuple):
    name: str
    fault_ids: list[str]


def _scripted_episodes(script: Script) -> list[_ScriptedEpisode]:
    """Groups a script's faults by episode. Only an episode's first fault has its name; earlier faults have none."""
    episodes = []
    for number, fault in enumerate(script.faults, start=1):
        if fault.episode:
            episodes.append(_ScriptedEpisode(fault.episode, []))
        if episodes:
            episodes[-1].fault_ids.append(f"f{number}")
    return episodes


def _played(script: Script, planned: Sequence[Episode], faults: Sequence[Fault], main: Gap) -> Iterator[Played]:
    """Yields the episodes that began. Each lasted until the next began, or the main phase ended."""
    planned_by_name = {episode.name: episode for episode in planned}
    requested_ns = {fault.id: fault.requested_ns for fault in faults}
    # The retries of the fault f3 have the ids f3.2, f3.3 and so on. An idle fault has met no traffic.
    effective_ids = {fault.id.partition(".")[0] for fault in faults if fault.effective and not fault.is_idle}
    scripted = _scripted_episodes(script)
    starts_ns = [requested_ns[each.fault_ids[0]] for each in scripted if each.fault_ids[0] in requested_ns]
    durations_ns = [max(0, end_ns - begin_ns) for begin_ns, end_ns in pairwise([*starts_ns, main.end])]
    for (name, fault_ids), duration_ns in zip(scripted, durations_ns, strict=False):  # the last may not have begun
        episode, is_complete = planned_by_name[name], effective_ids.issuperset(fault_ids)
        labels = labels_of(episode, to_blame=True)
        yield Played(episode.family, name, _seconds(duration_ns), is_complete, episode.choices, labels)


def _elections(run: RunModel, main: Gap) -> list[int]:
    changes = (each.begin for group in run.groups.values() for each in group.elections)
    return sorted(time_ns for time_ns in changes if main.begin < time_ns <= main.end)


def _followers(run: RunModel) -> int:
    """Returns the number of followers in the smallest replication group."""
    sizes = [sum(map(_is_replica, group.timelines.values())) for group in run.groups.values()]
    return max(0, min(sizes, default=0) - 1)


def _is_replica(timeline: NodeTimeline) -> bool:
    return any(state.role in ("leader", "follower") for state in timeline.states)


def _leader_outages_s(faults: Iterable[Fault], main: Gap) -> tuple[float, ...]:
    """Returns how long those faults lasted that took only the leader away. A system without a leader has none."""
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
    """Yields the event and the action of each step of a trigger that fired at an event of a server."""
    if not trigger.effective or trigger.begun is None:
        return
    # The end of a trigger has evidence for all steps that fired, and its beginning only for the first.
    at_end = mappings(mapping(trigger.ended.evidence).get(STEPS)) if trigger.ended else []
    evidence_by_step = at_end or [mapping(trigger.begun.evidence)]
    for step, evidence in zip(trigger.details[STEPS], evidence_by_step, strict=False):
        if step["on"] not in CHAIN_EVENTS:
            point = crash_point_of(evidence)
            event = point_event(point) if point else step["on"]
            yield event, step["do"]


def _seconds(time_ns: float) -> float:
    return round(time_ns / NS, 3)


def _within(time_ns: int, periods: Iterable[Gap]) -> bool:
    return any(period.begin <= time_ns <= period.end for period in periods)


def _crash_point_events(folder: RunFolder, main: Gap) -> Iterator[_TimedEvent]:
    # The harness syncs all files just before the main phase, and the times of crash points are approximate.
    after_first_sync = Gap(main.begin + round(START_S * NS), main.end)
    for seen in read_crash_points(folder.path):
        if seen.crash_point.path == REMOVED:  # nothing of such a file survives a crash
            continue
        event = point_event(seen.crash_point)
        is_routine = seen.count > ROUTINE_FACTOR * len(seen.times_ns)
        for time_ns in seen.times_ns:
            if is_routine:
                yield _TimedEvent(None, seen.node, event)
            elif _within(time_ns, [after_first_sync]):
                yield _TimedEvent(time_ns, seen.node, event)


def _log_events(run: RunModel, main: Gap) -> Iterator[_TimedEvent]:
    """Yields the events in the logs of the main phase. Of lines that were logged at once, only the last counts."""
    for node in run.nodes:
        lines = [line for line in run.log_lines(node)[:MAX_LINES] if line.time is None or _within(line.time, [main])]
        events: list[_TimedEvent] = []
        previous = None
        for line in lines:
            if event := log_event(line.text, run.nodes):
                if previous is not None and _same_moment(previous, line):
                    events.pop()
                events.append(_TimedEvent(line.time, node, event))
                previous = line
        yield from events


def _same_moment(line: Line, following: Line) -> bool:
    """Returns True if the server had no time for any I/O between two lines, so that one trigger covers both."""
    first, second = line.timestamp, following.timestamp
    if not first or not second:
        return False
    return first.resolution <= MOMENT_NS and abs(second.time - first.time) < MOMENT_NS


class _Period(NamedTuple):
    """A time during which some nodes were in a situation."""

    situation: str
    gap: Gap
    nodes: Sequence[str] = ()
    """Empty if it concerns all nodes."""

    def includes(self, time_ns: int) -> bool:
        return self.gap.begin <= time_ns <= self.gap.end

    def concerns(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


def _periods(faults: Sequence[Fault], elections: Iterable[int], service: _Service) -> Iterator[_Period]:
    """Yields the situations of a run. Where they overlap, the one that is yielded first explains an event best."""
    end_ns = service.main.end
    for fault in faults:
        if fault.effects & CRASHES:
            _, healing_ns = fault.surely_ns(end_ns)
            begin_ns = fault.from_ns if Effect.RESTARTS_PROCESS in fault.effects else healing_ns
            yield _Period(START_UP, Gap(begin_ns, fault.to_ns(end_ns)), fault.names("targets"))
    for time_ns in elections:
        yield _Period(ELECTION, service.election_period(time_ns))
    for fault in reversed(faults):  # the latest fault explains an event best
        if fault.effects & OUTAGES:
            _, healing_ns = fault.surely_ns(end_ns)
            yield _Period(CATCH_UP, Gap(healing_ns, fault.to_ns(end_ns) + AFTERMATH_NS))
        elif not fault.effects & IMPAIRMENTS:
            yield _Period(fault.kind, Gap(fault.from_ns, fault.to_ns(end_ns)))


def _outages(faults: Sequence[Fault], main: Gap) -> Iterator[_Period]:
    """Yields the time from the beginning of each outage until its nodes have caught up."""
    for fault in faults:
        if fault.effects & OUTAGES:
            yield _Period(OUTAGE, Gap(fault.from_ns, fault.to_ns(main.end) + AFTERMATH_NS), victims(fault))


def _count_events(
    timed_events: Iterable[_TimedEvent], faults: Sequence[Fault], elections: Sequence[int], service: _Service
) -> dict[str, dict[str, int]]:
    """Returns how often each event occurred in each situation, for at most MAX_EVENTS events."""
    periods, outages = list(_periods(faults, elections, service)), list(_outages(faults, service.main))
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for each in timed_events:
        counts[each.event][_situation_of(each, periods, outages)] += 1
    if elections:
        for event in STATUS_EVENTS:
            counts[event][ELECTION] = len(elections)
    # The chance combinations of unsynced changes are the first to be dropped, and then the rarest events.
    ranked = sorted(counts, key=lambda event: (_has_several_unsynced(event), -counts[event].total()))
    return {event: dict(counts[event]) for event in ranked[:MAX_EVENTS]}


def _situation_of(timed: _TimedEvent, periods: Sequence[_Period], outages: Sequence[_Period]) -> str:
    time_ns, node, event = timed
    if time_ns is None:
        return STEADY
    situation = next((each.situation for each in periods if each.includes(time_ns) and each.concerns(node)), STEADY)
    ongoing = [each for each in outages if each.includes(time_ns)]
    if not event.startswith(LOG) or not ongoing:
        return situation
    # This line was logged during an outage. If it counted as STEADY, a trigger would wait for it in a healthy cluster.
    # If it counted as CATCH_UP, a trigger would wait on the returning node, which is in vain if another node logged it.
    was_away = any(each.concerns(node) for each in ongoing)
    if situation == STEADY or (situation == CATCH_UP and not was_away):
        return OUTAGE
    return situation


def _has_several_unsynced(event: str) -> bool:
    point = crash_point_in(event)
    return point is not None and len(point.unsynced) > 1
