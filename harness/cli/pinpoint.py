"""`raftstorm pinpoint`: when a simulated run's failure became inevitable."""

from __future__ import annotations

import time
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import msgspec

from raftstorm.harness import node_loader
from raftstorm.harness.batch.runner import interruptible
from raftstorm.harness.cli.options import debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.exploring.change_point import TRIES, Stopped
from raftstorm.harness.exploring.pinpoint import FailedRun, Pinpoint, load_failed_run, start
from raftstorm.harness.run.progress import Progress, display
from raftstorm.results.errors import StoreError
from raftstorm.results.failure_curve import FILE, Curve, render_curve, save_curve
from raftstorm.results.store import find

EXIT_INTERRUPTED = 130


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@click.option(
    "--tries",
    type=click.IntRange(min=10),
    default=TRIES,
    show_default=True,
    help="With other chances, from each moment.",
)
@click.option("--jobs", type=click.IntRange(min=1), help="Processes that simulate.  [default: one for each processor]")
@results_option
@json_option
@debug_option
def pinpoint(run: str, tries: int, jobs: int | None, results: Path, as_json: bool, debug: bool) -> None:
    """Find out when a simulated run's failure became inevitable: play it again up to some 20 moments, and from each of
    them on with other chances, and see how often the same failure comes.

    \b
    Exit codes: 0 there is an answer ("no step" is one too), 3 could not run, 130 interrupted.
    """
    told = load_failed_run(find(results, run))
    node_loader.check(told.plan.experiment)
    with node_loader.use_node_source(told.plan.experiment):
        curve = _searched(told, tries, jobs)
    echo(render_curve(curve), err=as_json)
    unkept: StoreError | None = None
    try:
        save_curve(told.folder.path, curve)
    except StoreError as error:  # reported last, so that the answer is not lost
        unkept = error
    else:
        echo(f"\nKept in {told.folder.path / FILE}.", err=as_json)
    if as_json:
        echo_json({"run": str(told.folder.path), **msgspec.to_builtins(curve)})
    if unkept is not None:
        raise unkept
    if not curve.complete:
        raise click.exceptions.Exit(EXIT_INTERRUPTED)


def _searched(told: FailedRun, tries: int, jobs: int | None) -> Curve:
    """Raises Abort if somebody ends it before anything is known."""
    began = time.monotonic()
    progress = Progress(now_s=lambda: time.monotonic() - began)
    with (
        display(progress) as shown,
        interruptible(lambda text: None) as stopping,
        start(jobs) as processes,
        TemporaryDirectory(prefix="raftstorm-") as into,  # whose end tells the processes that nobody listens any more
    ):

        def tick(doing: str) -> None:
            progress.note(doing)
            shown.refresh()

        shown.say(f"{told.folder.name}: {told.shown.failure}, at {told.shown.at_ns / 1e9:.3f} s")
        progress.begin("playing it again")
        try:
            return Pinpoint(told, processes, Path(into), tries, stopping, tick).curve()
        except Stopped:
            raise click.Abort from None
