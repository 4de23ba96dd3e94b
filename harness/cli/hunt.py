"""The `raftstorm bugs hunt` command."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import click
import msgspec
from tabulate import tabulate

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader, plugins
from raftstorm.harness.backends.selection import is_simulator
from raftstorm.harness.batch.executors import local_executor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.batch.simulation_task import DEFAULTS, SimulationTask, simulation_pool
from raftstorm.harness.cli.batch_options import require_positive, simulation_jobs_option
from raftstorm.harness.cli.options import MINUTES, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import SEARCH_OPTIONS, RunCommand, given_options, run_options
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment, run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.options.plugin_selection import ALL, USUAL
from raftstorm.harness.plugins.system import Bug
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.run.progress import Progress, display, start_stopwatch
from raftstorm.harness.search.bug_detection_benchmark import BugResult, Hunt, HuntSettings, HuntStore, result_json
from raftstorm.harness.search.strategy import SHOWN_DEFAULTS, varied_options, with_choices
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.storage.store import create

STORES: Final = Path("results/hunts")
HEADERS: Final = ("bug", "found", "by", "runs", "unknown", "virtual", "wall", "cpu", "seed")
FOUND_LABELS: Final = {Verdict.INVALID: "yes", Verdict.VALID: "no", Verdict.UNKNOWN: "inconclusive"}


@click.command(cls=RunCommand)
@click.argument("names", metavar="[NAME...]", nargs=-1)
@click.option(
    "--cluster",
    type=click.Choice(["sim", "docker"]),
    default="sim",
    show_default=True,
    help="Backend to run on. Docker has one run at a time, with the defaults of `run`.",
)
@click.option(
    "--minutes-per-bug",
    type=MINUTES,
    default=10,
    show_default=True,
    help="Wall-clock limit for each bug, in minutes or as in 30s.",
)
@click.option("--runs-per-bug", type=int, help="Maximum number of runs for each bug.  [default: no limit]")
@simulation_jobs_option
@click.option("--seed", type=int, default=1, show_default=True, help="First seed for each bug.")
@click.option(
    "--store",
    type=click.Path(path_type=Path),
    help="Journal file; an existing one is resumed.  [default: results/hunts/CLUSTER.jsonl]",
)
@click.option("--fresh", is_flag=True, help="Delete the journal and start over.")
@run_options(SEARCH_OPTIONS - {"bug"}, SHOWN_DEFAULTS)
@run_options({"bug"}, hidden=True)  # only to explain that bugs are arguments
@results_option
@json_option
@debug_option
def hunt(
    names: Sequence[str],
    cluster: str,
    minutes_per_bug: float,
    runs_per_bug: int | None,
    jobs: int | None,
    seed: int,
    store: Path | None,
    fresh: bool,
    results: Path,
    as_json: bool,
    bug: str | None,
    **options: Any,
) -> None:
    """Measure how quickly the deliberate bugs are found.

    Runs each named bug (by default, all) with the same search until it is detected, then the bug-free node as a
    control. An interrupted hunt resumes automatically.

    Exit codes: 0 every bug was found and the control passed, 1 the control failed, 2 a bug was missed or the control
    was inconclusive, 3 could not run.
    """
    if bug is not None:
        raise BadInput(f"`bugs hunt` takes bug names as arguments, not with --bug: raftstorm bugs hunt {bug}.")
    require_positive(minutes_per_bug=minutes_per_bug, runs_per_bug=runs_per_bug, jobs=jobs)
    given = given_options(options)
    plan = read_plan(DEFAULTS if is_simulator(cluster) else {}, {"cluster": cluster, "results": str(results)} | given)
    experiment = plan.experiment
    plan.system.check(plan.system_options)
    bugs = _select_bugs(plan.system.bugs(plan.system_options), names, plan.backend.simulated)
    node_loader.check(experiment)
    path = store or STORES / f"{cluster}.jsonl"
    if fresh:
        path.unlink(missing_ok=True)
    settings = HuntSettings(
        options=msgspec.json.decode(msgspec.json.encode(experiment)),
        first_seed=seed,
        varied=varied_options(experiment, given),
        version=version("raftstorm"),
    )
    # What "all" stands for grows between releases, so a resumed hunt takes these options from its journal.
    wildcards = [name for name in ("workload", "nemesis") if given.get(name) in (None, ALL, USUAL)]
    hunt_store = HuntStore(path, settings, wildcards)
    experiment = msgspec.structs.replace(
        experiment, **{name: tuple(hunt_store.settings.options[name]) for name in wildcards}
    )
    finished = _run(Hunt(experiment, hunt_store, minutes_per_bug * 60, runs_per_bug), bugs, jobs, plan.requested_faults)
    bug_results = [hunt_store.result(name) for name in bugs]
    _report(experiment, path, bug_results, finished, as_json)
    *buggy, control = bug_results
    passed = finished == len(bugs) and all(result.found for result in buggy) and control.verdict is Verdict.VALID
    if control.found:
        raise click.exceptions.Exit(1)
    raise click.exceptions.Exit(0 if passed else 2)


def _select_bugs(catalogue: Mapping[str, Bug], names: Sequence[str], simulated: bool) -> list[str | None]:
    """Returns the bugs to hunt, followed by None for the bug-free control run.

    On Docker, simulator-only bugs are included only if the user names them."""
    for name in names:
        if name not in catalogue:
            raise plugins.unknown("bug", name, sorted(catalogue))
    detectable = (name for name, bug in catalogue.items() if simulated or not bug.simulator_only)
    return [*dict.fromkeys(names or detectable), None]


def _run(hunt: Hunt, bugs: Sequence[str | None], jobs: int | None, requested_faults: tuple[str, ...]) -> int:
    """Runs the hunt and returns the number of bugs whose result is final."""
    on_docker = not hunt.experiment.simulated
    finished = 0
    with (
        node_loader.use_node_source(hunt.experiment),
        show_progress("hunting") as progress,
        local_executor(1 if on_docker else jobs) as executor,
    ):
        runner = Pool(executor, partial(_run_on_docker, requested_faults)) if on_docker else simulation_pool(executor)
        for result in hunt.run(bugs, runner, progress):
            finished += 1
            columns = zip(HEADERS[1:], _row(result)[1:], strict=True)
            progress.echo(f"{result.name}: " + ", ".join(f"{header} {value}" for header, value in columns if value))
    return finished


def _run_on_docker(requested_faults: tuple[str, ...], task: SimulationTask) -> FinishedRun:
    """Executes a run as a stored run."""
    from raftstorm.harness.run import execute  # `raftstorm bugs` starts faster without it

    experiment, seed = task.experiment, task.experiment.seed
    assert seed is not None
    cpu_started_s = time.process_time()
    requested = msgspec.structs.replace(experiment, nemesis=requested_faults)
    plan = create_plan(experiment).with_request(experiment=requested)
    timestamp = time.strftime("%Y%m%dT%H%M%S", time.gmtime())
    folder = create(Path(experiment.results), f"hunt-{experiment.bug or 'none'}-{seed}-{timestamp}")
    with display(Progress(now_s=start_stopwatch())) as output:
        output.echo(f"run {folder.name}, seed {seed}, in {folder.path}")
        try:
            verdict = execute.execute_run(plan, folder, output, keep_data=True).details
        except BaseException:
            folder.discard_if_empty()
            raise
    cpu_s = round(time.process_time() - cpu_started_s, 3)  # the harness only, without the nodes
    return msgspec.structs.replace(finished_run(verdict), number=task.number, seed=seed, cpu_s=cpu_s)


def _report(experiment: Experiment, path: Path, results: Sequence[BugResult], finished: int, as_json: bool) -> None:
    started = [result for result in results if result.runs]
    if started:
        echo(
            tabulate([*map(_row, started)], HEADERS, maxcolwidths=[None, None, 40], disable_numparse=True), err=as_json
        )
    for result in started:
        if result.verdict is Verdict.UNKNOWN:
            echo(f"{result.name} is inconclusive: {result.inconclusive_reason}", err=as_json)
    interrupted = finished < len(results)
    if interrupted:
        echo(f"interrupted: {finished} of {len(results)} hunts finished", err=True)
    echo(f"journal: {path}", err=True)
    if as_json:
        rows = [result_json(result, _command(experiment, result)) for result in started]
        echo_json({"store": str(path), "interrupted": interrupted, "bugs": rows})


def _row(result: BugResult) -> list[str]:
    return [
        result.name,
        FOUND_LABELS[result.verdict],
        ", ".join(sorted({finding.failure.qualified_checker for finding in result.findings})),
        str(result.runs),
        str(result.unknown or ""),
        *(f"{seconds:.0f} s" if seconds else "" for seconds in (result.virtual_s, result.wall_s, result.cpu_s)),
        str(result.found.seed) if result.found else "",
    ]


def _command(experiment: Experiment, result: BugResult) -> str | None:
    if result.found is None:
        return None
    chosen = with_choices(experiment, result.found.seed, result.found.choices)
    return run_command(msgspec.structs.replace(chosen, bug=result.bug))
