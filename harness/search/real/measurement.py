"""Measures what a run on real nodes reached, so that the search can plan its later runs and report its coverage.

`measure` reads a stored run and returns a `MainPhase`, which is kept in the search's journal. It has three parts:

- how the cluster served writes, and how long its failovers took, from which timing.py derives timeouts;
- the episodes that were played and their durations, by which planner.py shares out the time;
- the log lines and crash points that occurred (situations.py), from which items.py lists what to wait for.

A `Gap` is used here for any period, in nanoseconds. `main` is the period of the run's main phase.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from raftstorm.checkers.cluster.fault_intervals import FORCED, injected_faults
from raftstorm.checkers.cluster.node_timelines import NodeTimeline
from raftstorm.checkers.cluster.responses import Stalls, is_write, served_writes
from raftstorm.checkers.cluster.tolerance import LEADER_VARIANTS
from raftstorm.checkers.coverage.evidence import fault_free_outage
from raftstorm.checkers.coverage.fault_coverage import impossible_faults
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.crash_points import crash_point_of
from raftstorm.checkers.faults.effects import OUTAGES
from raftstorm.checkers.liveness.failover_time import measure_failovers
from raftstorm.checkers.liveness.outages import Gap
from raftstorm.checkers.liveness.recovery_time import load_pauses
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.status_monitor import INTERVAL_S
from raftstorm.harness.episodes.labels import blamed_labels_of
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.plugins.node.trigger_steps import CHAIN_EVENTS
from raftstorm.harness.schedules import Script
from raftstorm.harness.search.real.log_events import POINT, point_event
from raftstorm.harness.search.real.situations import (
    TimedEvent,
    count_events,
    crash_point_events,
    is_within,
    logged_events,
)
from raftstorm.results.bugs.main_phase import MainPhase, Played, WriteOutage
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import Failover, convert
from raftstorm.results.storage.untrusted_values import mapping, mappings


class _Throughput:
    """How the cluster served requests during the main phase. A *stall* is an unusually long time without a write."""

    def __init__(self, run: RunModel, main: Gap) -> None:
        self.main = main
        self._load_pauses = [Gap(*pause) for pause in load_pauses(run.nemesis)]
        self._operations = [op for op in run.operations if is_within(op.done_ns, [main])]
        self._served = served_writes(self._operations)
        self.writes = [op for op in self._served if op.outcome is EventType.OK]
        stalls = Stalls(main.begin)
        for time_ns in (*(op.done_ns for op in self._served), main.end):
            stalls.served(time_ns)
        self._stalls = [Gap(*period) for period in stalls.periods]

    def stalled_ns(self) -> int:
        """Returns the total length of the stalls, without the time in which no client sent anything."""
        paused_ns = sum(_overlap_ns(stall, pause) for stall in self._stalls for pause in self._load_pauses)
        return sum(stall.length for stall in self._stalls) - paused_ns

    def served_per_s(self) -> float:
        outside_stalls = [op for op in self._operations if not is_within(op.done_ns, self._stalls)]
        serving_ns = max(self.main.length - self.stalled_ns(), NS)
        return round(len(outside_stalls) * NS / serving_ns, 1)

    def latencies_outside_ns(self, faults: Sequence[Fault]) -> list[int]:
        """Returns the latencies of the writes that were acknowledged while no fault was active, shortest first."""
        active = [Gap(*fault.surely_ns(self.main.end)) for fault in faults]
        return sorted(op.done_ns - op.invoke.time for op in self.writes if not is_within(op.done_ns, active))

    def outage(self, episode: Gap, last_fault: Fault) -> WriteOutage | None:
        """Counts only the time in which a write was waiting or had failed, since a light load has gaps of its own."""
        active = Gap(*last_fault.surely_ns(self.main.end))
        waits = []
        served_ns, waiting_since_ns = episode.begin, self.main.end
        served = {op.invoked for op in self._served}
        for op in sorted(filter(is_write, self._operations), key=lambda op: op.done_ns):
            if is_within(op.done_ns, [episode]):
                waiting_since_ns = min(waiting_since_ns, max(op.invoke.time, served_ns))
                if op.invoked in served:
                    waits.append(Gap(waiting_since_ns, op.done_ns))
                    served_ns, waiting_since_ns = op.done_ns, self.main.end
        if served_ns <= active.end:
            return None
        longest = max(waits, key=lambda wait: wait.length)
        meanwhile = [op for op in self._served if is_within(op.invoke.time, [active]) and op.done_ns < active.end]
        is_for_whole_fault = longest.begin < active.end <= longest.end and not meanwhile
        return WriteOutage(
            _seconds(longest.length),
            is_for_whole_fault,
            _seconds(longest.end - active.end) if is_for_whole_fault else 0.0,
        )

    def election_period(self, polled_ns: int) -> Gap:
        """Returns the stall that an election ended, or else the interval before the poll that saw the new leader."""
        since_last_poll = Gap(polled_ns - round(INTERVAL_S * NS), polled_ns)
        return next((stall for stall in self._stalls if _overlap_ns(stall, since_last_poll)), since_last_poll)


def _overlap_ns(one: Gap, other: Gap) -> int:
    return max(0, min(one.end, other.end) - max(one.begin, other.begin))


def measure(folder: RunFolder, failovers: Sequence[Failover], script: Script) -> MainPhase | None:
    """Returns the figures of a stored run, or None if it has no main phase.

    `failovers` come from its verdict, and it has played the `script`."""
    run = RunModel.of(folder.history(), None, folder.info(), folder.statuses(), folder.logs())
    phase = run.info.main_phase
    if phase is None:
        return None
    main = Gap(phase.begin, phase.end or run.end_ns)
    faults = [fault for fault in run.faults if fault.effective and STEPS not in fault.details]  # without triggers
    throughput = _Throughput(run, main)
    elections = [throughput.election_period(time_ns) for time_ns in _election_times_ns(run, main)]
    return MainPhase(
        seconds=_seconds(main.length),
        fault_free_outage=fault_free_outage(run.operations, run.nemesis, main),
        elections=len(elections),
        followers=_followers(run),
        episodes=tuple(_played(script.numbered().episodes, run.faults, throughput)),
        build=_build(run),
        **_timing_fields(throughput, failovers, faults, main),
        **_event_fields(folder, run, faults, elections, main),
        **_fault_fields(run, faults),
    )


def measure_early(folder: RunFolder) -> MainPhase | None:
    """Returns the timing of a run in progress, once it has shown a failover, or a fault without any leader."""
    history, statuses = folder.history(), folder.statuses()
    run = RunModel.of(history, None, folder.info(), statuses, {})
    rows = measure_failovers(history.operations, injected_faults(history.nemesis), statuses)
    failovers, followers = convert(rows, list[Failover]), _followers(run)
    faults = [fault for fault in run.faults if fault.effective]
    if not (_undisturbed_failovers_s(failovers) if followers else any(fault.lifted for fault in faults)):
        return None
    main = Gap(history.events[0].time, history.events[-1].time)
    timing = _timing_fields(_Throughput(run, main), failovers, faults, main)
    return MainPhase(seconds=_seconds(main.length), followers=followers, **timing)


def _timing_fields(
    throughput: _Throughput, failovers: Sequence[Failover], faults: Sequence[Fault], main: Gap
) -> dict[str, Any]:
    fault_free_latencies_ns = throughput.latencies_outside_ns(faults)
    failovers_s = _undisturbed_failovers_s(failovers)
    return {
        "stalled_s": _seconds(throughput.stalled_ns()),
        "writes": len(throughput.writes),
        "writes_during_faults": len(throughput.writes) - len(fault_free_latencies_ns),
        "served_per_s": throughput.served_per_s(),
        "latency_s": _upper_quartile_s(fault_free_latencies_ns),
        "failovers_s": tuple(round(seconds, 3) for seconds in failovers_s.values()),
        "unanswered_s": _leader_outages_s([fault for fault in faults if fault.id not in failovers_s], main),
    }


def _event_fields(
    folder: RunFolder, run: RunModel, faults: Sequence[Fault], elections: Sequence[Gap], main: Gap
) -> dict[str, Any]:
    timed_events = list(crash_point_events(folder, main))
    for node in run.nodes:
        timed_events += logged_events(run, node, main)
    counts = count_events(timed_events, faults, elections, main)
    counted_events = [timed for timed in timed_events if timed.event in counts]
    return {"events": counts, "event_roles": _event_roles(counted_events, run.roles)}


def _fault_fields(run: RunModel, faults: Sequence[Fault]) -> dict[str, Any]:
    triggers = [fault for fault in run.faults if STEPS in fault.details]
    return {
        "connections": tuple(run.info.connections),
        "impossible": tuple(impossible_faults(run.nemesis)),
        "forced": tuple(node for fault in faults for node in _forced_nodes(fault)),
        "armed": tuple(pair for trigger in triggers for pair in awaited_by(trigger.details)),
        "interrupted": tuple(pair for trigger in triggers for pair in _fired(trigger)),
    }


def _forced_nodes(fault: Fault) -> list[str]:
    return [node for node in fault.names("targets") if fault.evidence_on(node).get(FORCED)]


def _event_roles(timed_events: Iterable[TimedEvent], roles: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    if len(set(roles.values())) < 2:
        return {}
    roles_by_event: defaultdict[str, set[str]] = defaultdict(set)
    for timed in timed_events:
        if timed.node in roles:
            roles_by_event[timed.event].add(roles[timed.node])
    return {event: tuple(sorted(names)) for event, names in roles_by_event.items()}


def _upper_quartile_s(sorted_ns: Sequence[int]) -> float | None:
    return _seconds(sorted_ns[len(sorted_ns) * 3 // 4]) if sorted_ns else None


def _undisturbed_failovers_s(failovers: Sequence[Failover]) -> dict[str, float]:
    """Returns the failover times that no other fault prolonged, and that did not wait for the healing, by fault id."""
    undisturbed = (row for row in failovers if not row.meanwhile and not row.after_healing)
    return {row.fault: row.failover_ms / 1000 for row in undisturbed if row.failover_ms}


def _played(episodes: Sequence[Episode], faults: Sequence[Fault], throughput: _Throughput) -> Iterator[Played]:
    """Yields the episodes that began. The run may have ended before the last ones."""
    # The retries of the fault f3 have the ids f3.2, f3.3 and so on. An idle fault has met no traffic.
    held = (fault for fault in faults if fault.effective and not (fault.is_idle or fault.lapse))
    effective = {fault.id.partition(".")[0]: fault for fault in held}
    for episode, period in zip(episodes, _periods(episodes, faults, throughput.main), strict=False):
        fault_ids = [fault.id for fault in episode.faults]
        is_complete = all(each in effective and not effective[each].deviation for each in fault_ids)
        outage = throughput.outage(period, effective[fault_ids[-1]]) if is_complete else None
        seconds = _seconds(max(0, period.length))
        labels = blamed_labels_of(episode)
        yield Played(episode.family, episode.name, seconds, is_complete, episode.choices, labels, outage)


def _periods(episodes: Sequence[Episode], faults: Sequence[Fault], main: Gap) -> list[Gap]:
    """Returns the time from the start of each episode until the next began, or the main phase ended."""
    requested_ns = {fault.id: fault.requested_ns for fault in faults}
    first_faults = [episode.faults[0].id for episode in episodes]
    starts_ns = [requested_ns[fault_id] for fault_id in first_faults if fault_id in requested_ns]
    return [Gap(*times_ns) for times_ns in pairwise([*starts_ns, main.end])]


def _election_times_ns(run: RunModel, main: Gap) -> list[int]:
    changes = (election.begin for group in run.groups.values() for election in group.elections)
    return sorted(time_ns for time_ns in changes if main.begin < time_ns <= main.end)


def _followers(run: RunModel) -> int:
    """Returns the number of followers in the smallest replication group."""
    sizes = [sum(map(_is_replica, group.timelines.values())) for group in run.groups.values()]
    return max(0, min(sizes, default=0) - 1)


def _is_replica(timeline: NodeTimeline) -> bool:
    return any(state.role in ("leader", "follower") for state in timeline.states)


def _leader_outages_s(faults: Iterable[Fault], main: Gap) -> tuple[float, ...]:
    """Returns how long those faults lasted that took only the leader away. A system without a leader has none."""
    outages = (fault for fault in faults if fault.variant in LEADER_VARIANTS and fault.effects & OUTAGES)
    return tuple(_seconds(Gap(*fault.surely_ns(main.end)).length) for fault in outages)


def _build(run: RunModel) -> str:
    tested = run.info.tested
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
