"""Rebuilds the plan of a stored run, for the commands that repeat it many times."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec

from raftstorm.harness.checking.stored_run import stored_experiment, with_node_command
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.loading import read_schedule
from raftstorm.harness.options.plan import Plan, create_plan
from raftstorm.harness.provenance.stored_code import Origin, require_trusted
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.results.storage.replay_command import command_for, explicit_options
from raftstorm.results.storage.store import SCHEDULE, RunFolder


def load_plan(folder: RunFolder, overrides: Mapping[str, Any]) -> Plan:
    """Returns the plan that repeats a run, with the user's options in place of the recorded ones. Raises BadInput."""
    run = folder.info()
    own_code = explicit_options(run.options).keys() - {"node-command", "node-source"}
    if run.simulation is not None and not own_code and overrides.keys() <= {"node-command"}:
        return load_simulation_plan(folder, overrides.get("node-command"))
    with TemporaryDirectory(prefix="raftstorm-plan-") as scratch:
        plan, _ = plan_replay(folder, overrides, Path(scratch))
    if plan.backend.simulated and plan.experiment.interactive:
        raise _interactive(folder)
    return plan


def require_simulated(folder: RunFolder) -> None:
    if folder.info().simulation is None:
        raise BadInput(f"{folder.name} ran on real nodes: only simulated runs (--cluster sim) can be repeated exactly.")


def load_simulation_plan(folder: RunFolder, node_command: str | None = None) -> Plan:
    """Rebuilds the plan of a simulated run, with the schedule in its directory. Raises BadInput."""
    run = folder.info()
    if run.simulation and run.simulation.by_hand:
        raise _interactive(folder)
    if not (run.simulation and (asked := run.simulation.asked)):
        raise BadInput(f"{folder.name} cannot be repeated: its run.json does not contain the options.")
    require_trusted(asked, {"node-command": node_command}, Origin.of_run(folder))
    experiment = with_node_command(stored_experiment(msgspec.structs.replace(run, options=asked)), node_command)
    if experiment.schedule is not None:
        experiment = msgspec.structs.replace(experiment, schedule=str(folder.path / SCHEDULE))
    return create_plan(experiment, read_schedule(experiment))


def _interactive(folder: RunFolder) -> BadInput:
    return BadInput(f"{folder.name} was an interactive run: open it with `{command_for('live', folder.path)}` instead.")
