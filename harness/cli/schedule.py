"""`raftstorm schedule`: what happened in a run, as a schedule that replays it."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click

from raftstorm.checkers.history import History
from raftstorm.harness.cli.options import debug_option, results_option
from raftstorm.harness.errors import BadInput
from raftstorm.harness.generator.base import NS
from raftstorm.harness.nemesis.exact import role_of
from raftstorm.harness.run.checking.stored_run import stored_experiment
from raftstorm.harness.run.config.experiment import Experiment, to_flags
from raftstorm.harness.run.driver.monitor import MAX_SAMPLE_AGE_NS
from raftstorm.harness.script import Script, script_from_history, write_script
from raftstorm.results.store import find, write_atomically

LEFT_OUT: Final = (
    "nemesis",
    "nemesis-interval",
    "schedule-shape",
    "swarm",
    "schedule",
    "runs",
    "name",
    "results",
    "keep",
    "steered",
    "unattended",
)
"""Options that a replay does not copy: the schedule replaces the first five, the others belong to the new run."""


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@click.option("--operations", is_flag=True, help="Include the clients' operations.")
@click.option("--roles", is_flag=True, help="Hit who has the same role (leader, follower-1, ...), not the same nodes.")
@click.option("--out", type=click.Path(path_type=Path), help="The file to write.  [default: standard output]")
@results_option
@debug_option
def schedule(run: str, operations: bool, roles: bool, out: Path | None, results: Path, debug: bool) -> None:
    """Write the timeline of a stored run, for `raftstorm run --schedule`: every fault that took effect, what it hit,
    and when. `raftstorm docs schedules` describes the format."""
    folder = find(results, run)
    stored = folder.run()
    experiment, history = stored_experiment(stored), folder.history()
    begins_ns, ends_ns = main_phase(stored, history, experiment.time_limit)
    names = [str(node["name"]) for node in stored.get("nodes", [])]
    had = roles_in(folder.statuses(), names) if roles else lambda time_ns: {}
    script = script_from_history(history, begins_ns=begins_ns, ends_ns=ends_ns, operations=operations, roles=had)
    if script == Script():
        raise BadInput(f"No fault took effect in {folder.name}, so there is nothing to write without --operations.")
    head = [f"The run {folder.name}. This command replays it:", command(experiment, out)]
    text = write_script(script, head=head)
    if out is None:
        click.echo(text, nl=False)
    else:
        write_atomically(out, text.encode())


def roles_in(statuses: Sequence[Mapping[str, Any]], nodes: Sequence[str]) -> Callable[[int], Mapping[str, str]]:
    """From what the monitor saw: who had which role at a time."""
    led = [(status["time"], status["term"], status["node"]) for status in statuses if status.get("role") == "leader"]

    def at(time_ns: int) -> Mapping[str, str]:
        lately = [(term, node) for time, term, node in led if time_ns - MAX_SAMPLE_AGE_NS <= time <= time_ns]
        return {node: role_of(node, max(lately)[1], nodes) for node in nodes} if lately else {}

    return at


def main_phase(run: Mapping[str, Any], history: History, time_limit_s: float) -> tuple[int, int]:
    """When it began and ended, in run time. If the run was killed and did not record this, it began with the first
    operation, or at 0. The end is never later than the time limit, since that also ends a replay."""
    phases: list[dict[str, Any]] = run.get("phases", [])
    phase = next((phase for phase in phases if phase.get("name") == "main"), {})
    begins_ns: int = phase.get("begin", history.operations[0].invoke.time if history.operations else 0)
    limit_ns = begins_ns + round(time_limit_s * NS)
    return begins_ns, min(phase.get("end", limit_ns), limit_ns)


def command(experiment: Experiment, out: Path | None) -> str:
    """The command that replays the schedule with the run's other options."""
    schedule = "FILE" if out is None else str(out)
    return shlex.join(["raftstorm", "run", "--schedule", schedule, *to_flags(experiment, LEFT_OUT)])
