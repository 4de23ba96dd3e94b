"""The episodes for a system with several roles: faults in an application's services, and in the calls between them.

A *dependency* is a role that another role calls, such as a broker. A *worker* is a role that calls others, and that
clients do not connect to. Most episodes here are a fault from one of the tables, injected with some `FaultTiming`.
In an episode's steps (schedule.py), a number is a pause in seconds.

Most known bugs of applications need only the restart of a dependency, or the end of a busy worker. So each episode has
a *stage*, and the search plays every episode of a stage once before it goes on to the next stage. The episodes of
other modules are all in LAST_STAGE.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from raftstorm.harness.exploring.real_search.episodes import LAST_STAGE, TIMERS_S, Row
from raftstorm.harness.exploring.real_search.run_context import RunContext, exact
from raftstorm.harness.exploring.real_search.schedule import Fault, Heal, Steps
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.schedule import Condition

SERVICES, CONNECTIONS, SILENT_CONNECTIONS, PAIRS = range(4)
"""The stages, in order. Few applications have a timeout for a silent connection, so that fault comes late."""
TWO_FAULTS: Final = "faults in several services"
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


class FaultTiming(NamedTuple):
    """Under what load a fault is injected, and for how long."""

    clause: str
    """The end of the episode's name."""
    steps: Callable[[Fault, RunContext], Steps]


UNDER_LOAD: Final = FaultTiming("under load", _under_load)
IDLE: Final = FaultTiming("while no requests come", _idle)
BUSY: Final = FaultTiming("during a burst of requests", _busy)
FOR_LONG: Final = FaultTiming("", _for_long)


class RoleFault(NamedTuple):
    """A fault in one role, or between a caller and the role that it calls. It has one episode for each timing."""

    stage: int
    name: str
    """A format string that takes the role, or the caller and the called role."""
    fault: Callable[..., Fault]
    """A function of the same roles."""
    timings: tuple[FaultTiming, ...]


def _kill(*roles: str) -> Fault:
    return exact("kill", nodes=list(roles))


def _shut_down(role: str) -> Fault:
    return exact("terminate", nodes=[role])


def _kill_child(role: str) -> Fault:
    return exact("kill", nodes=[role], child=True)


def _drop_responses(caller: str, called: str) -> Fault:
    """The dependency acts on a request, but its caller times out."""
    return exact("partition", links=[[called, caller]])


def _hold_connection(caller: str, called: str) -> Fault:
    """The caller gives up on a connection, whose request arrives after it has been repeated on another."""
    return exact("packets", links=[[caller, called]], connection=1)


def _reset(caller: str, called: str) -> Fault:
    return exact("reset", links=[[caller, called]], every_s=TIMERS_S)


def _drop_silently(caller: str, called: str) -> Fault:
    return exact("reset", links=[[caller, called]], silent=True)


DEPENDENCY_FAULTS: Final = (
    RoleFault(SERVICES, "kill {}", _kill, (IDLE, UNDER_LOAD)),
    RoleFault(SERVICES, "shut down {}", _shut_down, (UNDER_LOAD,)),
)
WORKER_FAULTS: Final = (
    RoleFault(SERVICES, "kill {}", _kill, (BUSY,)),
    RoleFault(SERVICES, "shut down {}", _shut_down, (BUSY,)),
    RoleFault(SERVICES, "kill a child process of {}", _kill_child, (BUSY,)),
)
DELIVERY_FAULTS: Final = (
    RoleFault(CONNECTIONS, "drop the responses of {1} to {0}", _drop_responses, (FOR_LONG,)),
    RoleFault(CONNECTIONS, "hold a connection from {} to {}", _hold_connection, (FOR_LONG,)),
)
RESET_FAULTS: Final = (
    RoleFault(CONNECTIONS, "reset the connections from {} to {}", _reset, (IDLE, BUSY)),
    RoleFault(SILENT_CONNECTIONS, "silently drop the connections from {} to {}", _drop_silently, (IDLE, BUSY)),
)


def _restart_during_recovery(worker: str, dependency: str, context: RunContext) -> Steps:
    away = _kill(worker)
    return [away, SETTLE_S, Heal(away), context.timing.served, *_under_load(_kill(dependency), context)]


def _shut_down_during_outage(worker: str, dependency: str, context: RunContext) -> Steps:
    outage = _kill(dependency)
    stop = _shut_down(worker)
    return [outage, stop, AWAY_S, Heal(outage), Condition(timeout_s=context.timing.timeout_s), Heal(stop), AFTERMATH_S]


def _pair_rows(worker: str, dependency: str) -> Iterator[Row]:
    episodes = {
        f"kill {dependency} while {worker} works off its backlog": _restart_during_recovery,
        f"shut down {worker} while {dependency} is down": _shut_down_during_outage,
    }
    for name, steps in episodes.items():
        yield Row(TWO_FAULTS, name, partial(steps, worker, dependency), needs_leader=False, stage=PAIRS)


def connection_rows(context: RunContext, observed: Collection[tuple[str, str]]) -> Iterator[Row]:
    """Yields the episodes for a system's calls: those in its configuration, and those that runs have `observed`.

    A cluster that is not an application gets only the DELIVERY_FAULTS, and gets them in the last stage."""
    calls = sorted({*context.space.dependencies, *observed})
    has_containers = context.space.plan.backend.provides_servers
    faults = (*DELIVERY_FAULTS, *RESET_FAULTS) if context.is_application and has_containers else DELIVERY_FAULTS
    for caller, called in calls:
        for row in _rows(f"calls from {caller} to {called}", faults, caller, called):
            yield row if context.is_application else row._replace(stage=LAST_STAGE)
    if context.is_application:
        yield from _service_rows(context.space, calls)


def _service_rows(space: SearchSpace, calls: Sequence[tuple[str, str]]) -> Iterator[Row]:
    """Yields the episodes that kill or shut down the services of an application."""
    workers = {caller for caller, _ in calls if caller in space.supporting_roles}
    dependencies = {called for _, called in calls}
    for role in space.supporting_roles:
        if role in workers:
            yield from _rows("end of a busy worker", WORKER_FAULTS, role)
        if role in dependencies:
            yield from _rows("restart of a dependency", DEPENDENCY_FAULTS, role)
    for caller, called in calls:
        if caller in workers:
            yield from _pair_rows(worker=caller, dependency=called)
    kill_all = _kill(*dict.fromkeys(space.roles.values()))
    yield Row(TWO_FAULTS, "kill all services", partial(_under_load, kill_all), needs_leader=False, stage=PAIRS)


def _rows(family: str, faults: Collection[RoleFault], *roles: str) -> Iterator[Row]:
    for role_fault in faults:
        for timing in role_fault.timings:
            name = f"{role_fault.name.format(*roles)} {timing.clause}".strip()
            steps = partial(timing.steps, role_fault.fault(*roles))
            yield Row(family, name, steps, needs_leader=False, stage=role_fault.stage)
