"""Measures what a run on real nodes reached: its elections, stalls and logged events, and what its faults cost."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise, zip_longest
from statistics import median
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import Effect, Effects
from raftstorm.checkers.invariants.outages import NS, Gap, is_served, is_write
from raftstorm.harness.exploring.real_search.log_events import OTHER, STATUS_EVENTS, log_event, topic_of
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.targets import without_leader
from raftstorm.harness.run.driver.status_monitor import INTERVAL_S as POLL_INTERVAL_S
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import Line
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.untrusted_values import mapping, mappings

STALL_IN_GAPS: Final = 10
STALL_NS: Final = (NS // 4, NS)
"""A stall is STALL_IN_GAPS times as long as the usual time between two writes, within these bounds."""
AFTERMATH_NS: Final = 2 * NS
"""What happens this soon after a fault is healed is attributed to it."""
MOMENT_NS: Final = NS // 1000
MAX_LINES: Final = 20_000
MAX_EVENTS: Final = 300
LEADER_OUTAGES: Final = ("leader", "isolate-leader")
"""The variants that take only the leader away, and so show how long a failover takes."""
STAND_INS: Final = {without_leader(variant): variant for variant in LEADER_OUTAGES}
"""A system without a leader records them under these names."""
CRASH: Final = "crash"
FREEZE: Final = "freeze"
CUT: Final = "cut"
MEMBERSHIP: Final = "membership"
ANY_TIME: Final = ""
"""The cause of an event that needs no fault, or whose line has no timestamp."""


class Reach(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The figures of a run's main phase."""

    seconds: float
    stalled_s: float = 0.0
    """The time in which no write was served."""
    elections: int = 0
    """The changes of leader that status polls saw."""
    writes: int = 0
    writes_during_faults: int = 0
    served_per_s: float = 0.0
    """The rate of served operations, including reads."""
    latency_s: float | None = None
    """The upper quartile, of the writes outside faults."""
    failovers_s: tuple[float, ...] = ()
    """How long the failover took in each outage of the leader."""
    unanswered_s: tuple[float, ...] = ()
    """The length of each outage of the leader that ended before a failover."""
    costs_s: dict[str, tuple[float, float]] = {}
    """By kind of fault, the median time that injecting and healing took."""
    caused: dict[str, int] = {}
    """By kind of fault, the elections and the topics of log lines that followed its faults."""
    causes: dict[str, int] = {}
    """The number of faults of each class (see `cause_of`)."""
    events: dict[str, dict[str, int]] = {}
    """For each event, the number of faults of each class that it followed."""
    armed: tuple[tuple[str, str], ...] = ()
    """The event and action of every trigger."""
    interrupted: tuple[tuple[str, str], ...] = ()
    """Those of the triggers that fired."""

    @property
    def stalled_share(self) -> float:
        return self.stalled_s / max(self.seconds, 1.0)


class Moment(NamedTuple):
    time_ns: int | None
    node: str
    event: str


def cause_of(effects: Effects) -> str | None:
    """Returns the class of a fault that takes nodes away. Faults of one class lead to the same events."""
    if effects & {Effect.STOPS_PROCESS, Effect.RESTARTS_PROCESS}:
        return CRASH
    if Effect.PAUSES_PROCESS in effects:
        return FREEZE
    if Effect.CUTS_LINKS in effects:
        return CUT
    return MEMBERSHIP if Effect.CHANGES_MEMBERSHIP in effects else None


def measure(folder: RunFolder) -> Reach | None:
    """Returns the figures of a stored run, or None if it has no main phase."""
    run = RunModel.of(folder.history(), None, folder.run(), folder.statuses(), folder.logs())
    phase = next((each for each in run.phases if each.name == "main"), None)
    if phase is None or phase.begin is None:
        return None
    main, paired = Gap(phase.begin, phase.end or run.end_ns), run.faults
    triggers = {fault.id: step for fault in paired if (step := _first_step(fault))}
    faults = [fault for fault in paired if fault.effective and fault.id not in triggers]
    active = [Gap(*fault.surely_ns(main.end)) for fault in faults]
    updates = [op for op in run.operations if is_write(op)]
    served = [op for op in updates if is_served(op) and main.begin <= op.done_ns <= main.end]
    writes = [op for op in served if op.outcome is EventType.OK]
    calm = sorted(op.done_ns - op.invoke.time for op in writes if not _within(op.done_ns, active))
    gaps = [Gap(*each) for each in pairwise([main.begin, *sorted(op.done_ns for op in served), main.end])]
    stall_ns = min(max(STALL_NS[0], STALL_IN_GAPS * median(gap.length for gap in gaps)), STALL_NS[1])
    changes = (each.begin for group in run.groups.values() for each in group.elections)
    elections = sorted(time_ns for time_ns in changes if main.begin < time_ns <= main.end)
    has_leaders = any(group.leaderships for group in run.groups.values())
    outages = [
        _failover(fault, gaps, elections if has_leaders else None, main)
        for fault in faults
        if is_leader_outage(
            fault.effects, fault.variant if has_leaders else STAND_INS.get(fault.variant, fault.variant)
        )
    ]
    moments = [*(Moment(time_ns, "", event) for time_ns in elections for event in STATUS_EVENTS), *_logged(run, main)]
    events, caused = _attribute(moments, faults, main)
    return Reach(
        seconds=_seconds(main.length),
        stalled_s=_seconds(sum(gap.length for gap in gaps if gap.length > stall_ns)),
        elections=len(elections),
        writes=len(writes),
        writes_during_faults=len(writes) - len(calm),
        served_per_s=round(
            sum(is_served(op) and _within(op.done_ns, [main]) for op in run.operations) * NS / max(main.length, NS), 1
        ),
        latency_s=_seconds(calm[len(calm) * 3 // 4]) if calm else None,
        failovers_s=tuple(_seconds(length) for length, completed in outages if completed),
        unanswered_s=tuple(_seconds(length) for length, completed in outages if not completed),
        costs_s=_costs(faults),
        caused=caused,
        causes=dict(Counter(filter(None, (cause_of(fault.effects) for fault in faults)))),
        events=events,
        armed=tuple(triggers.values()),
        interrupted=tuple(triggers[fault.id] for fault in paired if fault.id in triggers and fault.effective),
    )


def _first_step(fault: Fault) -> tuple[str, str] | None:
    """Returns the event and the action of a trigger, and None for any other fault."""
    steps = mappings(mapping(fault.begin and fault.begin.value).get(STEPS))
    return (str(steps[0].get("on")), str(steps[0].get("do"))) if steps else None


def _seconds(time_ns: float) -> float:
    return round(time_ns / NS, 3)


def _within(time_ns: int, periods: Iterable[Gap]) -> bool:
    return any(period.begin <= time_ns <= period.end for period in periods)


def is_leader_outage(effects: Effects, variant: str) -> bool:
    return variant in LEADER_OUTAGES and cause_of(effects) in (CRASH, FREEZE, CUT)


def _failover(fault: Fault, gaps: Sequence[Gap], elections: Sequence[int] | None, main: Gap) -> tuple[int, bool]:
    """Returns how long a failover took and True, or else the length of the fault and False.

    The new leader is the better sign: clients may still be stuck in calls, and other shards never stop. But polls see
    it up to one interval late, and some systems report no leader."""
    begin_ns, end_ns = fault.surely_ns(main.end)
    during = (gap for gap in gaps if gap.end > begin_ns and gap.begin < end_ns)
    stall = max(during, key=lambda gap: gap.length, default=Gap(begin_ns, begin_ns))
    if elections is None:
        return (stall.length, True) if stall.end <= end_ns else (end_ns - begin_ns, False)
    poll_ns = int(POLL_INTERVAL_S * NS)
    seen_ns = next((time_ns - begin_ns for time_ns in elections if fault.from_ns < time_ns <= end_ns + poll_ns), None)
    if seen_ns is None:
        return end_ns - begin_ns, False
    return max(0, min(stall.length, seen_ns), seen_ns - poll_ns), True


def _costs(faults: Iterable[Fault]) -> dict[str, tuple[float, float]]:
    costs = defaultdict(list)
    for fault in faults:
        if fault.begun and fault.end and fault.ended:
            costs[fault.kind].append((fault.begun.time - fault.from_ns, fault.ended.time - fault.end.time))
    return {
        kind: (_seconds(median(inject for inject, _ in each)), _seconds(median(heal for _, heal in each)))
        for kind, each in costs.items()
    }


def _logged(run: RunModel, main: Gap) -> Iterator[Moment]:
    """Yields the time and event of the servers' log lines, except those from before or after the main phase."""
    for node in run.nodes:
        lines = (line for line in run.log_lines(node)[:MAX_LINES] if line.time is None or _within(line.time, [main]))
        events = [(line, event) for line in lines if (event := log_event(line.text, run.nodes))]
        for (line, event), following in zip_longest(events, events[1:]):
            if following is None or not _same_moment(line, following[0]) or topic_of(event) != topic_of(following[1]):
                yield Moment(line.time, node, event)


def _same_moment(line: Line, following: Line) -> bool:
    """Returns True if the server had no time for any I/O between two lines, so that one trigger covers both."""
    first, second = line.timestamp, following.timestamp
    return bool(first and second and first.resolution <= MOMENT_NS and abs(second.time - first.time) <= MOMENT_NS)


def _attribute(
    moments: Iterable[Moment], faults: Sequence[Fault], main: Gap
) -> tuple[dict[str, dict[str, int]], dict[str, int]]:
    """Attributes each event to the faults that may have caused it. Returns the `events` and `caused` of a `Reach`."""
    windows = [
        (Gap(each.from_ns, each.to_ns(main.end) + AFTERMATH_NS), each, cause_of(each.effects)) for each in faults
    ]
    followed: defaultdict[str, dict[str, Fault | None]] = defaultdict(dict)
    for time_ns, node, event in moments:
        recent = [(fault, cause) for gap, fault, cause in windows if time_ns is not None and _within(time_ns, [gap])]
        # What a node logs as it restarts says nothing about the faults of other nodes.
        own = [fault for fault, cause in recent if cause == CRASH and node in fault.targets.split()]
        suspects = own or [fault for fault, cause in recent if cause] or [fault for fault, _ in recent]
        followed[event].update({fault.id: fault for fault in suspects})
        if not suspects:
            followed[event][""] = None
    topics = {event: topic_of(event) for event in followed}
    kept = sorted(followed, key=lambda event: (topics[event] == OTHER, -len(followed[event])))[:MAX_EVENTS]
    events = {
        event: dict(Counter((each and cause_of(each.effects)) or ANY_TIME for each in followed[event].values()))
        for event in kept
    }
    caused = {
        (fault.kind, fault.id, event if event == STATUS_EVENTS[0] else topics[event])
        for event in kept
        if topics[event] != OTHER and "" not in followed[event]
        for fault in followed[event].values()
        if fault is not None
    }
    return events, dict(Counter(kind for kind, *_ in caused))
