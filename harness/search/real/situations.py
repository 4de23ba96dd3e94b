"""Reads the events of a stored run (log_events.py), and counts them by *situation*.

A situation is what the cluster was going through when an event occurred, such as an election. A later run can bring
the situation about in order to inject a fault at the event. A `Gap` is used here for any period, in nanoseconds.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raftstorm.checkers.faults.crash_points import REMOVED
from raftstorm.checkers.faults.effects import CRASHES, OUTAGES, Effect
from raftstorm.checkers.liveness.outages import Gap
from raftstorm.checkers.units import NS
from raftstorm.harness.run.real.crash_points import read_crash_points
from raftstorm.harness.schedules.episodes import START_S
from raftstorm.harness.search.real.log_events import LOG, STATUS_EVENTS, crash_point_in, log_event, point_event
from raftstorm.results.analysis.cause.disruptions import victims
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import Line
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.store import RunFolder

# The situations. The name of a kind of fault, such as a system's own "compaction", can also be one.
ELECTION: Final = "election"
START_UP: Final = "start-up"
CATCH_UP: Final = "catch-up"
OUTAGE: Final = "outage"
"""Only for log lines: some node was away, or a node other than the one that logged the line was catching up."""
STEADY: Final = ""
"""The event needs no fault, or its line has no timestamp."""

AFTERMATH_NS: Final = NS
"""A node that has been away is taken to be catching up for this long."""
MOMENT_NS: Final = NS // 1000
"""Log lines that are closer together than this count as one event."""
ROUTINE_FACTOR: Final = 4
"""A node counts all occurrences of a crash point, but keeps only the times of the latest. If the count exceeds the
number of those times by this factor, the point is routine work, and belongs to no particular situation."""
MAX_LINES: Final = 20_000
MAX_EVENTS: Final = 400
IMPAIRMENTS: Final = frozenset({Effect.IMPAIRS_LINKS, Effect.CUTS_CLIENTS, Effect.SKEWS_CLOCK})
"""Faults with these effects start no task in a server, so they explain no event."""


class TimedEvent(NamedTuple):
    time_ns: int | None
    """None if the time is unknown, or the event is so frequent that it belongs to no particular situation."""
    node: str
    event: str


def is_within(time_ns: int, periods: Iterable[Gap]) -> bool:
    return any(period.begin <= time_ns <= period.end for period in periods)


def crash_point_events(folder: RunFolder, main: Gap) -> Iterator[TimedEvent]:
    # The harness syncs all files just before the main phase, and the times of crash points are approximate.
    after_first_sync = Gap(main.begin + round(START_S * NS), main.end)
    for occurrences in read_crash_points(folder.path):
        if occurrences.record.path == REMOVED:  # nothing of such a file survives a crash
            continue
        event = point_event(occurrences.record)
        is_routine = occurrences.count > ROUTINE_FACTOR * len(occurrences.times_ns)
        for time_ns in occurrences.times_ns:
            if is_routine:
                yield TimedEvent(None, occurrences.node, event)
            elif is_within(time_ns, [after_first_sync]):
                yield TimedEvent(time_ns, occurrences.node, event)


def logged_events(run: RunModel, node: str, main: Gap) -> list[TimedEvent]:
    """Returns the events in a node's log of the main phase. Of lines that were logged at once, only the last counts."""
    lines = [line for line in run.log_lines(node)[:MAX_LINES] if line.time is None or is_within(line.time, [main])]
    events: list[TimedEvent] = []
    previous = None
    for line in lines:
        if event := log_event(line.text, run.nodes):
            if previous is not None and _same_moment(previous, line):
                events.pop()
            events.append(TimedEvent(line.time, node, event))
            previous = line
    return events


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


def count_events(
    timed_events: Iterable[TimedEvent], faults: Sequence[Fault], elections: Sequence[Gap], main: Gap
) -> dict[str, dict[str, int]]:
    """Returns how often each event occurred in each situation, for at most MAX_EVENTS events."""
    periods = list(_periods(faults, elections, main.end))
    outages = list(_outages(faults, main))
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for timed in timed_events:
        counts[timed.event][_situation_of(timed, periods, outages)] += 1
    if elections:
        for event in STATUS_EVENTS:
            counts[event][ELECTION] = len(elections)
    ranked = sorted(counts, key=lambda event: counts[event].total(), reverse=True)
    ranked.sort(key=_has_several_unsynced)  # such chance combinations go last, and are dropped first
    return {event: dict(counts[event]) for event in ranked[:MAX_EVENTS]}


def _periods(faults: Sequence[Fault], elections: Iterable[Gap], end_ns: int) -> Iterator[_Period]:
    """Yields the situations of a run. Where they overlap, the one that is yielded first explains an event best."""
    for fault in faults:
        if fault.effects & CRASHES:
            _, healing_ns = fault.surely_ns(end_ns)
            begin_ns = fault.from_ns if Effect.RESTARTS_PROCESS in fault.effects else healing_ns
            yield _Period(START_UP, Gap(begin_ns, fault.to_ns(end_ns)), fault.names("targets"))
    for election in elections:
        yield _Period(ELECTION, election)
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


def _situation_of(timed: TimedEvent, periods: Sequence[_Period], outages: Sequence[_Period]) -> str:
    time_ns, node, event = timed
    if time_ns is None:
        return STEADY
    situations = (period.situation for period in periods if period.includes(time_ns) and period.concerns(node))
    situation = next(situations, STEADY)
    ongoing_outages = [outage for outage in outages if outage.includes(time_ns)]
    if event.startswith(LOG) and ongoing_outages:
        if situation == STEADY:  # a trigger would wait for this line in a healthy cluster, in vain
            return OUTAGE
        was_away = any(outage.concerns(node) for outage in ongoing_outages)
        if situation == CATCH_UP and not was_away:  # a trigger would watch the returning node, which did not log it
            return OUTAGE
    return situation


def _has_several_unsynced(event: str) -> bool:
    point = crash_point_in(event)
    return point is not None and len(point.unsynced) > 1
