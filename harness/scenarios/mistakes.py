"""Runs a scenario's steps so that a mistake in them costs only that scenario, and is reported with its line."""

from __future__ import annotations

from traceback import walk_tb
from typing import Final

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.scenarios.cluster import Cluster, ScenarioError
from raftstorm.harness.scenarios.faults import NotHealed
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.observer import Stopped
from raftstorm.harness.scenarios.progress import Stalled
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Scenario, Witness
from raftstorm.harness.scenarios.stage import Stage
from raftstorm.harness.world import Cancelled
from raftstorm.harness.world.blocking import Blocked, interrupt_if_blocking

LIMIT_S: Final = 600
BLOCKING_LIMIT_S: Final = 5.0
"""For this long, a user's scenario may keep the event loop, and so stop all polls, requests and faults."""
_NO_MISTAKES: Final = (NotReached, NotHealed, Stalled, Stopped, CannotRun, Cancelled, KeyboardInterrupt, GeneratorExit)


async def run_steps(scenario: Scenario, stage: Stage, cluster: Cluster) -> Witness:
    """Raises ScenarioError for a mistake in the steps."""
    arguments = scenario.arguments(cluster.variant, cluster.attempt.number)
    try:
        if scenario.is_users:
            async with cluster.world.timeout(LIMIT_S):
                witness = await interrupt_if_blocking(scenario.steps(stage, **arguments), BLOCKING_LIMIT_S)
        else:
            witness = await scenario.steps(stage, **arguments)
    except (ScenarioError, *_NO_MISTAKES):
        raise
    except BaseException as error:  # also sys.exit() and pytest.fail()
        raise ScenarioError(_describe(error, scenario)) from error

    cluster.attempt.check_awaited()
    if wrong := _what_is_wrong(witness, stage):
        code = scenario.steps.__code__
        raise ScenarioError(f"{wrong} (at {code.co_filename}:{code.co_firstlineno})")
    return witness._replace(polls=witness.polls or [stage[witness.node]])


def _what_is_wrong(witness: object, stage: Stage) -> str:
    if not (isinstance(witness, Witness) and witness.node in stage.nodes and isinstance(witness.text, str)):
        return f"it must return Witness(node, text), not {witness!r:.60}"
    for field, kind in (("polls", Poll), ("requests", Request), ("rules", str)):
        value = getattr(witness, field)
        if not (isinstance(value, list | tuple) and all(isinstance(each, kind) for each in value)):
            return f"the {field} of its Witness must be a list of {kind.__name__}, not {value!r:.60}"
    return ""


def _describe(error: BaseException, scenario: Scenario) -> str:
    if isinstance(error, Blocked):
        return f"it ran for {BLOCKING_LIMIT_S:g} s without `await`, which stops the harness ({_place(error, scenario)})"
    if isinstance(error, TimeoutError) and isinstance(error.__context__, Cancelled):
        return f"it did not end within {LIMIT_S} s ({_place(error.__context__, scenario)})"
    message = " ".join(str(error).split()) or "no message"
    return f"it raised {type(error).__name__}: {message} ({_place(error, scenario)})"


def _place(error: BaseException, scenario: Scenario) -> str:
    """Returns the innermost line in the scenario's own file."""
    code = scenario.steps.__code__
    lines = [line for frame, line in walk_tb(error.__traceback__) if frame.f_code.co_filename == code.co_filename]
    return f"at {code.co_filename}:{lines[-1] if lines else code.co_firstlineno}"
