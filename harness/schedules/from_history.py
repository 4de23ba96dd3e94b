"""Extracts a script from a recorded history: the faults that took effect, and optionally the operations.

By default a fault lasts from when it was verified until its end was requested, or until the main phase ends. A fault
that waits for a trigger starts when it was requested, since it will wait again. `exact_script` is for the simulator,
where a script can repeat a run event for event.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from typing import Any

from raftstorm.checkers.events import LOAD, NOTE, EventType
from raftstorm.checkers.faults.crash_points import was_strict
from raftstorm.checkers.faults.fault_event import Action, FaultEvent, fault_events
from raftstorm.checkers.faults.outcomes import DEVIATION
from raftstorm.checkers.history import History
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Inject, Load, Note
from raftstorm.harness.nemesis.fault_arguments import DELAYED_DETAILS, STEPS
from raftstorm.harness.nemesis.method_fault import METHOD, MethodFault
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.nemesis.targets import LEADER
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.fault import IN_ROLE, stage_of
from raftstorm.harness.schedules.script import Change, Script, from_timetable

Roles = Callable[[int], Mapping[str, str]]
"""Maps a run time in nanoseconds to each node's role ("leader", "follower-1", ...). Empty if there was no leader."""


def script_from_history(
    history: History,
    *,
    begins_ns: int,
    ends_ns: int,
    operations: bool = False,
    roles: Roles = lambda time_ns: {},
    by_role: Callable[[str], bool] = lambda fault: True,
    requests: Mapping[str, Mapping[str, Any] | None] | None = None,
    start_at_request: bool = False,
) -> Script:
    """Builds a script from the history between `begins_ns` and `ends_ns`.

    Raises BadInput for a fault that cannot be replayed. A fault whose id is in `requests` keeps the details that the
    user wrote, including roles. In other faults that `by_role` selects, `roles` replace the node names.
    `start_at_request` starts each fault at the time it was requested rather than applied, which suits real nodes,
    where applying it takes time again."""
    begin_requests, end_requests = _request_times(history, Action.BEGIN), _request_times(history, Action.END)
    faults = []
    for event in _begun(history):
        request_ns = begin_requests.get(event.attempt, event.time)
        if event.time < begins_ns or request_ns >= ends_ns:
            continue
        if DEVIATION not in event.details and (written_by_user := (requests or {}).get(event.fault)):
            exact = written_by_user
        elif by_role(event.fault):
            exact = _on_leader_of_role(_details(event, roles(request_ns)), event)
        else:
            exact = _details(event, node_roles={})
        earliest_ns = max(request_ns, begins_ns)
        # A fault that was still being applied when the main phase ended is part of the run too.
        applied_ns = event.time if event.time < ends_ns else earliest_ns
        waits_for_trigger = not DELAYED_DETAILS.isdisjoint(exact)
        may_have_waited_in_vain = DEVIATION in event.details and event.type is EventType.OK  # as for a write to tear
        at_ns = earliest_ns if (start_at_request and not may_have_waited_in_vain) or waits_for_trigger else applied_ns
        healed_ns = min(end_requests.get(event.attempt, ends_ns), ends_ns)
        until_ns = max(healed_ns, applied_ns + 1)  # a fault must end after it begins
        at_s, until_s = (at_ns - begins_ns) / NS, (until_ns - begins_ns) / NS
        strict = cuts_power(event.kind, exact) and was_strict(event.details)
        faults.append(Span(at_s, until_s, _fault(event, exact, strict=strict)))
    scripted = _operations(history, begins_ns, ends_ns) if operations else ()
    return from_timetable(faults, _changes(history, begins_ns, ends_ns), scripted)


def _begun(history: History) -> Iterator[FaultEvent]:
    """Yields the beginning of each fault that took effect, was not verified, or was being applied when the run ended.

    The faults that a trigger injected are left out, because the trigger injects them again."""
    begins = [event for event in fault_events(history.nemesis, Action.BEGIN) if event.triggered_by is None]
    with_outcome = {event.attempt for event in begins if event.type is not EventType.INVOKE}
    for event in begins:
        if event.type is EventType.OK:
            yield event
        elif event.attempt not in with_outcome or (event.type is EventType.INFO and DEVIATION in event.details):
            with suppress(BadInput):  # some faults choose their targets only while they are applied
                _details(event, node_roles={})  # raises if the event has no targets
                yield event


def exact_script(history: History, *, begins_ns: int, ends_ns: int) -> Script:
    """Builds a script that repeats a simulated run whose main phase was planned from `begins_ns` to `ends_ns`.

    It includes the attempts that failed, because a refused membership change or a kill that found no file to damage has
    still changed the run."""
    begins = fault_events(history.nemesis, Action.BEGIN)
    failures = {event.attempt: event for event in begins if event.type is EventType.FAIL}
    end_requests = _request_times(history, Action.END)
    faults = []
    for event in begins:
        if event.type is not EventType.INVOKE or not begins_ns <= event.time < ends_ns:
            continue
        if event.attempt in failures:
            if not _has_acted(failures[event.attempt]):
                continue
            until_ns = failures[event.attempt].time  # so that the nemesis does not retry the attempt
        elif event.attempt in end_requests:
            # A repeating fault records its end when it notices the request, which must therefore arrive just before.
            until_ns = end_requests[event.attempt] - 1
        else:
            until_ns = ends_ns
        until_ns = max(min(until_ns, ends_ns), event.time + 1)
        at_s, until_s = (event.time - begins_ns) / NS, (until_ns - begins_ns) / NS
        faults.append(Span(at_s, until_s, _fault(event, _details(event, node_roles={}))))
    return from_timetable(faults, operations=_operations(history, begins_ns, ends_ns, _spread_read_modes(history)))


def _has_acted(failure: FaultEvent) -> bool:
    """Returns False for a failed attempt that had no target, or whose trigger never fired."""
    if failure.event.evidence is None:
        return False
    is_trigger = STEPS in failure.details
    first_step = failure.event.evidence.get(
        "begin", failure.event.evidence
    )  # older simulations stored it beside the undoing
    return not is_trigger or bool(first_step)


def _fault(event: FaultEvent, details: Mapping[str, Any], *, strict: bool = False) -> Inject:
    """Returns a fault that keeps the id which it has in the history."""
    note = f"{event.attempt} {event.variant}".strip()
    return Inject(event.kind, id=event.attempt, exact=details, strict=strict, note=note)


def _changes(history: History, begins_ns: int, ends_ns: int) -> Iterator[Change]:
    for event in history.nemesis:
        if event.f in (LOAD, NOTE) and event.fault is None and begins_ns <= event.time < ends_ns:
            command = Load(event.value["per_second"]) if event.f == LOAD else Note(event.value["text"])
            yield (event.time - begins_ns) / NS, command


def _request_times(history: History, action: Action) -> dict[str, int]:
    """Returns when this action was first requested for each fault."""
    times: dict[str, int] = {}
    for event in fault_events(history.nemesis, action):
        if event.type is EventType.INVOKE:
            times.setdefault(event.attempt, event.time)
    return times


def targets_of(fault: FaultEvent, node_roles: Mapping[str, str]) -> Mapping[str, Any] | None:
    """Returns the details that repeat an injection, or None if it has not recorded its targets."""
    with suppress(BadInput):
        return _on_leader_of_role(_details(fault, node_roles), fault)
    return None


def _details(event: FaultEvent, node_roles: Mapping[str, str]) -> Mapping[str, Any]:
    """Returns a fault's keys for a schedule, in which each node of `node_roles` is replaced by its role."""
    kind: Any = MethodFault if METHOD in event.details else plugins.load("fault", event.kind)
    if event.group is not None:  # use the roles within that group, whose keys have the form NODE@GROUP
        suffix = f"@{event.group}"
        in_group = {name.removesuffix(suffix): role for name, role in node_roles.items() if name.endswith(suffix)}
        node_roles = in_group or node_roles
    try:
        details = kind.to_schedule(event.details)
        # A fault on all nodes keeps their names, because roles would only make it wait for a leader. So does a kind
        # that must hit each node once (`stage_of`): after a change of leader, two roles could name the same node.
        if set(details.get("nodes", ())) == set(node_roles) or stage_of(kind):
            node_roles = {}
        verbatim = event.details["arguments"] if kind is MethodFault else {}  # the method would not understand a role
        return {name: _substitute_roles(value, node_roles) for name, value in details.items()} | verbatim
    except (KeyError, TypeError, ValueError) as error:
        raise BadInput(
            f"Event {event.event.index} cannot be replayed: it does not record the targets of the {event.kind} fault."
        ) from error


def _on_leader_of_role(details: Mapping[str, Any], event: FaultEvent) -> Mapping[str, Any]:
    """Makes a fault with a variant such as "leader@etcd" target that role's leader, rather than the recorded node.

    `_details` cannot do this, because status polls do not show the leader of such a role. Other faults stay the same.
    """
    variant, _, role = event.variant.partition(IN_ROLE)
    if not role or not variant.endswith(LEADER):
        return details
    leader = [f"{LEADER}{IN_ROLE}{role}"]
    replacements = {"nodes": leader, "groups": [leader]}
    return {name: replacements.get(name, value) for name, value in details.items()}


def _substitute_roles(value: Any, node_roles: Mapping[str, str]) -> Any:
    """Replaces node names with roles in one parameter of a fault."""
    if isinstance(value, list | tuple):
        return [_substitute_roles(part, node_roles) for part in value]
    return node_roles.get(value, value) if isinstance(value, str) else value


def _spread_read_modes(history: History) -> set[str]:
    """Returns the modes in which some process reads through several nodes.

    Such a client takes the nodes in turn, except for the reads that the load directs to a node. The history does not
    tell those apart, so an exact script names the node of each read."""
    routes = {(each.invoke.read, each.process, each.node) for each in history.operations if each.node}
    node_counts = Counter((mode, process) for mode, process, _ in routes)
    return {mode for (mode, _), count in node_counts.items() if mode and count > 1}


def _operations(
    history: History, begins_ns: int, ends_ns: int, spread_modes: Collection[str] = ()
) -> Iterator[Invocation]:
    for operation in history.operations:
        invoke = operation.invoke
        if begins_ns <= invoke.time < ends_ns:
            yield Invocation(
                f=invoke.f,
                key=invoke.key,
                value=invoke.value,
                read=invoke.read,
                time=invoke.time - begins_ns,
                process=operation.process,
                node=operation.node if invoke.read in spread_modes else None,
            )
