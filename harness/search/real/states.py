"""The states that an episode can put a cluster in, such as an election, in order to inject faults during them.

Each `State` has a function that returns the steps that bring it about (nemesis/program.py), and names a node to watch.
compositions.py adds a trigger, which acts when the watched node reaches some *event*, such as a log line.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.roles import Has, Role
from raftstorm.harness.episodes.context import ISOLATE_LEADER, RunContext, single_fault
from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.program import Sleep, Steps
from raftstorm.harness.nemesis.targets import ALL, LEADER
from raftstorm.harness.plugins.node.trigger_steps import ABSENT
from raftstorm.harness.search.real.items import AwaitedEvent
from raftstorm.harness.search.real.log_events import STATUS_EVENTS
from raftstorm.harness.search.real.situations import CATCH_UP, ELECTION, OUTAGE, START_UP, STEADY

SETTLE_S: Final = 1.0
"""A trigger at a routine event fires within this time, and a cluster without load comes to rest."""


class Setup(NamedTuple):
    """The steps that bring a state about: those before the trigger is armed, and those after."""

    before: Steps = ()
    after: Steps = ()


class State(NamedTuple):
    watched: str
    """The node to watch, as in a trigger's `node`. ABSENT is the node that `setup` has taken away."""
    subject: str
    clause: str
    """The subject and the clause are parts of the episode's name, such as "a node" and "as it restarts"."""
    situations: tuple[str, ...]
    """An event can occur in this state if an earlier run has seen it in one of these situations (situations.py)."""
    setup: Callable[[RunContext], Setup]
    phase: str | None = None
    """Completes the name of a family of episodes, as in "crash point during start-up". An unusual state has no such
    family, and so gets less of the search's time."""
    needs: Has = Has.NOTHING
    role: str | None = None
    """The role of the watched node, such as "worker". None for the replicas."""
    makes_calls: bool = False
    """True if the role is running and calls other roles, so that a line of its log may come between two calls."""

    @property
    def name(self) -> str:
        return f"{self.subject} {self.clause}".strip()


def _healthy(context: RunContext) -> Setup:
    return Setup()


def _election(context: RunContext) -> Setup:
    away = context.any_outage(LEADER)
    return Setup(after=[away, context.timing.failed_over, Heal(away.id)])


def _catching_up(context: RunContext) -> Setup:
    away = context.any_outage(context.any_follower(), ("kill", "partition", "power", "pause"))
    return Setup([away, *context.missed_writes()], [Heal(away.id)])


def _catching_up_after_restart(context: RunContext) -> Setup:
    """The restart makes the peers drop the entries that they keep in memory for a lagging follower. Some servers also
    compact their log only when they stop."""
    away = context.any_outage(context.any_follower(), ("kill", "power", "terminate"))
    restart = Inject(context.rng.choice(("kill", "kill", "terminate")), ALL)
    return Setup([away, *context.missed_writes(), restart, Heal(restart.id), context.timing.served], [Heal(away.id)])


def _restarting(context: RunContext) -> Setup:
    away = context.any_outage(context.any_follower(), ("kill", "power", "terminate"))
    return Setup([away, context.timing.served] if context.role.has(Has.REPLICAS) else [away], [Heal(away.id)])


def _in_role(role: Role, setup: Callable[[RunContext], Setup]) -> Callable[[RunContext], Setup]:
    return lambda context: setup(context.in_role(role))


def _behind(context: RunContext) -> Setup:
    """The replica returns only after the fault."""
    before, after = _catching_up(context)
    return Setup(before, [Sleep(SETTLE_S), *after])


def _deposed(context: RunContext) -> Setup:
    return Setup([ISOLATE_LEADER, context.timing.served], [context.timing.elected, Heal(ISOLATE_LEADER.id)])


def _during(kind: str, context: RunContext) -> Setup:
    fault, duration = single_fault(kind, context)
    assert isinstance(fault, Inject)
    return Setup(after=[fault, duration, Heal(fault.id)])


OTHER_TIMES: Final = "at other times"
# fmt: off
HEALTHY: Final = State("follower", "a follower", "", (STEADY,), _healthy, OTHER_TIMES)
STATES: Final = (
    HEALTHY,
    State(LEADER, "the leader", "", (STEADY,), _healthy, OTHER_TIMES, needs=Has.LEADER),
    State("any", "a node", "during an election", (ELECTION,), _election, "during an election", needs=Has.LEADER),
    State(ABSENT, "a replica", "as it catches up with restarted peers", (CATCH_UP,), _catching_up_after_restart,
          "during catch-up", Has.REPLICAS),
    State(ABSENT, "a replica", "as it catches up", (CATCH_UP, STEADY), _catching_up, "during catch-up", Has.REPLICAS),
    State(ABSENT, "a node", "as it restarts", (START_UP,), _restarting, "during start-up", Has.REPLICAS),
    State("any", "a node", "while a replica is behind", (STEADY, OUTAGE), _behind, needs=Has.REPLICAS),
    State(ABSENT, "a deposed leader", "as it returns", (CATCH_UP, STEADY), _deposed, needs=Has.LEADER),
)
# fmt: on


def replica_states(context: RunContext) -> Iterator[State]:
    """Yields the states of the table, and one for each kind of fault, which may start a task such as a compaction."""
    yield from (state for state in STATES if context.role.has(state.needs))
    for kind in context.space.kinds:
        if kind not in context.space.staged_kinds:
            yield State("any", "a node", f"during {kind}", (kind,), partial(_during, kind), OTHER_TIMES)


def role_states(context: RunContext) -> Iterator[State]:
    """Yields the states of each role, apart from those that `replica_states` has for the role with clients."""
    for role in context.roles.values():
        name = role.name if context.space.roles else None
        subject = name or "a node"
        if not role.has(Has.CLIENTS | Has.LEADER):
            running = (STEADY, CATCH_UP, OUTAGE) if name else (STEADY,)
            calls = role.has(Has.DEPENDENCIES)
            yield State(name or "any", subject, "", running, _healthy, OTHER_TIMES, role=name, makes_calls=calls)
        if role.has(Has.CLIENTS | Has.REPLICAS):
            continue
        starting = (START_UP,) if name else (START_UP, CATCH_UP)
        yield State(
            ABSENT, subject, "as it restarts", starting, _in_role(role, _restarting), "during start-up", role=name
        )
        if role.has(Has.REPLICAS):
            setup = _in_role(role, _catching_up)
            yield State(ABSENT, subject, "as it catches up", (CATCH_UP,), setup, "during catch-up", role=name)


def can_occur(awaited: AwaitedEvent, state: State, context: RunContext) -> bool:
    """Returns whether an event has been seen in a state's situations, and on the nodes that the state watches."""
    if awaited.situations.isdisjoint(state.situations):
        return False
    occurs_in_any_role = not awaited.roles
    if state.role:
        if awaited.event in STATUS_EVENTS:  # such a role has no elections
            return False
        return occurs_in_any_role or state.role in awaited.roles
    if state is HEALTHY and not context.followers:  # it would duplicate one of `role_states`
        return False
    if state.watched == "any" or occurs_in_any_role:
        return True
    return any(role not in context.space.supporting_roles for role in awaited.roles)
