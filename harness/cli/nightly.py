"""`raftstorm nightly`: many runs by a plan, and what to know about them in the morning."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch import durations
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nightly.config import NightlyConfig, check_budget, read_config
from raftstorm.harness.nightly.notify import notify
from raftstorm.harness.nightly.plan import PlannedRun, Shard, parse_shard, plan_runs
from raftstorm.harness.nightly.retention import remove_expired, remove_unfinished
from raftstorm.harness.nightly.runners import CrewsHere
from raftstorm.harness.nightly.session import run_session
from raftstorm.harness.nightly.show import counts
from raftstorm.harness.nightly.store import CONFIG_FILE, ROOT, NightlyStore, create_store, result_folders, resume_store
from raftstorm.harness.nightly.verdict import silent_cells, verdict_of, why_not_green
from raftstorm.harness.toml_file import read_toml
from raftstorm.results.errors import StoreError
from raftstorm.results.nightly.outputs import SOURCES
from raftstorm.results.nightly.outputs import write_outputs as morning_text

if TYPE_CHECKING:
    from raftstorm.harness.batch.dask.executor import DaskCluster


@click.command()
@click.argument("night", metavar="NIGHT.toml")
@click.option("--resume", is_flag=True, help="Go on with the last night of this file, which was cut short.")
@click.option("--shard", default="1/1", help="Make one part of several, such as 2/4.  [default: all]")
@click.option("--budget", help="How long it may take, such as 30m.  [default: what the file says]")
@click.option("--seed", type=int, help="Decides the fresh seeds; shards share it.  [default: a fresh one]")
@click.option(
    "--workers",
    metavar="tcp://HOST:8786",
    help="Make the runs on a Dask cluster: the address of its scheduler.  [default: on this machine]",
)
@click.option(
    "--results",
    type=click.Path(path_type=Path),
    default=ROOT,
    show_default=True,
    help="The folder that holds the folders of nights.",
)
@json_option
@debug_option
def nightly(
    night: str,
    resume: bool,
    shard: str,
    budget: str | None,
    seed: int | None,
    workers: str | None,
    results: Path,
    as_json: bool,
    debug: bool,
) -> None:
    """Make the runs that a night file asks for, as many as there is time for.

    A line for each run that has ended is kept at once, so that a night that was cut short, by whatever, goes on with
    --resume.

    \b
    Exit codes: 0 valid, 1 a failure that was not expected, 2 the night says too little (a cell had no run, or the
    canary was not found), 3 could not run, 130 nothing had failed before somebody interrupted it.
    """
    part = parse_shard(shard)
    if resume and seed is not None:
        raise BadInput("--resume goes on with a night as it was begun: leave --seed out.")
    budget_s = None if budget is None else _seconds(budget)
    cluster = None if workers is None else click.get_current_context().with_resource(_connected(workers))
    if resume:
        book, file = _resumed(results, night, part, cluster)
    else:
        book, file = _begun(results, night, part, budget_s, seed, cluster)
    budget_s = file.settings.budget_s if budget_s is None else budget_s
    planned = plan_runs(file.cells, book.plan.seed, book.plan.shard, book.runs)
    with book:
        try:
            interrupted = run_session(book, planned, budget_s, file.settings.keep, cluster or CrewsHere())
        except CannotRun:
            echo(f"{counts(book.ended)}; the night goes on with --resume", err=True)
            raise
        remove_unfinished(book.folder, book.ended)
        every = result_folders(results, night)
        remove_expired(every, file.settings.keep)
        summary = "\n".join([_told(book, every, file), *silent_cells(planned, book.ended)])
    echo(summary, err=as_json)
    verdict = verdict_of(planned, book.ended, file.settings.expected)
    if as_json:
        echo_json(_object(book, planned, verdict, interrupted))
    if file.settings.notify is not None and (why := notify(file.settings.notify, summary)):
        echo(why, err=True)
    cut_short = interrupted and verdict is not Verdict.INVALID
    raise click.exceptions.Exit(EXIT_INTERRUPTED if cut_short else EXIT_CODES[verdict])


def _connected(workers: str) -> AbstractContextManager[DaskCluster]:
    from raftstorm.harness.batch.dask.executor import connect  # an extra, which most nights do without

    return connect(workers)


def _begun(
    results: Path, night: str, part: Shard, budget_s: float | None, seed: int | None, cluster: DaskCluster | None
) -> tuple[NightlyStore, NightlyConfig]:
    file = read_config(night)
    try:
        check_budget(file.cells, budget_s)
    except BadInput as error:
        raise BadInput(f"--budget: {error}.") from error
    if cluster is not None:
        cluster.check(file.cells)
    return create_store(results, night, file.text, seed, part), file


def _resumed(results: Path, night: str, part: Shard, cluster: DaskCluster | None) -> tuple[NightlyStore, NightlyConfig]:
    """With the file as it was when the night began."""
    book = resume_store(results, night, part)
    file = read_config(str(book.folder / CONFIG_FILE), Path(book.plan.folder))
    if cluster is not None:
        cluster.check(file.cells)
    with suppress(BadInput):
        if read_toml("The night file", night).text != file.text:
            echo(f"{night} has changed since: the night goes on as it began", err=True)
    return book, file


def _seconds(budget: str) -> float:
    try:
        return durations.parse_duration(budget)
    except ValueError as error:
        raise BadInput(f"--budget: {error}.") from error


def _told(book: NightlyStore, nights: Sequence[Path], file: NightlyConfig) -> str:
    """The morning text. What cannot be written does not change what the night has found."""
    own = {Path(source) for cell in file.cells if (source := cell.experiment.node_source) is not None}
    try:
        return morning_text(book.folder, nights, file.settings.expected, [*SOURCES, *sorted(own)])
    except StoreError as error:
        return f"{counts(book.ended)}\n{error}"


def _object(book: NightlyStore, planned: Sequence[PlannedRun], verdict: Verdict, interrupted: bool) -> dict[str, Any]:
    own = [one for one in book.ended if not one.canary]
    return {
        "verdict": verdict.value,
        "night": str(book.folder),
        "seed": book.plan.seed,
        "runs": len(own),
        "runs_asked": sum(not run.canary for run in planned),
        "came": Counter(one.came.value for one in own),
        "missing": [*why_not_green(planned, book.ended)],
        "interrupted": interrupted,
    }
