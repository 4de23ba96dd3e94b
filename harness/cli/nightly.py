"""The `raftstorm nightly` command.

A *night* is one execution of the test matrix. The *canary* is a run with a deliberate bug, which must be found.
"""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import click

from raftstorm.checkers.formatting.durations import parse_duration
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.batch_options import connect_workers, require_positive, workers_option
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError, warning
from raftstorm.harness.nightly.change import cells_for_real_code, open_night_coverage
from raftstorm.harness.nightly.config import NightlyConfig, check_budget, read_config, read_settings
from raftstorm.harness.nightly.plan import PlannedRun, Shard, parse_shard, plan_runs
from raftstorm.harness.nightly.retention import remove_expired, remove_unfinished
from raftstorm.harness.nightly.search_record import remove_older_records
from raftstorm.harness.nightly.session import run_session
from raftstorm.harness.nightly.shards import find_shards, merge_shards
from raftstorm.harness.nightly.store import CONFIG_FILE, ROOT, NightlyStore, create_store, result_folders, resume_store
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage
from raftstorm.harness.toml_file import read_toml
from raftstorm.results.nightly.comparison import nightly_verdict
from raftstorm.results.nightly.journal_entry import format_counts, run_id
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import NightlyResult, read_result, read_results
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.views.contained import error_line

if TYPE_CHECKING:
    from raftstorm.harness.batch.dask.executor import DaskCluster

NOTIFY_TIMEOUT_S: Final = 60


@click.command()
@click.argument("night", metavar="CONFIG.toml")
@click.option("--resume", is_flag=True, help="Resume the most recent nightly run of this configuration.")
@click.option(
    "--shard", default="1/1", help="Run one shard of the test matrix, such as 2/4.  [default: the whole matrix]"
)
@click.option(
    "--merge",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Run nothing, and merge the shards in this directory into one result.",
)
@click.option(
    "--cell",
    "cells",
    metavar="PREFIX",
    multiple=True,
    help="Run only the cells whose names begin with this, such as kv or kv/kill, and the canary. Can be repeated.",
)
@click.option("--budget", help="Time limit, such as 30m.  [default: from the configuration]")
@click.option(
    "--seed",
    type=int,
    help="Seed from which this night's run seeds are derived; use the same value for all shards.  [default: random]",
)
@click.option(
    "--jobs", type=int, help="The most clusters or simulations to run at once.  [default: what this machine can bear]"
)
@workers_option
@click.option(
    "--results", type=click.Path(path_type=Path), default=ROOT, show_default=True, help="Directory for nightly results."
)
@json_option
@debug_option
def nightly(
    night: str,
    resume: bool,
    shard: str,
    merge: Path | None,
    cells: tuple[str, ...],
    budget: str | None,
    seed: int | None,
    jobs: int | None,
    workers: str | None,
    results: Path,
    as_json: bool,
) -> None:
    """Run a test matrix within a time budget and compare it with earlier results.

    Each finished run is journaled immediately, so --resume can continue after any interruption.

    Exit codes: 0 passed, 1 unexpected failure, 2 inconclusive (too few runs of a cell were checked, its
    expected failure or the canary was not found, or changed code of your own node did not run), 3 could not run,
    130 interrupted before anything failed.
    """
    this_shard = parse_shard(shard)
    require_positive(jobs=jobs)
    if jobs and workers:
        raise BadInput("--jobs cannot be combined with --workers, whose threads are the limit.")
    if merge is not None:
        if any([resume, cells, budget, jobs, workers, seed is not None, this_shard != Shard()]):
            raise BadInput("--merge runs nothing, so it can only be combined with --results and --json.")
        _merge_and_exit(results, night, merge, as_json=as_json)
    if resume:
        _check_resume_options(seed, cells)
    elif this_shard.of > 1 and seed is None:
        echo("warning: without a common --seed, the shards of this night cannot be merged", err=True)
    budget_s = _parse_budget(budget)
    cluster = connect_workers(workers)
    if resume:
        store, config = _resume(results, night, this_shard, cluster)
    else:
        store, config = _start(results, night, this_shard, cells=cells, budget_s=budget_s, seed=seed, cluster=cluster)

    coverage = open_night_coverage(store.folder, config.cells, store.earlier_results())
    if coverage and not store.manifest.cells:
        config = _with_cells_for_real_code(config, coverage)
    for line in dict.fromkeys(line for cell in config.cells for line in cell.notice.splitlines()):
        echo(line, err=True)
    settings = config.settings
    planned = plan_runs(config.cells, store.manifest.seed, store.manifest.shard, store.runs)
    try:
        interrupted = run_session(store, planned, budget_s or settings.budget_s, settings, cluster, jobs, coverage)
    except CannotRun:
        echo(f"{format_counts(store.entries)}; continue with --resume", err=True)
        raise
    finished = set(map(run_id, store.entries))
    result = replace(
        read_result(store.folder),
        planned_cells=tuple(dict.fromkeys(run.cell for run in planned if not run.canary)),
        canary_planned=any(run.canary for run in planned),
        expectations={run.cell: run.expectation.pattern for run in planned if run.expectation is not None},
        skipped=config.skipped,
        unstarted=Counter(run.cell for run in planned if not run.canary and (run.cell, run.number) not in finished),
        is_partial=bool(store.manifest.cells) or store.manifest.shard.of > 1,
    )
    _report_and_exit(store, config, result, planned, interrupted=interrupted, as_json=as_json)


def _with_cells_for_real_code(config: NightlyConfig, coverage: NodeCoverage) -> NightlyConfig:
    try:
        added = cells_for_real_code(config.cells, coverage)
    except RaftstormError as error:  # the summary says what has not run
        echo(warning(f"the change needs real nodes. {error}"), err=True)
        return config
    for cell in added:
        echo(f"adding the cell {cell.name}, because the simulator does not run all of the change", err=True)
    return replace(config, cells=(*config.cells, *added))


def _merge_and_exit(results: Path, path: str, directory: Path, *, as_json: bool) -> NoReturn:
    config = read_settings(path)
    shards = find_shards(directory, path)
    common_seed = next(iter(shards.values())).seed
    names = tuple(folder.name for folder in shards)
    with create_store(results, path, config.text, common_seed, Shard(), merged=names) as store:
        _report_and_exit(store, config, merge_shards(store, shards), interrupted=False, as_json=as_json)


def _report_and_exit(
    store: NightlyStore,
    config: NightlyConfig,
    result: NightlyResult,
    planned: Sequence[PlannedRun] = (),
    *,
    interrupted: bool,
    as_json: bool,
) -> NoReturn:
    settings = config.settings
    result = result.after(store.earlier_results())
    summary = _clean_up_and_write_outputs(store, config, result, planned)
    echo(summary, err=as_json)
    verdict = nightly_verdict(result, settings.expected)
    if as_json:
        echo_json({"verdict": verdict.value, **_json(store, result, planned), "interrupted": interrupted})
    if settings.notify is not None and (warning := notify(settings.notify, summary)):
        echo(warning, err=True)
    if interrupted and verdict is not Verdict.INVALID:
        raise click.exceptions.Exit(EXIT_INTERRUPTED)
    raise click.exceptions.Exit(EXIT_CODES[verdict])


def notify(command: str, summary: str) -> str | None:
    """Runs the command with the summary on stdin. Returns a warning if it fails, which does not affect the verdict."""
    text = summary.encode()
    try:
        process = subprocess.run(command, shell=True, input=text, capture_output=True, timeout=NOTIFY_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        return f"notify: {command!r} timed out after {NOTIFY_TIMEOUT_S} s"
    except OSError as error:
        return f"notify: {command!r} could not be started: {error.strerror}"
    if process.returncode:
        lines = process.stderr.decode("utf-8", "replace").strip().splitlines()
        return f"notify: {command!r} exited with code {process.returncode}" + (f": {lines[-1]}" if lines else "")
    return None


def _start(
    results: Path,
    path: str,
    shard: Shard,
    cells: tuple[str, ...],
    budget_s: float | None,
    seed: int | None,
    cluster: DaskCluster | None,
) -> tuple[NightlyStore, NightlyConfig]:
    config = read_config(path, prefixes=cells, earlier=_earlier_cells(results, path))
    try:
        check_budget(config.cells, budget_s)
    except BadInput as error:
        raise BadInput(f"--budget: {error}.") from error
    _check_workers(config, cluster)
    store = create_store(results, path, config.text, seed, shard, cells)
    return click.get_current_context().with_resource(store), config


def _resume(results: Path, path: str, shard: Shard, cluster: DaskCluster | None) -> tuple[NightlyStore, NightlyConfig]:
    store = click.get_current_context().with_resource(resume_store(results, path, shard))
    earlier = _earlier_cells(store.folder.parent, store.manifest.file)
    copy = str(store.folder / CONFIG_FILE)
    config = read_config(copy, Path(store.manifest.folder), store.manifest.cells, earlier, is_stored=True)
    _check_workers(config, cluster)
    with suppress(BadInput):
        if read_toml("The nightly configuration", path).text != config.text:
            echo(f"{path} has changed; resuming with the original configuration", err=True)
    return store, config


def _earlier_cells(results: Path, path: str) -> list[str]:
    """Returns the names of the cells in the stored nights of this configuration, those of the newest first."""
    nights = reversed(read_results(result_folders(results, path)))
    return [*dict.fromkeys(run.cell for night in nights for run in night.runs)]


def _check_workers(config: NightlyConfig, cluster: DaskCluster | None) -> None:
    if cluster is not None:
        for cell in config.cells:
            cluster.check_backend(load_backend(cell.experiment.cluster, cell.experiment.compose), f"Cell {cell.name}")


def _check_resume_options(seed: int | None, cells: tuple[str, ...]) -> None:
    if seed is not None:
        raise BadInput("--seed cannot be combined with --resume, which keeps the original seed.")
    if cells:
        raise BadInput("--cell cannot be combined with --resume, which keeps the original cells.")


def _parse_budget(budget: str | None) -> float | None:
    try:
        return None if budget is None else parse_duration(budget)
    except ValueError as error:
        raise BadInput(f"--budget: {error}.") from error


def _clean_up_and_write_outputs(
    store: NightlyStore, config: NightlyConfig, result: NightlyResult, planned: Sequence[PlannedRun]
) -> str:
    """Returns the summary, even if the outputs cannot be written."""
    folders = result_folders(store.folder.parent, store.manifest.file)
    remove_unfinished(store.folder, store.entries)
    remove_older_records(store.folder)
    remove_expired(folders, config.settings.keep)
    sources = {run.source for run in planned if run.source}
    repositories = [*sorted(sources), Path()]  # the summary counts the commits in these
    try:
        return write_outputs(result, folders, config.settings.expected, repositories)
    except StoreError as error:
        return f"{format_counts(store.entries)}\n{error}"
    except Exception as error:
        return f"{format_counts(store.entries)}\n{error_line('the summary', error)}"


def _json(store: NightlyStore, result: NightlyResult, planned: Sequence[PlannedRun]) -> dict[str, Any]:
    return {
        "night": str(store.folder),
        "seed": store.manifest.seed,
        "runs": len(result.runs),
        "runs_asked": sum(not run.canary for run in planned) if planned else len(result.runs),
        "came": Counter(run.outcome.value for run in result.runs),
        "missing": result.coverage_gaps(),
        "skipped": result.skipped,
        "skipped_runs": result.skipped_runs(),
    }
