"""`raftstorm schedule`: exports the faults of a stored run as a schedule file."""

from __future__ import annotations

import shlex
from math import ceil
from pathlib import Path
from typing import Final

import click
import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.cli.options import debug_option, results_option, split_names
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment, to_flags
from raftstorm.harness.schedules import Script, script_from_history, write_script
from raftstorm.harness.schedules.observed_conditions import time_limit_for, with_observed_conditions
from raftstorm.harness.shrink.replay.recorded_timing import fault_period, main_phase, roles_in
from raftstorm.results.storage.store import find, write_atomically

LEFT_OUT: Final = (
    "nemesis",
    "nemesis-interval",
    "schedule-shape",
    "swarm",
    "focus",
    "schedule",
    "runs",
    "name",
    "results",
    "keep",
    "interactive",
    "idle-timeout",
)
"""Options that a replay does not copy: the schedule replaces the first five, the others belong to the new run."""


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@click.option("--operations", is_flag=True, help="Include the clients' operations.")
@click.option("--roles", is_flag=True, help="Target roles (leader, follower-1, ...) instead of node names.")
@click.option("--out", type=click.Path(path_type=Path), help="The file to write.  [default: standard output]")
@click.option(
    "--plugin", metavar="FILE.py:NAME", multiple=True, callback=split_names, help="A fault plug-in that the run used."
)
@results_option
@debug_option
def schedule(
    run: str, operations: bool, roles: bool, out: Path | None, plugin: list[str] | None, results: Path
) -> None:
    """Export the faults that took effect in a run, with their targets and times, for `raftstorm run --schedule`.

    `raftstorm docs schedules` describes the format.
    """
    folder = find(results, run)
    stored = folder.info()
    experiment, history = parse_options(stored), folder.history()
    plugins.select(None, plugin or ())
    if experiment.plugin and not plugin and set(experiment.fault_kinds) - set(plugins.names("fault")):
        locations = shlex.quote(",".join(experiment.plugin))
        raise BadInput(f"This run used plug-ins that are imported only if you name them: add --plugin {locations}.")
    metadata = require_intact(stored)
    begins_ns, ends_ns = main_phase(metadata, history, experiment.time_limit)
    _, faults_end_ns = fault_period(metadata, history, experiment)
    if faults_end_ns > ends_ns:  # a random fault began after the time limit, so the replay needs a longer one
        ends_ns = faults_end_ns
        experiment = msgspec.structs.replace(experiment, time_limit=ceil((ends_ns - begins_ns) / 1e6) / 1000)
    script = script_from_history(
        history,
        begins_ns=begins_ns,
        ends_ns=ends_ns,
        operations=operations,
        roles=roles_in(folder.statuses(), [node.name for node in metadata.nodes], history.nemesis),
        by_role=lambda fault: roles or fault in metadata.manual_faults,
        requests=None if roles else metadata.manual_faults,
    )
    if script == Script():
        raise BadInput(f"No fault took effect in {folder.name}, so there is nothing to write without --operations.")
    if not experiment.simulated and metadata.phase(final_restart.PHASE) is not None:
        power_loss = final_restart.power_loss_option(final_restart.recorded_loss(history.nemesis), script)
        # A schedule turns the restart off by default.
        experiment = msgspec.structs.replace(experiment, final_restart=True, final_power_loss=power_loss)
    if metadata.manual_faults and not experiment.simulated:  # the operator waited for the cluster, not for the clock
        script = with_observed_conditions(script, history, begins_ns)
        experiment = msgspec.structs.replace(experiment, time_limit=time_limit_for(script, experiment.time_limit))
    head = [f"The run {folder.name}. This command replays it:", command(experiment, out)]
    text = write_script(script, head=head)
    if out is None:
        click.echo(text, nl=False)
    else:
        write_atomically(out, text.encode())


def command(experiment: Experiment, out: Path | None) -> str:
    """Returns the command line that replays the schedule with the run's other options."""
    schedule = "FILE" if out is None else str(out)
    return shlex.join(["raftstorm", "run", "--schedule", schedule, *to_flags(experiment, LEFT_OUT)])
