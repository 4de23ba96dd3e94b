"""The episodes for roles that call other roles or are called, and for the connections between them.

Most are a fault from one of the tables, injected with some `FaultTiming`.

Most known bugs of a service without replicas need only the restart of what it calls, or its own end while it is busy.
So each episode has a *stage*. After the survey, the search plays every episode of a stage once before it goes on to the
next stage. The episodes of a role with replicas, like those of other modules, are all in LAST_STAGE.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from functools import partial
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.roles import Has, Role
from raftstorm.harness.episodes.context import RunContext, exact
from raftstorm.harness.episodes.table import LAST_STAGE, TIMERS_S, Row
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.program import Sleep, Steps, Until
from raftstorm.results.bugs.main_phase import Cell

SERVICES, CONNECTIONS, SILENT_CONNECTIONS, PAIRS = range(4)
"""The stages, in order. Few services have a timeout for a silent connection, so that fault comes late."""
TWO_FAULTS: Final = "faults in several services"
BURST_FACTOR: Final = 5
SETTLE_S: Final = 1.0
"""In this time, a burst builds a backlog, or the workers finish one."""
AWAY_S: Final = 0.5
AFTERMATH_S: Final = 0.5
"""The requests that are sent in this time after a fault show whether work goes on."""


def _under_load(fault: Inject, context: RunContext) -> Steps:
    return [fault, Sleep(AWAY_S), Heal(fault.id), Sleep(AFTERMATH_S)]


def _idle(fault: Inject, context: RunContext) -> Steps:
    return [Load(0), Sleep(SETTLE_S), fault, Sleep(AWAY_S), Heal(fault.id), Load(context.rate), Sleep(AFTERMATH_S)]


def _busy(fault: Inject, context: RunContext) -> Steps:
    burst = Load(BURST_FACTOR * max(context.rate, context.background.full_rate))
    return [burst, Sleep(SETTLE_S), fault, Load(context.rate), Sleep(AWAY_S), Heal(fault.id), Sleep(AFTERMATH_S)]


def _for_long(fault: Inject, context: RunContext) -> Steps:
    return [fault, Sleep(context.timing.failover_s + TIMERS_S)]


class FaultTiming(NamedTuple):
    """Under what load a fault is injected, and for how long."""

    clause: str
    """The end of the episode's name."""
    steps: Callable[[Inject, RunContext], Steps]


UNDER_LOAD: Final = FaultTiming("under load", _under_load)
IDLE: Final = FaultTiming("while no requests come", _idle)
BUSY: Final = FaultTiming("during a burst of requests", _busy)
FOR_LONG: Final = FaultTiming("", _for_long)


class RoleFault(NamedTuple):
    """A fault in one role, or between a caller and the role that it calls. It has one episode for each timing."""

    stage: int
    name: str
    """A format string that takes the role, or the caller and the called role."""
    fault: Callable[..., Inject]
    """A function of the same roles."""
    timings: tuple[FaultTiming, ...]
    needs: Has = Has.NOTHING
    """The properties of the role or the caller."""
    column: str = ""
    """The column of the survey's table that shows the result of its last timing."""


def _kill(*roles: str) -> Inject:
    return exact("kill", nodes=list(roles))


def _shut_down(role: str) -> Inject:
    return exact("terminate", nodes=[role])


def _kill_child(role: str) -> Inject:
    return exact("kill", nodes=[role], child=True)


def _drop_responses(caller: str, called: str) -> Inject:
    """The dependency acts on a request, but its caller times out."""
    return exact("partition", links=[[called, caller]])


def _hold_connection(caller: str, called: str) -> Inject:
    """The caller gives up on a connection, whose request arrives after it has been repeated on another."""
    return exact("packets", links=[[caller, called]], connection=1)


def _reset(caller: str, called: str) -> Inject:
    return exact("reset", links=[[caller, called]], every_s=TIMERS_S)


def _drop_silently(caller: str, called: str) -> Inject:
    return exact("reset", links=[[caller, called]], silent=True)


# fmt: off
DEPENDENCY_FAULTS: Final = (
    RoleFault(SERVICES, "kill {}", _kill, (IDLE,), Has.CALLERS),
    # The survey does these two to a single node.
    RoleFault(SERVICES, "kill {}", _kill, (UNDER_LOAD,), Has.CALLERS | Has.SEVERAL_NODES),
    RoleFault(SERVICES, "shut down {}", _shut_down, (UNDER_LOAD,), Has.CALLERS | Has.SEVERAL_NODES),
)
CALLER_FAULTS: Final = (
    RoleFault(SERVICES, "kill {}", _kill, (BUSY,), Has.DEPENDENCIES),
    RoleFault(SERVICES, "shut down {}", _shut_down, (BUSY,), Has.DEPENDENCIES),
    RoleFault(SERVICES, "kill a child process of {}", _kill_child, (BUSY,), Has.DEPENDENCIES | Has.CHILDREN),
)
DELIVERY_FAULTS: Final = (
    RoleFault(CONNECTIONS, "drop the responses of {1} to {0}", _drop_responses, (FOR_LONG,), column="lost responses"),
    RoleFault(CONNECTIONS, "hold a connection from {} to {}", _hold_connection, (FOR_LONG,), column="late request"),
)
RESET_FAULTS: Final = (
    RoleFault(CONNECTIONS, "reset the connections from {} to {}", _reset, (IDLE, BUSY), column="reset"),
    RoleFault(SILENT_CONNECTIONS, "silently drop the connections from {} to {}", _drop_silently, (IDLE, BUSY),
              column="silent drop"),
)
# fmt: on


def _restart_during_recovery(caller: str, called: str, context: RunContext) -> Steps:
    away = _kill(caller)
    return [away, Sleep(SETTLE_S), Heal(away.id), context.timing.served, *_under_load(_kill(called), context)]


def _shut_down_during_outage(caller: str, called: str, context: RunContext) -> Steps:
    outage = _kill(called)
    stop = _shut_down(caller)
    return [
        outage,
        stop,
        Sleep(AWAY_S),
        Heal(outage.id),
        Until(timeout_s=context.timing.timeout_s),
        Heal(stop.id),
        Sleep(AFTERMATH_S),
    ]


def _pair_rows(caller: str, called: str) -> Iterator[Row]:
    episodes = {
        f"kill {called} while {caller} works off its backlog": _restart_during_recovery,
        f"shut down {caller} while {called} is down": _shut_down_during_outage,
    }
    for name, steps in episodes.items():
        yield Row(TWO_FAULTS, name, partial(steps, caller, called), stage=PAIRS)


def connection_rows(context: RunContext) -> Iterator[Row]:
    """Yields the episodes for a system's calls: those in its configuration, and those that runs have observed."""
    has_containers = context.space.plan.backend.provides_servers
    link_faults = (*DELIVERY_FAULTS, *RESET_FAULTS) if has_containers else DELIVERY_FAULTS
    for role in context.roles.values():
        rows = [*_rows("end of a busy service", CALLER_FAULTS, role)]
        rows += _rows("restart of a dependency", DEPENDENCY_FAULTS, role)
        for called in role.calls:
            rows += _rows(f"calls from {role.name} to {called}", link_faults, role, called)
            rows += _pair_rows(role.name, called)
        yield from (row._replace(stage=LAST_STAGE) if role.has(Has.REPLICAS) else row for row in rows)
    if len(context.roles) > 1:
        yield Row(TWO_FAULTS, "kill all services", partial(_under_load, _kill(*context.roles)), stage=PAIRS)


def _rows(family: str, faults: Collection[RoleFault], role: Role, *called: str) -> Iterator[Row]:
    for role_fault in faults:
        if not role.has(role_fault.needs):
            continue
        for timing in role_fault.timings:
            name = f"{role_fault.name.format(role.name, *called)} {timing.clause}".strip()
            steps = partial(timing.steps, role_fault.fault(role.name, *called))
            cell = None
            if role_fault.column and timing is role_fault.timings[-1]:
                cell = Cell(role.name, role_fault.column, name, called=called[0], is_required=False)
            yield Row(family, name, steps, stage=role_fault.stage, cell=cell)
