"""Crashes and restarts all nodes after the final reads, so that a second round of reads is served from disk.

Until then, data that no node has stored can survive in the memory of any node that never crashed. A killed
process leaves its writes in the page cache, so only a power loss shows whether they were synced.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Final

from raftstorm.checkers.events import FINAL_RESTART, Event
from raftstorm.checkers.faults.effects import CRASHES, Effect, effects_of
from raftstorm.checkers.faults.outcomes import OBSTACLE
from raftstorm.checkers.promises import DURABILITY, NO_CRASHES, is_promised
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nemesis.logged_action import EventSink, LoggedAction
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.fault import FaultKind, declared_by
from raftstorm.harness.plugins.node.capabilities import Capabilities, LosesAllUnsynced
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.schedules import Script
from raftstorm.results.storage.untrusted_values import mapping

PHASE: Final = "restarting all nodes"
READS_PHASE: Final = "reads after restart"
NOT_RECOVERED: Final = "a node had not recovered"
VIOLATED: Final = "an invariant was already violated"
START_RETRIES: Final = 3
LOSES_ALL: Final = "loses_all"
"""The field of the event's value that is true if nothing unsynced survived the power loss."""


class Loss(Enum):
    """What a final restart loses of the data that is not synced."""

    NOTHING = auto()
    RANDOM_PART = auto()
    ALL = auto()


MAX_PROBLEM_LENGTH: Final = 400
"""Each node that does not start adds the end of its log to the problem."""


class RestartFailed(CannotRun):
    """The nodes could not all be crashed and started again."""


def wants_final_restart(plan: Plan) -> bool:
    """Returns whether to restart all nodes at the end of the run.

    Unless the user chose, the answer is True in the simulator and when the random faults include crashes,
    provided that durability is promised."""
    experiment = plan.experiment
    if experiment.final_restart is not None:
        return experiment.final_restart
    if experiment.final_power_loss:
        return True
    if plan.backend.simulated:
        return True
    return DURABILITY not in withdrawals(plan) and plan.script is None and _tests_durability(plan)


def loses_all_unsynced(plan: Plan) -> bool:
    """A single power loss must reveal a missing sync, so it leaves nothing to chance.

    After a schedule, it loses a random part as that schedule's own power faults do, unless the option asks for it."""
    return not plan.backend.simulated and (plan.script is None or bool(plan.experiment.final_power_loss))


def recorded_loss(nemesis: Iterable[Event]) -> Loss:
    restart = next((event for event in nemesis if event.f == FINAL_RESTART), None)
    if restart is None or Effect.LOSES_UNSYNCED_DATA not in effects_of(restart):
        return Loss.NOTHING
    return Loss.ALL if mapping(restart.value).get(LOSES_ALL) else Loss.RANDOM_PART


def power_loss_option(loss: Loss, script: Script) -> bool | None:
    """Returns the `--final-power-loss` that gives a script's final restart this loss, or None if its faults do."""
    cuts_power = script.cuts_power
    if loss is Loss.NOTHING:
        return None if script.faults and not cuts_power else False
    return None if loss is Loss.RANDOM_PART and cuts_power else True


def start_retries(plan: Plan) -> int:
    """A server that may exit gets further attempts to start, as it does after a fault."""
    may_exit = not all(is_promised(withdrawals(plan), NO_CRASHES, node) for node in plan.node_names)
    return START_RETRIES if may_exit or traits(plan.system).expected_exit_codes else 0


def durability_notice(plan: Plan) -> str | None:
    """Returns a sentence about what a run leaves out because its system is not `durable`."""
    if traits(plan.system).durable:
        return None
    flags = {} if _tests_durability(plan) else {"kills": "kill to --nemesis"}
    flags |= {"a final restart": "--final-restart"} if plan.experiment.final_restart is None else {}
    reason = f"{plan.system.name} is not durable. If your nodes do keep their data, add {' and '.join(flags.values())}."
    return f"without {' or '.join(flags)}: {reason}" if flags else None


def _tests_durability(plan: Plan) -> bool:
    return any(map(_expects_durability, plan.kinds.values()))


def _expects_durability(kind: FaultKind) -> bool:
    """Returns whether the use of this kind of fault implies that a node keeps its data through a crash."""
    effects = declared_by(kind) or frozenset()
    return bool(effects & CRASHES) and Effect.REPLACES_NODE not in effects


async def restart_all(
    names: Sequence[str],
    capabilities: Capabilities,
    sink: EventSink,
    *,
    power_loss: bool,
    loses_all: bool = False,
    retries: int = 0,
) -> None:
    """Crashes and restarts all nodes.

    The restart is recorded without a fault id, so that it is not counted or replayed as a fault."""
    power, processes = capabilities.power if power_loss else None, capabilities.processes
    value = {"targets": list(names), "power_loss": power is not None}
    if loses_all and isinstance(power, LosesAllUnsynced):
        power = power.losing_all()
        value[LOSES_ALL] = True
    if power is not None:
        crash, start = power.cut, power.restore
    elif processes is not None:
        crash, start = processes.kill, processes.restart  # type: ignore[assignment]
    else:
        raise RestartFailed("This backend cannot restart nodes: use --no-final-restart.")
    effects = frozenset({Effect.STOPS_PROCESS, *([] if power is None else [Effect.LOSES_UNSYNCED_DATA])})
    entry = LoggedAction(sink, FINAL_RESTART, value, effects=effects)
    crashed = await crash(names)
    problem = crashed.reason
    if crashed.obstacles and processes is not None:  # with nothing on its disk, a node only loses its process
        killed = await processes.kill(crashed.obstacles)
        crashed.details |= {name: {**killed.details[name], OBSTACLE: why} for name, why in crashed.obstacles.items()}
        problem = "; ".join(each["trouble"] for each in crashed.details.values() if "trouble" in each)
    started = await start(names)
    for _ in range(retries):
        if started.reason and processes is not None:
            started = await processes.restart(names)
    evidence = dict(started.details)
    if power is not None:  # a cause needs the lost files
        evidence |= {name: {**mapping(crashed.details.get(name)), **mapping(evidence.get(name))} for name in names}
    if problem := problem or started.reason:
        entry.fail(problem, evidence)
        brief = textwrap.shorten(problem, MAX_PROBLEM_LENGTH, placeholder=" … (the report has the rest)")
        raise RestartFailed(f"The final restart of all nodes failed: {brief}.")
    entry.ok(evidence)
