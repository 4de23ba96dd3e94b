"""Reads the timing and the node roles of a stored run, for `raftstorm replay` and `raftstorm schedule`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.fault_event import Action, fault_events
from raftstorm.checkers.history import History
from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.fault_arguments import role_of
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.schedules.from_history import Roles
from raftstorm.results.storage.run_info import Phase, RunInfo


def roles_in(statuses: Sequence[Mapping[str, Any]], nodes: Sequence[str], nemesis: Sequence[Event]) -> Roles:
    """Returns a function that gives each node's role at a time, according to the samples in status.jsonl.

    In a sharded system, it maps "NODE@GROUP" to "ROLE@GROUP" instead."""
    supporting = {each.get("node") for each in statuses if "tier" in each}
    groups = polled_groups(statuses, nemesis)

    def roles_at(time_ns: int) -> Mapping[str, str]:
        roles: dict[str, str] = {}
        for name, group in groups.items():
            members = [node for node in nodes if (node in group.timelines if name else node not in supporting)]
            terms = {state.node: state.term for state in group.claims_at(time_ns) if group.leaderships}
            # Without terms the first one counts, as it did for the fault that targeted "the leader" (`leader_of`).
            if leaders := [node for node in members if node in terms and terms[node] == max(terms.values())]:
                suffix = f"@{name}" if name else ""
                roles |= {node + suffix: role_of(node, leaders[0], members, leaders) + suffix for node in members}
        return roles

    return roles_at


def last_fault_start(history: History, before_ns: int) -> int:
    """Returns when the last fault that was requested before `before_ns` took effect, or 0."""
    begins = fault_events(history.nemesis, Action.BEGIN)
    requested = {event.attempt for event in begins if event.type is EventType.INVOKE and event.time < before_ns}
    return max((event.time for event in begins if event.type is EventType.OK and event.attempt in requested), default=0)


def main_phase(run: RunInfo, history: History, time_limit_s: float) -> tuple[int, int]:
    """Returns the start and end of the main phase in run time. The end never exceeds the time limit.

    A killed run may not have recorded its phases; it counts from its first operation.
    """
    phase = run.main_phase or Phase("main", history.operations[0].invoke.time if history.operations else 0)
    limit_ns = phase.begin + round(time_limit_s * NS)
    return phase.begin, min(phase.end or limit_ns, limit_ns)


def fault_period(run: RunInfo, history: History, experiment: Experiment) -> tuple[int, int]:
    """Returns the part of the run whose faults are repeated: the main phase, for as long as faults began in it."""
    begins_ns, ends_ns = main_phase(run, history, experiment.time_limit)
    if (main := run.phase("main")) is None:  # the run was killed
        ends_ns = min(ends_ns, (history.events[-1].time if history.events else 0) + NS)
    elif main.end and experiment.schedule is None:  # a random fault may find its target after the time limit
        ends_ns = max(ends_ns, last_fault_start(history, main.end))
    return begins_ns, ends_ns
