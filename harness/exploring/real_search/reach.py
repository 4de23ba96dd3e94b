"""Measures what a run on real nodes reached: its elections, stalls and logged events, and what its faults cost."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, zip_longest
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.node_timelines import NodeTimeline
from raftstorm.checkers.coverage.fault_coverage import TRIGGERED_BY
from raftstorm.checkers.events import EventType
from raftstorm.checkers.fault_effects import Effect, Effects
from raftstorm.checkers.invariants.outages import NS, Gap, is_served, is_write
from raftstorm.checkers.invariants.recovery_time import load_pauses
from raftstorm.harness.execution.crash_points import read_crash_points
from raftstorm.harness.exploring.real_search.log_events import POINT, STATUS_EVENTS, log_event
from raftstorm.harness.nemesis import node_trigger
from raftstorm.harness.nemesis.fault_arguments import EXACT, STEPS
from raftstorm.harness.run.driver.conditions import stall_limit_ns
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.lines import Line
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import Failover
from raftstorm.results.storage.untrusted_values import mapping, mappings

MOSTLY_STALLED: Final = 0.5
"""A run that was stalled for a larger share of its time is inconclusive."""
AFTERMATH_NS: Final = 2 * NS
"""What happens this soon after a fault is healed is attributed to it."""
MOMENT_NS: Final = NS // 1000
MAX_LINES: Final = 20_000
MAX_EVENTS: Final = 400
LEADER_OUTAGES: Final = ("leader", "isolate-leader")
"""The variants that take only the leader away, and so show how long a failover takes."""
FOLLOWER: Final = "follower"
"""The name of the variant that the search adds, which takes one follower away."""
CRASH: Final = "crash"
FREEZE: Final = "freeze"
CUT: Final = "cut"
MEMBERSHIP: Final = "membership"
ANY_TIME: Final = ""
"""The cause of an event that needs no fault, or whose line has no timestamp."""


class Attempt(msgspec.Struct, frozen=True, array_like=True):
    """One fault of the schedule that took effect, from its request until the cluster served again after it."""

    kind: str
    variant: str
    armed: bool
    """True if triggers were armed, whose actions then count as a part of it."""
    seconds: float
    stalled_s: float
    events: tuple[int, ...]
    """The positions in `Reach.events` of those that followed it."""


class Reach(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The figures of a run's main phase."""

    seconds: float
    stalled_s: float = 0.0
    """The time in which no write was served."""
    elections: int = 0
    """The changes of leader that status polls saw."""
    followers: int = 0
    """How many the smallest replication group has."""
    writes: int = 0
    writes_during_faults: int = 0
    served_per_s: float = 0.0
    """The rate of responses outside stalls, including those to reads and the refusals of followers."""
    latency_s: float | None = None
    """The upper quartile, of the writes outside faults."""
    failovers_s: tuple[float, ...] = ()
    """How long the failover took in each outage of the leader."""
    unanswered_s: tuple[float, ...] = ()
    """The length of each outage of the leader in which no failover was measured."""
    attempts: tuple[Attempt, ...] = ()
    build: str = ""
    """Identifies the tested servers, because another version may log other events."""
    causes: dict[str, int] = {}
    """The number of faults of each class (see `cause_of`)."""
    events: dict[str, dict[str, int]] = {}
    """For each event, the number of faults of each class that it followed."""
    armed: tuple[tuple[str, str], ...] = ()
    """The event and action of every trigger that waited for a line or a change of status."""
    interrupted: tuple[tuple[str, str], ...] = ()
    """The event and action of every step that fired."""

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
    if Effect.CUTS_LINKS in effects and Effect.CUTS_CLIENTS not in effects:
        return CUT
    return MEMBERSHIP if Effect.CHANGES_MEMBERSHIP in effects else None


def measure(folder: RunFolder, failovers: Sequence[Failover], variants: Mapping[str, str]) -> Reach | None:
    """Returns the figures of a stored run, or None if it has no main phase.

    `failovers` are those of its verdict, and `variants` has the variant that the schedule gave each fault id."""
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
    followed = _attribute([*_moments(run, folder, elections, main)], faults, main)
    events = sorted(followed, key=lambda event: (None in followed[event], len(followed[event])))[:MAX_EVENTS]
    causes = {fault.id: cause_of(fault.effects) for fault in faults}
    measured = _undisturbed_failovers_s(failovers)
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
        attempts=tuple(_attempts(faults, triggers, variants, service, [followed[event] for event in events])),
        build=_build(run),
        causes=dict(Counter(filter(None, causes.values()))),
        events={event: _count_causes(followed[event], causes) for event in events},
        armed=tuple(pair for trigger in triggers for pair in _awaited(trigger)),
        interrupted=tuple(pair for trigger in triggers for pair in _fired(trigger)),
    )


def _calm_latencies_ns(service: _Service, faults: Sequence[Fault], main: Gap) -> list[int]:
    """Returns the latencies of the writes that were acknowledged while no fault was active, shortest first."""
    active = [Gap(*fault.surely_ns(main.end)) for fault in faults]
    return sorted(op.done_ns - op.invoke.time for op in service.writes if not _within(op.done_ns, active))


def _undisturbed_failovers_s(failovers: Sequence[Failover]) -> dict[str, float]:
    """Returns the failover times that no other fault prolonged, by fault id."""
    return {row.fault: row.failover_ms / 1000 for row in failovers if row.failover_ms and not row.meanwhile}


def _count_causes(fault_ids: Iterable[str | None], causes: Mapping[str, str | None]) -> dict[str, int]:
    """Counts the classes of the faults that an event followed. None stands for an occurrence without a fault."""
    return dict(Counter(causes.get(each or "") or ANY_TIME for each in fault_ids))


class _Service:
    """When the cluster served writes."""

    def __init__(self, run: RunModel, main: Gap) -> None:
        self.main = main
        served = [op for op in run.operations if is_served(op)]
        during = [op for op in served if _within(op.done_ns, [main])]
        updates = [op for op in during if is_write(op)]
        self.writes = [op for op in updates if op.outcome is EventType.OK]
        # If the main phase ends in a stall, the final reads show how long that went on.
        resumed_ns = min((op.done_ns for op in served if op.invoke.time > main.end), default=run.end_ns)
        self._times = [main.begin, *sorted(op.done_ns for op in updates), main.end]
        gaps = [Gap(*each) for each in pairwise(self._times)]
        limit_ns = stall_limit_ns([gap.length for gap in gaps])
        self._stalls = [gap for gap in gaps if gap.length > limit_ns]
        if self._stalls[-1:] == gaps[-1:]:
            self._times[-1] = max(resumed_ns, main.end)
            self._stalls[-1] = Gap(gaps[-1].begin, self._times[-1])
        self._pauses = [Gap(*pause) for pause in load_pauses(run.nemesis)]
        responses = sum(_within(op.done_ns, [main]) and not _within(op.done_ns, self._stalls) for op in run.operations)
        self.served_per_s = round(responses * NS / max(main.length - self.stalled_ns(main), NS), 1)

    def stalled_ns(self, period: Gap) -> int:
        """Leaves out the time in which no client sent anything."""
        stalls = [_common(stall, period) for stall in self._stalls]
        return sum(stall.length - sum(_common(stall, pause).length for pause in self._pauses) for stall in stalls)

    def next_write_ns(self, time_ns: int) -> int:
        return self._times[min(bisect_right(self._times, time_ns), len(self._times) - 1)]


def _common(one: Gap, other: Gap) -> Gap:
    begin = max(one.begin, other.begin)
    return Gap(begin, max(begin, min(one.end, other.end)))


def _attempts(
    faults: Sequence[Fault],
    triggers: Sequence[Fault],
    variants: Mapping[str, str],
    service: _Service,
    suspects: Sequence[set[str | None]],
) -> Iterator[Attempt]:
    """`suspects` has, for each event, the ids of the faults that it followed."""
    end_ns = service.main.end
    for fault in faults:
        if TRIGGERED_BY in fault.details:
            continue
        # A trigger that never fires fails when it is disarmed.
        armed_until = [
            each.events[-1].time for each in triggers if each.from_ns <= fault.from_ns < each.events[-1].time
        ]
        period = Gap(fault.from_ns, service.next_write_ns(max([fault.to_ns(end_ns), *armed_until])))
        yield Attempt(
            fault.kind,
            variants.get(fault.id.partition(".")[0], EXACT),
            bool(armed_until),
            _seconds(max(0, period.length)),
            _seconds(service.stalled_ns(period)),
            tuple(index for index, ids in enumerate(suspects) if fault.id in ids),
        )


def _elections(run: RunModel, main: Gap) -> list[int]:
    changes = (each.begin for group in run.groups.values() for each in group.elections)
    return sorted(time_ns for time_ns in changes if main.begin < time_ns <= main.end)


def _followers(run: RunModel) -> int:
    def is_replica(timeline: NodeTimeline) -> bool:
        return any(state.role in ("leader", "follower") for state in timeline.states)

    sizes = [sum(map(is_replica, group.timelines.values())) for group in run.groups.values()]
    return max(0, min(sizes, default=0) - 1)


def is_leader_outage(effects: Effects, variant: str) -> bool:
    return variant in LEADER_OUTAGES and cause_of(effects) in (CRASH, FREEZE, CUT)


def _unanswered_s(faults: Iterable[Fault], main: Gap) -> tuple[float, ...]:
    """A system without a leader records other names for these variants, so it has none."""
    outages = (fault for fault in faults if is_leader_outage(fault.effects, fault.variant))
    return tuple(_seconds(Gap(*fault.surely_ns(main.end)).length) for fault in outages)


def _build(run: RunModel) -> str:
    tested = mapping(run.run.get("tested"))
    return " ".join(str(tested[name]) for name in ("version", "commit", "digest") if tested.get(name))


def _awaited(trigger: Fault) -> list[tuple[str, str]]:
    steps = mappings(trigger.details.get(STEPS))
    return [(step["on"], step["do"]) for step in steps if not f"{step['on']} ".startswith(POINT)]


def _fired(trigger: Fault) -> Iterator[tuple[str, str]]:
    """The end of a trigger lists all steps that fired, and its beginning only the first."""
    if trigger.effective and trigger.begun is not None:
        evidence = mappings(mapping(trigger.ended and trigger.ended.evidence).get(STEPS))
        for step, fired in zip(trigger.details[STEPS], evidence or [mapping(trigger.begun.evidence)], strict=False):
            point = fired.get(node_trigger.POINT)
            yield POINT + point if point else step["on"], step["do"]


def _seconds(time_ns: float) -> float:
    return round(time_ns / NS, 3)


def _within(time_ns: int, periods: Iterable[Gap]) -> bool:
    return any(period.begin <= time_ns <= period.end for period in periods)


def _moments(run: RunModel, folder: RunFolder, elections: Iterable[int], main: Gap) -> Iterator[Moment]:
    """Yields the events of the main phase."""
    for time_ns in elections:
        yield from (Moment(time_ns, "", event) for event in STATUS_EVENTS)
    for seen in read_crash_points(folder.path):
        yield from (Moment(each, seen.node, POINT + seen.point) for each in seen.times_ns if _within(each, [main]))
        if seen.count > len(seen.times_ns):  # too frequent for all its times to be kept
            yield Moment(None, seen.node, POINT + seen.point)
    for node in run.nodes:
        lines = (line for line in run.log_lines(node)[:MAX_LINES] if line.time is None or _within(line.time, [main]))
        events = [(line, event) for line in lines if (event := log_event(line.text, run.nodes))]
        for (line, event), following in zip_longest(events, events[1:]):
            if following is None or not _same_moment(line, following[0]):
                yield Moment(line.time, node, event)


def _same_moment(line: Line, following: Line) -> bool:
    """Returns True if the server had no time for any I/O between two lines, so that one trigger covers both."""
    first, second = line.timestamp, following.timestamp
    return bool(first and second and first.resolution <= MOMENT_NS and abs(second.time - first.time) < MOMENT_NS)


def _attribute(moments: Iterable[Moment], faults: Sequence[Fault], main: Gap) -> dict[str, set[str | None]]:
    """Returns, for each event, the ids of the faults that may have caused it, and None if it occurred without one."""
    windows = [(Gap(each.from_ns, each.to_ns(main.end) + AFTERMATH_NS), each) for each in faults]
    crashed = {each.id: each.targets.split() for each in faults if cause_of(each.effects) == CRASH}
    followed: defaultdict[str, set[str | None]] = defaultdict(set)
    for time_ns, node, event in moments:
        recent = [fault.id for gap, fault in windows if time_ns is not None and gap.begin <= time_ns <= gap.end]
        # What a node logs as it restarts says nothing about the faults of other nodes.
        own = [fault for fault in recent if node in crashed.get(fault, ())]
        followed[event].update(own or recent or [None])
    return followed
