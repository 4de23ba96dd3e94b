"""Composes an episode from a state, a moment and a strike, each from a small table.

    state    what the cluster is in, and on which node the moment is awaited
    moment   at once, or when that node reaches a crash point, logs a line or changes its role (items.py lists them)
    strike   an action, and its *victim*: the watched node, the leader, the others, or all

A state is what an episode brings about. A *situation* is what an earlier run was going through when it saw a moment.

Every episode belongs to a *family*, and the families share a search's time equally (planner.py). A *simple* composition
crashes or stops the watched node, in a state in which the moment has been seen. Those are spread over several families,
and so get most of the early time. All others are *coincidences*, which have one family for each kind of moment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, product
from typing import Any, Final, NamedTuple

from raftstorm.checkers.crash_points import CrashPoint
from raftstorm.harness.exploring.real_search.avoidance import DISK_ERRORS
from raftstorm.harness.exploring.real_search.episodes import (
    ARMING_S,
    BRIEF_S,
    CRASH,
    FAILOVER,
    ISOLATE_LEADER,
    TRICKLE_RATE,
    RunContext,
    isolate,
    single_fault,
    strike,
    trigger,
)
from raftstorm.harness.exploring.real_search.items import Moment
from raftstorm.harness.exploring.real_search.log_events import LOG, POINT
from raftstorm.harness.exploring.real_search.reach import CATCH_UP, ELECTION, OUTAGE, START_UP, STEADY
from raftstorm.harness.exploring.real_search.schedule import Episode, Fault, Heal, Step, Steps
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.nemesis.targets import ALL, FOLLOWERS, LEADER, log_uniform
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, CALL_ACTIONS, DISK_CALLS

DELAY_S: Final = (0.0003, 0.02)
"""A line is often logged just before the step that it describes, so half of the strikes wait about this long."""
MAX_WAIT_S: Final = 4.0
"""An event follows its situation within this time, even in a system that fails over slowly."""
SETTLE_S: Final = 1.0
"""A trigger at a routine event fires within this time, and a cluster without load comes to rest."""
MAX_SKIPPED: Final = 2
"""A trigger may let up to this many occurrences of its event pass before it fires."""
REPLACEMENT_STRIKES: Final = 3
"""What a power failure loses is random, so an episode strikes this often where unsynced content replaces a file."""
CALL_STRIKES: Final = 3
"""An episode strikes this often between two calls, or within a request. On a busy machine a kill may miss the short
time between the calls, and which request a server is storing is a matter of chance."""
WRITES_AFTER_ERROR: Final = 3
"""A server gets the time for this many more writes, in which it builds on a failed one."""


class Setup(NamedTuple):
    """The steps of a state. The trigger is armed between its two parts."""

    before: Steps = ()
    after: Steps = ()


class State(NamedTuple):
    watched: str
    """The node on which the moment is awaited, as in a trigger's `node`."""
    subject: str
    clause: str
    """The subject and the clause are parts of the episode's name, such as "a node" and "as it restarts"."""
    situations: tuple[str, ...]
    """A moment can occur in this state if it has been seen in one of these."""
    setup: Callable[[RunContext], Setup]
    phase: str = ""
    """Ends the name of the family of this state's simple crash points. If it is empty, no composition is simple."""
    needs_leader: bool = False
    role: str = ""
    """The role that the state is about, unless it is about the replicas."""
    makes_calls: bool = False
    """True if the role is running and calls others, so that a line of its log may come between two calls."""


def _healthy(context: RunContext) -> Setup:
    return Setup()


def _election(context: RunContext) -> Setup:
    away = context.any_outage(LEADER)
    return Setup(after=[away, context.timing.failed_over, Heal(away)])


def _catching_up(context: RunContext) -> Setup:
    away = context.any_outage(context.any_follower(), ("kill", "partition", "power", "pause"))
    return Setup([away, *context.missed_writes()], [Heal(away)])


def _catching_up_after_restart(context: RunContext) -> Setup:
    """Servers keep entries in memory for a follower that lags, and some compact their log only when they stop."""
    away = context.any_outage(context.any_follower(), ("kill", "power", "terminate"))
    restart = Fault(context.rng.choice(("kill", "kill", "terminate")), ALL)
    return Setup([away, *context.missed_writes(), restart, Heal(restart), context.timing.served], [Heal(away)])


def _restarting(context: RunContext) -> Setup:
    away = context.any_outage(context.any_follower(), ("kill", "power", "terminate"))
    return Setup([away, context.timing.served], [Heal(away)])


def _restarting_in(role: str, context: RunContext) -> Setup:
    node = context.rng.choice([name for name, node_role in context.space.roles.items() if node_role == role])
    away = context.any_outage(node, ("kill", "power", "terminate"))
    return Setup([away], [Heal(away)])


def _behind(context: RunContext) -> Setup:
    """The replica returns only after the strike."""
    before, after = _catching_up(context)
    return Setup(before, [SETTLE_S, *after])


def _deposed(context: RunContext) -> Setup:
    return Setup([ISOLATE_LEADER, context.timing.served], [context.timing.elected, Heal(ISOLATE_LEADER)])


def _during(kind: str, context: RunContext) -> Setup:
    fault, duration_s = single_fault(kind, context)
    assert isinstance(fault, Fault)
    return Setup(after=[fault, duration_s, Heal(fault)])


OTHER_TIMES: Final = "at other times"
# fmt: off
HEALTHY: Final = State("follower", "a follower", "", (STEADY,), _healthy, OTHER_TIMES)
STATES: Final = (
    HEALTHY,
    State(LEADER, "the leader", "", (STEADY,), _healthy, OTHER_TIMES, needs_leader=True),
    State("any", "a node", "during an election", (ELECTION,), _election, "during an election", needs_leader=True),
    State(ABSENT, "a replica", "as it catches up with restarted peers", (CATCH_UP,), _catching_up_after_restart,
          "during catch-up"),
    State(ABSENT, "a replica", "as it catches up", (CATCH_UP, STEADY), _catching_up, "during catch-up"),
    State(ABSENT, "a node", "as it restarts", (START_UP,), _restarting, "during start-up"),
    State("any", "a node", "while a replica is behind", (STEADY, OUTAGE), _behind),
    State(ABSENT, "a deposed leader", "as it returns", (CATCH_UP, STEADY), _deposed, needs_leader=True),
)
# fmt: on
NODE: Final = "node"
OTHERS: Final = "others"
VICTIMS: Final = {NODE: "", LEADER: "the leader", OTHERS: "the other nodes", ALL: "all nodes"}


class Action(NamedTuple):
    verb: str
    calls: tuple[str, ...] = ()
    """The calls at which it is worth striking at the node that makes them."""
    victims: tuple[str, ...] = (NODE,)
    lasts: bool = False
    """True if the action must last until the other nodes have held an election. Other actions do their harm at once."""


ACTIONS: Final = {
    "power": Action("power off", DISK_CALLS, (NODE, LEADER, OTHERS, ALL)),
    "kill": Action("kill", DISK_CALLS, (NODE, LEADER, OTHERS, ALL)),
    "isolate": Action("isolate", victims=(NODE, LEADER, OTHERS), lasts=True),
    "pause": Action("pause", victims=(NODE, LEADER, OTHERS), lasts=True),
    "terminate": Action("shut down", victims=(NODE, LEADER)),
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
ANY_WRITE: Final = Moment(f"{POINT}write *", CrashPoint("write", "*"), frozenset({STEADY}), occurrences=0)
"""Whatever a server's files are called, most of its writes store a request."""
ROLE_CHANGES: Final = {"elected": "is elected", "step-down": "steps down"}
AT_ONCE: Final = "coincidence of two faults"
AT_CRASH_POINT: Final = "coincidence at a crash point"
AT_LOG_EVENT: Final = "coincidence at a log event"
AT_ROLE_CHANGE: Final = "change of role"
FAILOVER_IN_REQUEST: Final = "failover during a request"
ERROR_IN_REQUEST: Final = "disk error during a request"
COINCIDENCES: Final = (AT_ONCE, AT_CRASH_POINT, AT_LOG_EVENT, AT_ROLE_CHANGE, FAILOVER_IN_REQUEST, ERROR_IN_REQUEST)


def _action(name: str) -> Action:
    """The system's own faults are actions too."""
    return ACTIONS.get(name) or Action(f"inject {name} in")


class Composition(NamedTuple):
    state: State
    moment: Moment | None
    """None stands for at once."""
    action: str
    victim: str
    replicas: str = ""
    """Names the roles that "all" stands for, if the cluster has others too."""

    @property
    def choices(self) -> tuple[str, ...]:
        """Identifies the composition to the planner, by its state, moment, action and victim."""
        state, moment = f"{self.state.subject} {self.state.clause}".strip(), self.moment
        return state, moment.event if moment else "at once", self.action, self.victim

    @property
    def family(self) -> str:
        if self.moment is None:
            family_by_victim = {LEADER: FAILOVER, ALL: CRASH} if self.state is HEALTHY else {}
            return family_by_victim.get(self.victim, AT_ONCE)
        if self.is_in_request:
            return FAILOVER_IN_REQUEST if self.victim == LEADER else ERROR_IN_REQUEST
        if self.moment.event in ROLE_CHANGES:
            return AT_ROLE_CHANGE
        if self._is_between_calls:
            return f"crash between the calls of {self.state.role}"
        is_simple = self.victim == NODE and bool(self.state.phase)
        if self.moment.point is None:
            return "log event" if is_simple else AT_LOG_EVENT
        if not is_simple:
            return AT_CRASH_POINT
        if self.action in CALL_ACTIONS:
            # A healthy cluster makes this call too, so failing it just as a node returns is a coincidence.
            is_coincidence = STEADY in self.moment.situations and self.state.watched == ABSENT
            return AT_CRASH_POINT if is_coincidence else "disk error at a crash point"
        is_at_risk = self.moment.point.unsynced and not self.moment.completes_a_rename
        return "power failure with unsynced data" if is_at_risk else f"crash point {self.state.phase}"

    @property
    def _is_between_calls(self) -> bool:
        """True if the strike kills a service at a log line, which may come between two of its calls to others."""
        is_line = self.moment is not None and self.moment.event.startswith(LOG)
        return is_line and self.state.makes_calls and (self.action, self.victim) == ("kill", NODE)

    @property
    def is_in_request(self) -> bool:
        """True if the strike is about the one request that a follower of a healthy cluster is storing."""
        return self.moment is ANY_WRITE and (self.victim == LEADER or self.action in DISK_ERRORS)

    @property
    def priority(self) -> tuple[int, ...]:
        """A sort key for equally new compositions.

        A disk error is best at a write, and at a frequent moment. So is a kill between two calls, which is meant to
        interrupt a request. Any other crash is best at a rare moment."""
        if self.moment is None:
            return ()
        if self.moment.point is not None and self.action in CALL_ACTIONS:
            return self.moment.point.call != "write", -self.moment.occurrences
        return (-self.moment.occurrences,) if self._is_between_calls else self.moment.crash_order

    @property
    def name(self) -> str:
        """Words such as "pause the leader", or "kill a node when it is elected during an election"."""
        state, verb = self.state, _action(self.action).verb
        victims = VICTIMS | ({ALL: f"all nodes of {self.replicas}"} if self.replicas else {})
        if self.moment is None:
            victim = "the followers" if self.victim == OTHERS else victims[self.victim]
            when = f"after {state.subject} was away" if state.watched == ABSENT else state.clause
            return f"{verb} {victim} {when}".strip()
        if self.victim == NODE:
            victim, subject = state.subject, "it"
        else:
            victim, subject = victims[self.victim], state.subject
        return f"{verb} {victim} when {subject} {_predicate(self.moment)} {state.clause}".strip()

    def episode(self, context: RunContext) -> Episode:
        steps = self._strike_once(context)
        if self.moment is not None and self.moment.replaces_a_file:
            steps *= REPLACEMENT_STRIKES
        elif self._is_between_calls:
            steps = [*steps, context.timing.served, SETTLE_S] * (CALL_STRIKES - 1) + steps
        elif self.is_in_request:
            steps = self._strike_requests(context)
        return Episode(self.family, self.name, steps, self.choices, self._aim())

    def _strike_requests(self, context: RunContext) -> list[Step]:
        """Strikes several requests under a very low load, so that no other request or compaction hides the damage."""
        background = context.background
        can_slow_down = background.rate > TRICKLE_RATE
        if can_slow_down:
            context = context.with_background(background._replace(max_rate=TRICKLE_RATE, is_idle=False))
        steps = self._strike_once(context)
        for _ in range(CALL_STRIKES - 1):
            steps += [context.timing.ready, *self._strike_once(context)]
        return [Load(context.background.rate), *steps, Load(background.rate)] if can_slow_down else steps

    def _strike_once(self, context: RunContext) -> list[Step]:
        before, after = self.state.setup(context)
        if self.moment is None:
            fault, until = self._fault_at_once(context), self._until(context)
            # If the state is about an absent node, that node returns before the strike. Otherwise the strike is first.
            steps = [*after, fault, *until] if self.state.watched == ABSENT else [fault, *after, *until]
        else:
            fault = self._trigger(self.moment, context)
            # An election, a start-up or a fault ends with the state's steps, so a long wait after them is in vain.
            situation_continues = STEADY in self.state.situations or CATCH_UP in self.state.situations
            wait_s = min(context.timing.outage_s + 0.5, MAX_WAIT_S) if situation_continues else SETTLE_S
            fired = Condition(fired=True, timeout_s=wait_s)
            steps = [fault, ARMING_S, *after, fired] if after else [fault, fired]
        return [*before, *self._with_load([*steps, Heal(fault)], context)]

    def _aim(self) -> tuple[str, str] | None:
        """Returns the exact and the more general label of a strike at a moment (avoidance.py)."""
        if self.moment is None:
            return None
        general = self.moment
        if general.point is not None and general.point.unsynced:
            general = general._replace(point=CrashPoint(general.point.call, general.point.path))
        return f"{self.action} when a node {_predicate(self.moment)}", f"any strike when a node {_predicate(general)}"

    def _with_load(self, steps: Steps, context: RunContext) -> Steps:
        """Returns the steps with a change of load around them, if the run's `Background` calls for one."""
        background = context.background
        # If the state has no election, start-up or catch-up, it takes requests to bring a moment about.
        needs_requests = self.moment is not None and {*self.state.situations} <= {STEADY, OUTAGE}
        if background.is_idle:
            quiet = Load(TRICKLE_RATE if needs_requests else 0)
            return [quiet, SETTLE_S, *steps, SETTLE_S, Load(background.rate), SETTLE_S]
        if needs_requests and TRICKLE_RATE < background.rate < background.full_rate:
            # Under a light load, a moment such as a snapshot would seldom come in time.
            return [Load(background.full_rate), *steps, Load(background.rate)]
        return steps

    def _fault_at_once(self, context: RunContext) -> Fault:
        kind = AT_ONCE_KINDS[self.action]
        if kind != ISOLATE_LEADER.kind:
            return Fault(kind, FOLLOWERS if self.victim == OTHERS else self.victim)
        return ISOLATE_LEADER if self.victim == LEADER else isolate(*context.followers)

    def _until(self, context: RunContext) -> Steps:
        """Returns what to wait for before a fault that was injected at once is healed."""
        if self.victim == LEADER:
            return [context.timing.failed_over]
        return [context.timing.outage_s] if _action(self.action).lasts else []

    def _trigger(self, moment: Moment, context: RunContext) -> Fault:
        keys: dict[str, Any] = {"node": self.state.watched, "target": self.victim}
        event = moment.event
        if moment is ANY_WRITE:
            if self.action in DISK_ERRORS:  # successive writes may store records of different kinds
                keys["skip"] = context.rng.randint(0, MAX_SKIPPED)
        elif moment.point is not None:
            event, keys["points"] = POINT.strip(), [str(moment.point)]
            may_not_recur = moment.replaces_a_file or moment.completes_a_rename
            if moment.point.unsynced and not may_not_recur:
                # The later the sync, the more may depend on the unsynced change.
                keys["skip"] = context.rng.randint(0, MAX_SKIPPED)
        elif context.rng.random() < 0.5:  # a log line or a change of role; see DELAY_S
            keys["after"] = round(log_uniform(context.rng, *DELAY_S), 4)
        seconds = context.timing.outage_s if _action(self.action).lasts or self.victim == LEADER else BRIEF_S
        steps = [strike(event, self.action, seconds, **keys)]
        if self.action in DISK_ERRORS and "kill" in context.space.actions:
            # What a server has made of an error shows when it next reads its files, unless it has replaced them.
            delay_s = min(WRITES_AFTER_ERROR / max(context.timing.writes_per_s, 1.0), SETTLE_S)
            steps.append(strike(APPLIED, "kill", after=round(delay_s, 3)))
        return trigger(*steps)


def _predicate(moment: Moment) -> str:
    """Returns the words that follow "when a node" in a name, such as "is elected"."""
    if moment is ANY_WRITE:
        return "stores a request"
    if moment.point is not None:
        things = "".join(f" (unsynced: {thing})" for thing in moment.point.unsynced)
        return f"is about to {moment.point.call} {moment.point.path}{things}"
    return ROLE_CHANGES.get(moment.event) or f'logs "{moment.event.removeprefix(LOG)}"'


def _applies(action: str, victim: str, moment: Moment, state: State) -> bool:
    """Returns whether a strike at this moment tests something that no other composition does."""
    if victim == state.watched:  # the victim NODE already stands for the watched node
        return False
    if moment.point is None:
        return action not in CALL_ACTIONS
    if moment.completes_a_rename:  # a power failure there is like one at the rename
        return action == "kill"
    if moment.point.unsynced:  # only a power failure on that node loses it
        return action == "power" and victim == NODE
    return victim != NODE or moment.point.call in _action(action).calls


def _states(context: RunContext) -> Iterator[State]:
    """Yields the states of the table, and one for each kind of fault, which may start a task such as a compaction."""
    table = (HEALTHY,) if context.is_application else STATES
    yield from (state for state in table if context.followers or not state.needs_leader)
    for kind in context.space.kinds:
        if kind not in context.space.staged_kinds:
            yield State("any", "a node", f"during {kind}", (kind,), partial(_during, kind), OTHER_TIMES)


def _states_of_roles(context: RunContext) -> Iterator[State]:
    """Yields the states of the roles whose nodes are neither leaders nor followers, in a cluster of several."""
    space = context.space
    callers = {caller for caller, _ in space.dependencies}
    roles = space.supporting_roles if context.followers else dict.fromkeys(space.roles.values())
    for role in roles:
        state = State(role, role, "", (STEADY, CATCH_UP, OUTAGE), _healthy, OTHER_TIMES, role=role)
        yield state._replace(makes_calls=role in callers)
        if role in space.supporting_roles:
            restart = partial(_restarting_in, role)
            yield State(ABSENT, role, "as it restarts", (START_UP,), restart, "during start-up", role=role)


def _can_occur(moment: Moment, state: State, context: RunContext) -> bool:
    """Returns whether a moment has been seen in a state's situations, and on the nodes that it watches."""
    if moment.situations.isdisjoint(state.situations):
        return False
    if state.role:
        return moment.event not in ROLE_CHANGES and (state.role in moment.roles or not moment.roles)
    if state is HEALTHY and context.space.roles and not context.followers:  # `_states_of_roles` covers these replicas
        return False
    only_in_supporting_roles = bool(moment.roles) and moment.roles.issubset(context.space.supporting_roles)
    return state.watched == "any" or not only_in_supporting_roles


def compositions(context: RunContext, moments: list[Moment]) -> Iterator[Composition]:
    """Yields the compositions that suit the cluster, in the order of the tables."""
    victims = VICTIMS.keys() if context.followers else {NODE, ALL}
    replicas = ""
    if context.space.supporting_roles:
        replicas = " and ".join(dict.fromkeys(context.space.roles[node] for node in context.replicas))
    for each in chain(_at_once(context), _in_requests(context, moments), _at_moments(context, moments)):
        if each.victim in victims:
            yield each._replace(replicas=replicas)


def _at_once(context: RunContext) -> Iterator[Composition]:
    for state, action in product(_states(context), AT_ONCE_KINDS):
        if STEADY in state.situations and state.watched != LEADER:
            yield from (Composition(state, None, action, each) for each in ACTIONS[action].victims if each != NODE)


def _in_requests(context: RunContext, moments: list[Moment]) -> Iterator[Composition]:
    if context.followers and any(moment.point and moment.point.call == "write" for moment in moments):
        for action in context.space.actions:
            for victim in _action(action).victims:
                composition = Composition(HEALTHY, ANY_WRITE, action, victim)
                if composition.is_in_request:
                    yield composition


def _at_moments(context: RunContext, moments: list[Moment]) -> Iterator[Composition]:
    for moment, state in product(moments, [*_states(context), *_states_of_roles(context)]):
        if not _can_occur(moment, state, context):
            continue
        for action, kind in context.space.actions.items():
            if not state.role or context.space.can_target(kind, state.role):
                victims = [each for each in _action(action).victims if _applies(action, each, moment, state)]
                yield from (Composition(state, moment, action, victim) for victim in victims)
