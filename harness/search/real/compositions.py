"""Generates episodes such as "kill the leader when a replica is about to sync wal as it catches up", from four parts:

    state    what the cluster is put through, and which node is watched    a replica, as it catches up
    event    a crash point, log line or change of role on that node        about to sync wal
    action   one of ACTIONS                                                kill
    victim   the watched node, the leader, the others, or all              the leader

The steps of that episode are:

1. the state's steps `before`: take a replica away, and let it miss writes (a state calls such a node ABSENT);
2. arm a trigger, which will perform the action at the event;
3. the state's steps `after`: bring the replica back;
4. wait until the trigger has fired, and heal it.

That is a `TriggeredFault`. An `ImmediateFault` waits for no event. `compositions`, at the end, lists both.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Final, NamedTuple

from raftstorm.checkers.faults.crash_points import CrashPoint
from raftstorm.harness.episodes.context import (
    ARMING_S,
    BRIEF_S,
    ISOLATE_LEADER,
    TRICKLE_RATE,
    RunContext,
    isolate,
    trigger,
    trigger_step,
)
from raftstorm.harness.episodes.labels import DISK_ERRORS
from raftstorm.harness.episodes.table import CRASH, FAILOVER
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.program import Episode, ProgramStep, Sleep, Steps, Until
from raftstorm.harness.nemesis.targets import ALL, FOLLOWERS, LEADER, log_uniform
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, CALL_ACTIONS, DISK_CALLS
from raftstorm.harness.search.real.items import AwaitedEvent
from raftstorm.harness.search.real.log_events import LOG, POINT
from raftstorm.harness.search.real.situations import CATCH_UP, OUTAGE, STEADY
from raftstorm.harness.search.real.states import (
    HEALTHY,
    SETTLE_S,
    State,
    can_occur,
    replica_states,
    role_states,
)

ACTION_DELAY_RANGE_S: Final = (0.0003, 0.02)
"""A line is often logged just before the step that it describes, so half of the triggers wait about this long."""
MAX_WAIT_S: Final = 4.0
"""An event follows its situation within this time, even in a system that fails over slowly."""
MAX_SKIPPED: Final = 2
"""A trigger may let up to this many occurrences of its event pass before it fires."""
REPLACEMENT_REPEATS: Final = 3
"""What a power failure loses is random, so an episode acts this often where unsynced content replaces a file."""
REQUEST_REPEATS: Final = 3
"""An episode that tries to interrupt a request acts this often. On a busy machine the action may come too late, and
which request it hits is a matter of chance."""
WRITES_AFTER_ERROR: Final = 3
"""After a disk error, a server runs for this many more writes, which may build on the failed write."""

# The victims, besides LEADER and ALL.
WATCHED: Final = "node"
OTHERS: Final = "others"


class Action(NamedTuple):
    verb: str
    disk_calls: tuple[str, ...] = ()
    """The disk calls at which this action is worth performing on the calling node."""
    victims: tuple[str, ...] = (WATCHED,)
    lasts: bool = False
    """True if the action must last until the other nodes have held an election. Other actions do their harm at once."""


ACTIONS: Final = {
    "power": Action("power off", DISK_CALLS, (WATCHED, LEADER, OTHERS, ALL)),
    "kill": Action("kill", DISK_CALLS, (WATCHED, LEADER, OTHERS, ALL)),
    "isolate": Action("isolate", victims=(WATCHED, LEADER, OTHERS), lasts=True),
    "pause": Action("pause", victims=(WATCHED, LEADER, OTHERS), lasts=True),
    "terminate": Action("shut down", victims=(WATCHED, LEADER)),
    "hold": Action("hold a connection to", lasts=True),
    "eio": Action("return EIO to", ("sync", "write", "rename", "create")),
    "enospc": Action("return ENOSPC to", ("write", "create")),
    "stall": Action("stall the disk of", ("sync",), lasts=True),
}
AT_ONCE_KINDS: Final = {
    "isolate": "partition",
    "kill": "kill",
    "pause": "pause",
    "power": "power",
    "terminate": "terminate",
}
"""The kind of fault behind each action that needs no trigger. A calibration fails over in this order."""
ANY_WRITE: Final = AwaitedEvent(f"{POINT}write *", CrashPoint("write", "*"), frozenset({STEADY}), occurrences=0)
"""The event at which a node stores a request. Whatever its files are called, most writes to them do that."""
ROLE_CHANGES: Final = {"elected": "is elected", "step-down": "steps down"}

# Every episode belongs to a *family*, and the families share a search's time equally. Simple faults are spread over
# many families, and so get most of the time. Unlikely combinations share these few.
AT_ONCE: Final = "coincidence of two faults"
AT_CRASH_POINT: Final = "coincidence at a crash point"
AT_LOG_EVENT: Final = "coincidence at a log event"
AT_ROLE_CHANGE: Final = "change of role"
FAILOVER_IN_REQUEST: Final = "failover during a request"
ERROR_IN_REQUEST: Final = "disk error during a request"
COINCIDENCES: Final = (AT_ONCE, AT_CRASH_POINT, AT_LOG_EVENT, AT_ROLE_CHANGE, FAILOVER_IN_REQUEST, ERROR_IN_REQUEST)


def _action(name: str) -> Action:
    """Returns an action of the table, or else one for a fault that the tested system defines."""
    return ACTIONS.get(name) or Action(f"inject {name} in")


def _with_load(steps: Steps, context: RunContext, *, needs_requests: bool) -> Steps:
    """Returns the steps of a fault with a change of load around them, if the run's background calls for one."""
    background = context.background
    if background.is_idle:
        quiet_rate = TRICKLE_RATE if needs_requests else 0
        return [Load(quiet_rate), Sleep(SETTLE_S), *steps, Sleep(SETTLE_S), Load(background.rate), Sleep(SETTLE_S)]
    is_light_load = TRICKLE_RATE < background.rate < background.full_rate
    if needs_requests and is_light_load:  # an event such as a snapshot would seldom come in time
        return [Load(background.full_rate), *steps, Load(background.rate)]
    return steps


def _describe(awaited: AwaitedEvent, *, with_unsynced: bool = True) -> str:
    """Returns the words that follow "when a node" in a name, such as "is elected"."""
    if awaited is ANY_WRITE:
        return "stores a request"
    if awaited.event in ROLE_CHANGES:
        return ROLE_CHANGES[awaited.event]
    if awaited.point is None:
        return f'logs "{awaited.event.removeprefix(LOG)}"'
    text = f"is about to {awaited.point.call} {awaited.point.path}"
    if with_unsynced:
        text += "".join(f" (unsynced: {change})" for change in awaited.point.unsynced)
    return text


class ImmediateFault(NamedTuple):
    state: State
    action: str
    victim: str
    all_nodes: str
    """What the name calls the victim ALL, such as "all nodes of api"."""

    @property
    def choices(self) -> tuple[str, ...]:
        return self.state.name, "at once", self.action, self.victim

    @property
    def family(self) -> str:
        if self.state is HEALTHY and self.victim == LEADER:
            return FAILOVER
        if self.state is HEALTHY and self.victim == ALL:
            return CRASH
        return AT_ONCE

    @property
    def priority(self) -> tuple[int, ...]:
        """A sort key, by which immediate faults come before all triggered ones."""
        return ()

    @property
    def name(self) -> str:
        """Words such as "pause the leader after a replica was away"."""
        victims = {LEADER: "the leader", OTHERS: "the followers", ALL: self.all_nodes}
        when = f"after {self.state.subject} was away" if self.state.watched == ABSENT else self.state.clause
        return f"{ACTIONS[self.action].verb} {victims[self.victim]} {when}".strip()

    def episode(self, context: RunContext) -> Episode:
        before, after = self.state.setup(context)
        fault = self._fault(context)
        returns_before_fault = self.state.watched == ABSENT
        steps = [*after, fault] if returns_before_fault else [fault, *after]
        if self.victim == LEADER:
            steps.append(context.timing.failed_over)
        elif ACTIONS[self.action].lasts:
            steps.append(Sleep(context.timing.outage_s))
        with_fault = _with_load([*steps, Heal(fault.id)], context, needs_requests=False)
        return Episode(self.name, (*before, *with_fault), family=self.family, choices=self.choices)

    def _fault(self, context: RunContext) -> Inject:
        kind = AT_ONCE_KINDS[self.action]
        if kind == ISOLATE_LEADER.kind:
            return ISOLATE_LEADER if self.victim == LEADER else isolate(*context.followers)
        variant = FOLLOWERS if self.victim == OTHERS else self.victim
        return Inject(kind, variant)


class TriggeredFault(NamedTuple):
    state: State
    awaited: AwaitedEvent
    action: str
    victim: str
    all_nodes: str

    @property
    def choices(self) -> tuple[str, ...]:
        return self.state.name, self.awaited.event, self.action, self.victim

    @property
    def name(self) -> str:
        """Words such as "kill a node when it is elected during an election"."""
        verb = _action(self.action).verb
        event = f"{_describe(self.awaited)} {self.state.clause}".strip()
        if self.victim == WATCHED:
            return f"{verb} {self.state.subject} when it {event}"
        victims = {LEADER: "the leader", OTHERS: "the other nodes", ALL: self.all_nodes}
        return f"{verb} {victims[self.victim]} when {self.state.subject} {event}"

    @property
    def _is_between_service_calls(self) -> bool:
        """True if a service is killed at a log line, which may come between two of its calls to other services."""
        kills_watched_node = self.action == "kill" and self.victim == WATCHED
        return kills_watched_node and self.state.makes_calls and self.awaited.event.startswith(LOG)

    @property
    def family(self) -> str:
        """The first case that applies decides."""
        state, awaited = self.state, self.awaited
        is_simple = self.victim == WATCHED and state.phase is not None  # only the usual states have a phase
        if awaited is ANY_WRITE:
            return FAILOVER_IN_REQUEST if self.victim == LEADER else ERROR_IN_REQUEST
        if awaited.event in ROLE_CHANGES:
            return AT_ROLE_CHANGE

        # At a log line
        if self._is_between_service_calls:
            return f"crash between the calls of {state.role}"
        if awaited.point is None:
            return "log event" if is_simple else AT_LOG_EVENT

        # At a crash point
        if not is_simple:
            return AT_CRASH_POINT
        if self.action in CALL_ACTIONS:  # the disk call fails or stalls
            # If a healthy cluster makes this call too, failing it just as a node returns is a coincidence.
            is_coincidence = STEADY in awaited.situations and state.watched == ABSENT
            return AT_CRASH_POINT if is_coincidence else "disk error at a crash point"
        if awaited.has_data_at_risk:
            return "power failure with unsynced data"
        return f"crash point {state.phase}"  # such as "crash point during start-up"

    @property
    def priority(self) -> tuple[int, ...]:
        """A sort key for the untried faults of a family. The lowest is played first."""
        frequent_first = -self.awaited.occurrences
        if self.awaited.point is not None and self.action in CALL_ACTIONS:
            writes_first = 0 if self.awaited.point.call == "write" else 1
            return writes_first, frequent_first
        if self._is_between_service_calls:  # the kill is meant to interrupt a request
            return (frequent_first,)
        return self.awaited.crash_order

    def episode(self, context: RunContext) -> Episode:
        this_action = f"{self.action} when a node {_describe(self.awaited)}"
        any_action = f"any action when a node {_describe(self.awaited, with_unsynced=False)}"
        steps = tuple(self._steps(context))
        labels = (this_action, any_action)
        return Episode(self.name, steps, family=self.family, choices=self.choices, trigger_labels=labels)

    def _steps(self, context: RunContext) -> list[ProgramStep]:
        """Acts once, or several times where the effect is a matter of chance."""
        if self.awaited is ANY_WRITE:
            return self._interrupt_requests(context)
        once = self._inject_once(context)
        if self.awaited.replaces_a_file:
            return once * REPLACEMENT_REPEATS
        if self._is_between_service_calls:
            with_recovery: list[ProgramStep] = [*once, context.timing.served, Sleep(SETTLE_S)]
            return with_recovery * (REQUEST_REPEATS - 1) + once
        return once

    def _interrupt_requests(self, context: RunContext) -> list[ProgramStep]:
        """Interrupts several requests under a very low load, so that no other request or compaction hides the harm."""
        usual_rate = context.background.rate
        must_lower_load = usual_rate > TRICKLE_RATE
        if must_lower_load:
            context = context.with_background(context.background._replace(max_rate=TRICKLE_RATE, is_idle=False))
        steps = self._inject_once(context)
        for _ in range(REQUEST_REPEATS - 1):
            steps += [context.timing.ready, *self._inject_once(context)]
        return [Load(TRICKLE_RATE), *steps, Load(usual_rate)] if must_lower_load else steps

    def _inject_once(self, context: RunContext) -> list[ProgramStep]:
        situations = set(self.state.situations)
        # If the state has no election, start-up or catch-up, it takes requests to bring the event about.
        needs_requests = situations <= {STEADY, OUTAGE}
        # Any other situation is over when the state's steps end, so a long wait would be in vain.
        may_fire_late = STEADY in situations or CATCH_UP in situations
        timeout_s = min(context.timing.outage_s + 0.5, MAX_WAIT_S) if may_fire_late else SETTLE_S

        before, after = self.state.setup(context)
        fault = self._trigger(context)
        steps: list[ProgramStep] = [fault]
        if after:
            steps += [Sleep(ARMING_S), *after]
        steps += [Until(fired=True, timeout_s=timeout_s), Heal(fault.id)]
        return [*before, *_with_load(steps, context, needs_requests=needs_requests)]

    def _trigger(self, context: RunContext) -> Inject:
        awaits_election = _action(self.action).lasts or self.victim == LEADER
        seconds = context.timing.outage_s if awaits_election else BRIEF_S
        step = trigger_step(self.awaited.event, self.action, seconds, node=self.state.watched, target=self.victim)

        # When exactly it fires
        if self.awaited is ANY_WRITE:
            if self.action in DISK_ERRORS:  # successive writes may store records of different kinds
                step["skip"] = context.rng.randint(0, MAX_SKIPPED)
        elif self.awaited.point is not None:
            step |= {"on": POINT.strip(), "points": [str(self.awaited.point)]}
            # The later the action, the more may depend on the unsynced data. But a file may be replaced only once.
            if self.awaited.has_data_at_risk and not self.awaited.replaces_a_file:
                step["skip"] = context.rng.randint(0, MAX_SKIPPED)
        elif context.rng.random() < 0.5:  # at a log line or a change of role
            step["after"] = round(log_uniform(context.rng, *ACTION_DELAY_RANGE_S), 4)

        if self.action in DISK_ERRORS and "kill" in context.space.actions:
            # A restart makes the server read its files, which shows any damage from the error.
            delay_s = min(WRITES_AFTER_ERROR / max(context.timing.writes_per_s, 1.0), SETTLE_S)
            return trigger(step, trigger_step(APPLIED, "kill", after=round(delay_s, 3)))
        return trigger(step)


Composition = ImmediateFault | TriggeredFault


def compositions(context: RunContext, awaited_events: list[AwaitedEvent]) -> Iterator[Composition]:
    """Yields the faults that suit the cluster, in the order of the tables."""
    all_nodes = "all nodes"
    if len(context.replicas) == 1:  # as the survey names it, so that avoiding one episode avoids both
        all_nodes = context.role.name if context.space.roles else "the server"
    elif context.space.supporting_roles:
        replica_roles = dict.fromkeys(context.space.roles[node] for node in context.replicas)
        all_nodes = f"all nodes of {' and '.join(replica_roles)}"
    yield from _immediate_faults(context, all_nodes)
    has_seen_a_write = any(awaited.point and awaited.point.call == "write" for awaited in awaited_events)
    if context.followers and has_seen_a_write:
        yield from _faults_in_requests(context, all_nodes)
    for awaited, state in product(awaited_events, [*replica_states(context), *role_states(context)]):
        if can_occur(awaited, state, context):
            yield from _faults_at(awaited, state, context, all_nodes)


def _victims(action: str, context: RunContext) -> list[str]:
    has_leader = bool(context.followers)
    return [victim for victim in _action(action).victims if has_leader or victim in (WATCHED, ALL)]


def _immediate_faults(context: RunContext, all_nodes: str) -> Iterator[ImmediateFault]:
    # An immediate fault watches no node, so the state that watches the leader would only repeat HEALTHY.
    states = [state for state in replica_states(context) if STEADY in state.situations and state.watched != LEADER]
    for state, action in product(states, AT_ONCE_KINDS):
        for victim in _victims(action, context):
            if victim != WATCHED:
                yield ImmediateFault(state, action, victim, all_nodes)


def _faults_in_requests(context: RunContext, all_nodes: str) -> Iterator[TriggeredFault]:
    """Yields the failovers and the disk errors that come just as a follower stores a request."""
    for action in context.space.actions:
        for victim in _victims(action, context):
            if victim == LEADER or action in DISK_ERRORS:
                yield TriggeredFault(HEALTHY, ANY_WRITE, action, victim, all_nodes)


def _faults_at(awaited: AwaitedEvent, state: State, context: RunContext, all_nodes: str) -> Iterator[TriggeredFault]:
    for action, kind in context.space.actions.items():
        if state.role and not context.space.can_target(kind, state.role):
            continue
        for victim in _victims(action, context):
            if _is_worthwhile(action, victim, awaited, state):
                yield TriggeredFault(state, awaited, action, victim, all_nodes)


def _is_worthwhile(action: str, victim: str, awaited: AwaitedEvent, state: State) -> bool:
    """Returns whether a fault at this event tests something that no other fault does."""
    if victim == state.watched:  # such as the leader, for which the victim WATCHED already stands
        return False
    if awaited.point is None:  # there is no disk call that could fail or stall
        return action not in CALL_ACTIONS
    if awaited.completes_a_rename:  # a power failure would have the same effect as at the rename itself
        return action == "kill"
    if awaited.point.unsynced:  # only a power failure on the same node loses the unsynced change
        return action == "power" and victim == WATCHED
    return victim != WATCHED or awaited.point.call in _action(action).disk_calls
