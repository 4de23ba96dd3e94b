"""The `raftstorm pinpoint` command."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.batch.executors import ProcessExecutor
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.batch_options import node_command_option, require_positive, simulation_jobs_option
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import given_options, run_options
from raftstorm.harness.shrink.pinpoint.change_point import TRIES, Stopped
from raftstorm.harness.shrink.pinpoint.measurement import Pinpoint, load_failed_run, response_directory
from raftstorm.results.storage.failure_curve import FILE, render_curve, save_curve
from raftstorm.results.storage.store import find


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@click.option(
    "--tries",
    type=click.IntRange(min=10),
    default=TRIES,
    show_default=True,
    help="Number of alternative continuations to simulate from each point in time.",
)
@node_command_option
@run_options({"system", "plugin", "node-source"}, hidden=True)
@simulation_jobs_option
@results_option
@json_option
@debug_option
def pinpoint(run: str, tries: int, jobs: int | None, results: Path, as_json: bool, **flags: Any) -> None:
    """Find when a simulated run's failure became inevitable.

    Replays the run up to about 20 points in time, continues from each with different random choices, and measures how
    often the same failure occurs.

    As with `raftstorm replay`, a run from elsewhere needs its --system, --plugin and --node-source again.

    Exit codes: 0 finished (even if no moment was decisive), 2 inconclusive, 3 could not run, 130 interrupted.
    """
    require_positive(jobs=jobs)
    failed = load_failed_run(find(results, run), given_options(flags))
    node_loader.check(failed.plan.experiment)
    with (
        show_progress("replaying") as progress,
        ProcessExecutor(jobs) as executor,  # never inline, because replays fork and exit
        response_directory() as scratch,
    ):
        progress.echo(f"{failed.folder.name}: {failed.first.failure}, at {failed.first.at_ns / 1e9:.3f} s")
        try:
            curve = Pinpoint(failed, executor, scratch, tries, progress).curve()
        except Stopped:
            raise click.Abort from None
    # Print before saving, so that a full disk does not lose the result.
    echo(render_curve(curve), err=as_json)
    if as_json:
        echo_json({"run": str(failed.folder.path), **msgspec.to_builtins(curve)})
    save_curve(failed.folder.path, curve)
    echo(f"\nSaved to {failed.folder.path / FILE}.", err=as_json)
    if not curve.complete:
        raise click.exceptions.Exit(EXIT_INTERRUPTED if progress.interrupted() else EXIT_CODES[Verdict.UNKNOWN])
