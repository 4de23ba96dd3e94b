"""The episodes along the connections between a system's roles, each composed of a state and a strike.

In an application, most known bugs need nothing but a restart of a broker or a database, or the end of a busy worker.
Its episodes therefore have stages: each is played once before any of a later stage, and before all other episodes.
A worker is a role that calls others, and that clients do not connect to.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import product
from typing import Final, NamedTuple

from raftstorm.harness.exploring.real_search.episodes import LAST_STAGE, TIMERS_S, Row, RunContext, exact
from raftstorm.harness.exploring.real_search.schedule import Fault, Heal, Steps
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.schedule import Condition

SERVICES, CONNECTIONS, SILENT_CONNECTIONS, PAIRS = range(4)
"""The stages. Few applications have the timeouts that end a silent connection, so that comes after the others."""
BURST_FACTOR: Final = 5
SETTLE_S: Final = 1.0
"""In this time, a burst builds a backlog, or the workers finish one."""
AWAY_S: Final = 0.5
AFTERMATH_S: Final = 0.5
"""The requests that are sent in this time after a fault show whether work goes on."""


def _under_load(fault: Fault, context: RunContext) -> Steps:
    return [fault, AWAY_S, Heal(fault), AFTERMATH_S]


def _idle(fault: Fault, context: RunContext) -> Steps:
    return [Load(0), SETTLE_S, fault, AWAY_S, Heal(fault), Load(context.rate), AFTERMATH_S]


def _busy(fault: Fault, context: RunContext) -> Steps:
    burst = Load(BURST_FACTOR * max(context.rate, context.background.full_rate))
    return [burst, SETTLE_S, fault, Load(context.rate), AWAY_S, Heal(fault), AFTERMATH_S]


def _for_long(fault: Fault, context: RunContext) -> Steps:
    return [fault, context.timing.failover_s + TIMERS_S]


class State(NamedTuple):
    clause: str
    steps: Callable[[Fault, RunContext], Steps]


UNDER_LOAD: Final = State("under load", _under_load)
IDLE: Final = State("while no requests come", _idle)
BUSY: Final = State("during a burst of requests", _busy)
FOR_LONG: Final = State("", _for_long)


class Strike(NamedTuple):
    """Its name and its fault are made from a role, or from a caller and the role that it calls."""

    stage: int
    name: str
    fault: Callable[..., Fault]
    states: tuple[State, ...]


def _kill(*roles: str) -> Fault:
    return exact("kill", nodes=list(roles))


def _shut_down(role: str) -> Fault:
    return exact("terminate", nodes=[role])


# fmt: off
AT_DEPENDENCY: Final = (
    Strike(SERVICES, "kill {}", _kill, (IDLE, UNDER_LOAD)),
    Strike(SERVICES, "shut down {}", _shut_down, (UNDER_LOAD,)),
)
AT_WORKER: Final = (
    Strike(SERVICES, "kill {}", _kill, (BUSY,)),
    Strike(SERVICES, "shut down {}", _shut_down, (BUSY,)),
    Strike(SERVICES, "kill a child process of {}", lambda role: exact("kill", nodes=[role], child=True), (BUSY,)),
)
AT_CALLS: Final = (
    # The dependency acts on a request, and its caller times out.
    Strike(CONNECTIONS, "drop the responses of {1} to {0}",
           lambda caller, called: exact("partition", links=[[called, caller]]), (FOR_LONG,)),
    # The caller gives up on a connection, whose request arrives after it has been repeated on another.
    Strike(CONNECTIONS, "hold a connection from {} to {}",
           lambda caller, called: exact("packets", links=[[caller, called]], connection=1), (FOR_LONG,)),
)
AT_CONNECTIONS: Final = (
    Strike(CONNECTIONS, "reset the connections from {} to {}",
           lambda caller, called: exact("reset", links=[[caller, called]], every_s=TIMERS_S), (IDLE, BUSY)),
    Strike(SILENT_CONNECTIONS, "silently drop the connections from {} to {}",
           lambda caller, called: exact("reset", links=[[caller, called]], silent=True), (IDLE, BUSY)),
)
# fmt: on


def _restart_during_recovery(worker: str, dependency: str, context: RunContext) -> Steps:
    away = _kill(worker)
    return [away, SETTLE_S, Heal(away), context.timing.served, *_under_load(_kill(dependency), context)]


def _shut_down_during_outage(worker: str, dependency: str, context: RunContext) -> Steps:
    outage, stop = _kill(dependency), _shut_down(worker)
    return [outage, stop, AWAY_S, Heal(outage), Condition(timeout_s=context.timing.timeout_s), Heal(stop), AFTERMATH_S]


OF_PAIRS: Final = {
    "kill {1} while {0} works off its backlog": _restart_during_recovery,
    "shut down {} while {} is down": _shut_down_during_outage,
}
TWO_FAULTS: Final = "faults in several services"


def connection_rows(context: RunContext, observed: Collection[tuple[str, str]]) -> Iterator[Row]:
    """Yields the rows for the calls that the configuration shows, and for those that runs have `observed`."""
    space = context.space
    calls = sorted({*space.dependencies, *observed})
    has_containers = space.plan.backend.provides_servers
    strikes = (*AT_CALLS, *AT_CONNECTIONS) if context.is_application and has_containers else AT_CALLS
    for caller, called in calls:
        for row in _rows(f"calls from {caller} to {called}", strikes, caller, called):
            yield row if context.is_application else row._replace(stage=LAST_STAGE)
    if not context.is_application:
        return
    callers, dependencies = {caller for caller, _ in calls}, {called for _, called in calls}
    workers = [role for role in space.supporting_roles if role in callers]
    for role in space.supporting_roles:
        if role in workers:
            yield from _rows("end of a busy worker", AT_WORKER, role)
        if role in dependencies:
            yield from _rows("restart of a dependency", AT_DEPENDENCY, role)
    for (caller, called), (name, steps) in product(calls, OF_PAIRS.items()):
        if caller in workers:
            own_steps = partial(steps, caller, called)
            yield Row(TWO_FAULTS, name.format(caller, called), own_steps, needs_leader=False, stage=PAIRS)
    everything = partial(_under_load, _kill(*dict.fromkeys(space.roles.values())))
    yield Row(TWO_FAULTS, "kill all services", everything, needs_leader=False, stage=PAIRS)


def _rows(family: str, strikes: Collection[Strike], *roles: str) -> Iterator[Row]:
    for strike in strikes:
        for state in strike.states:
            name = f"{strike.name.format(*roles)} {state.clause}".strip()
            yield Row(family, name, partial(state.steps, strike.fault(*roles)), needs_leader=False, stage=strike.stage)
