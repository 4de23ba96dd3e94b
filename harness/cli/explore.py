"""The `raftstorm explore` command."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final, NamedTuple

import click
import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.backends.selection import is_simulator
from raftstorm.harness.batch.executors import local_executor
from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.batch_options import connect_workers, jobs_option, require_positive, workers_option
from raftstorm.harness.cli.options import EXIT_CODES, MINUTES, debug_option, json_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import RunCommand, choose_node, given_options, run_options
from raftstorm.harness.cli.search_session import RealSession, Session, SimulatedSession
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.node_coverage.node_coverage import open_coverage
from raftstorm.harness.options.experiment import OPTIONS, Experiment
from raftstorm.harness.options.loading import load_file, normalize, override
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.options.validation import check_expected
from raftstorm.harness.provenance.stored_code import require_trusted
from raftstorm.harness.run.naming import MAX_SEED
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.search.explorer import Explorer
from raftstorm.harness.search.real.earlier_bugs import last_search
from raftstorm.harness.search.real.run_search import local_clusters, remote_clusters
from raftstorm.harness.search.real.space import read_space
from raftstorm.harness.search.search_limits import SearchLimits, read_limits
from raftstorm.harness.search.search_page import write_search_page
from raftstorm.harness.search.search_store import ROOT, SearchSettings, SearchStore, create_search, open_search
from raftstorm.harness.search.strategy import SHOWN_DEFAULTS, varied_options
from raftstorm.results.storage.masking import secret_parameters
from raftstorm.results.storage.replay_command import explicit_options
from raftstorm.results.views.contained import contained

REAL_NODE_OPTIONS: Final = frozenset({"system", "compose", "cluster", "server", "inventory", "image"})
"""Any of these, or a file, selects real nodes."""
OWN_OPTIONS: Final = ("seed", "runs", "name", "results")
"""The options of a run that apply to the search as a whole."""
NOT_OFFERED: Final = frozenset(
    {*OWN_OPTIONS, "schedule", "keep", "interactive", "idle-timeout", "opens", "fork", "focus"}
)
"""The options that the user cannot pass on to the runs."""
VARIES: Final = "varies between runs"
USUAL_OPTIONS: Final = (
    *("compose", "system", "minutes", "keep-going", "expected", "param"),
    *("workload", "nemesis", "jobs", "seed", "resume", "json"),
)


class _SearchOptions(NamedTuple):
    """The options of the search as a whole, which are not passed on to its runs."""

    seed: int | None
    name: str | None
    results: str | None
    keep_going: bool
    jobs: int | None
    workers: str | None


@click.command(cls=RunCommand, usual=USUAL_OPTIONS)
@click.argument("experiment", metavar="[EXPERIMENT.toml]", required=False)
@click.option(
    "--minutes", type=MINUTES, help="Time limit, in minutes or as in 30s.  [default: 10, unless --runs is given]"
)
@click.option("--runs", type=int, help="Maximum number of runs.")
@jobs_option
@workers_option
@click.option("--seed", type=int, help="First seed.  [default: random]")
@click.option(
    "--keep-going",
    is_flag=True,
    help="Continue after a failure. On real nodes, reduce each bug to a schedule, and then avoid it.",
)
@click.option("--name", help="Name of the search.  [default: the time and the seed]")
@click.option("--results", metavar="DIR", help=f"The directory in which searches are stored.  [default: {ROOT}]")
@click.option(
    "--resume",
    type=click.Path(path_type=Path),
    help="Resume the search in this directory, with what is left of its limits.",
)
@run_options(
    OPTIONS.keys() - NOT_OFFERED,
    {
        "schedule-shape": "random; only in the simulator",
        **dict.fromkeys((*SHOWN_DEFAULTS, "concurrency", "final-restart"), VARIES),
        **{key: f"{OPTIONS[key].default:g}; varies on real nodes" for key in ("keys", "ops-per-key")},
        **dict.fromkeys(("load-shape", "sync-delay"), "none; varies on real nodes"),
        "call-timeout": "3s; measured on real nodes",
        "check-timeout": "300s; 10s on real nodes",
        "max-recovery": "none; on real nodes, the time allowed for start-up, unless recovery_timeout_s is set",
        "nemesis-interval": "as for `run`; on real nodes, no pause between episodes",
        "workload": "all",
        "nemesis": "all",
        "cluster": "sim; auto with a system; with --server, local if it supports power faults",
    },
)
@click.option(
    "--verbose", is_flag=True, help="On real nodes, list every failure in full, with its --expected patterns."
)
@json_option
@debug_option
def explore(
    experiment: str | None,
    minutes: float | None,
    jobs: int | None,
    workers: str | None,
    keep_going: bool,
    resume: Path | None,
    verbose: bool,
    as_json: bool,
    **flags: Any,
) -> None:
    """Search for failures in many short runs, each with other workloads, faults and settings.

    \b
    raftstorm explore --compose docker-compose.yml --system system.py --keep-going

    Without a file, --system, --compose, --server or a real --cluster, it searches the simulator. It chooses from the
    given workloads and faults, and keeps every other option that you give. Results are in results/explore/NAME.

    Exit codes: 0 no failure, 1 a failure was found, 2 inconclusive (nearly all runs were unknown, a harness error
    occurred, or changed code of your own node did not run), 3 could not run, 130 interrupted before anything failed.
    """
    given = override(load_file(experiment) if experiment else {}, normalize(given_options(flags)))
    runs = given.pop("runs", None)
    fixed_at_start = {key: given.pop(key, None) for key in ("seed", "name", "results")}
    search = _SearchOptions(**fixed_at_start, keep_going=keep_going, jobs=jobs, workers=workers)
    require_positive(minutes=minutes, runs=runs, jobs=jobs)
    if workers is not None:
        _reject_if_given({"jobs": jobs}, "--workers, which uses every worker thread")
    if resume is None:
        store = None
        is_real = _selects_real_nodes(given, from_file=experiment is not None)
        given |= choose_node(given, experiment)
    else:
        _reject_if_given(fixed_at_start, "--resume, which keeps the original options")
        store = open_search(resume)
        is_real = store.settings.real
        given = _resumed_options(store, given, from_file=experiment is not None)
    session = _real_session(given, search, store) if is_real else _simulated_session(given, search, store)
    session.verbose = verbose
    session.run(_limits(session.store, minutes, runs))
    _report(session, as_json)


def _limits(store: SearchStore, minutes: float | None, runs: int | None) -> SearchLimits:
    """New limits count from now. Without any, a resumed search has what is left of its last ones."""
    if minutes is None and runs is None:
        return read_limits(store.folder)
    finished = sum(1 for _ in store.journal.read())
    return SearchLimits(
        total_runs=None if runs is None else finished + runs, seconds_left=None if minutes is None else 60 * minutes
    )


def _report(session: Session, as_json: bool) -> None:
    """Prints the results of a search, writes its page, and exits."""
    echo("\n".join(session.summary()), err=as_json)
    summary: dict[str, Any] = {"verdict": session.verdict.value, "search": str(session.store.folder)}
    with contained("the JSON summary", session.errors.add):
        summary = session.to_json()
    with contained("the report", session.errors.add):
        echo(f"report: {write_search_page(session.store, summary.get('warnings', []))}", err=True)
    for line in (errors := sorted(session.errors)):
        echo(line, err=True)
    if as_json:
        echo_json(summary | {"errors": errors})
    if session.verdict is not Verdict.INVALID:
        if session.explorer.stop_reason:
            raise CannotRun(session.explorer.stop_reason)
        if session.interrupted:
            raise click.exceptions.Exit(EXIT_INTERRUPTED)
    raise click.exceptions.Exit(EXIT_CODES[session.verdict])


def _reject_if_given(options: Mapping[str, Any], conflict: str) -> None:
    for name, value in options.items():
        if value is not None:
            raise BadInput(f"--{name} cannot be combined with {conflict}.")


def _selects_real_nodes(options: Mapping[str, Any], *, from_file: bool) -> bool:
    if is_simulator(options.get("cluster")) or "node-command" in options:
        return False
    return from_file or not REAL_NODE_OPTIONS.isdisjoint(options)


def _resumed_options(store: SearchStore, given: Mapping[str, Any], *, from_file: bool) -> dict[str, Any]:
    """Returns the options of a stored search.

    The user may repeat those that name code or hosts, such as --system, and must if the search is from elsewhere."""
    stored = normalize(store.settings.options)
    repeatable = explicit_options(stored)
    secrets = secret_parameters(stored, given.get("param", ()))
    if not from_file:  # a file may repeat the other options, since it usually is the one that started the search
        others = {key: given[key] for key in given if key not in repeatable}
        if secrets and secrets == list(given["param"]):
            del others["param"]
        _reject_if_given(others, "--resume, which keeps the original options")
    require_trusted(stored, given, store.origin)
    if secrets:
        stored["param"] = [*stored["param"], *secrets]  # the last setting of a name counts
    return stored | {key: given[key] for key in repeatable if key in given}


def _real_session(given: Mapping[str, Any], search: _SearchOptions, resumed_store: SearchStore | None) -> Session:
    space, notice = read_space(given)
    if notice:
        echo(notice, err=True)
    backend = space.plan.backend
    if dask := connect_workers(search.workers):
        dask.check_backend(type(backend), "This search")
    clusters = remote_clusters(backend, dask.real_executor()) if dask else local_clusters(backend, search.jobs)
    store = resumed_store or _create_store(space.options, search, real=True)
    explorer = _create_explorer(space.plan.experiment, store, search)
    last = None if resumed_store else last_search(store)
    return RealSession(space.plan.experiment, store, explorer, space, clusters, search.jobs, last)


def _simulated_session(given: Mapping[str, Any], search: _SearchOptions, resumed_store: SearchStore | None) -> Session:
    experiment = build_experiment(DEFAULTS, given)
    if not experiment.simulated:
        raise BadInput("This search is of the simulator, so it needs --cluster sim.")
    if refused := NOT_OFFERED.intersection(given):
        raise BadInput(f"A search cannot use the option {min(refused)!r}.")
    check_expected(experiment.expected)
    plan = create_plan(experiment)
    plan.system.check(plan.system_options)
    node_loader.check(experiment)
    if resumed_store and resumed_store.settings.version != version("raftstorm"):
        echo("warning: this search began in another version, so its first seeds may give other runs now", err=True)

    dask = connect_workers(search.workers)
    store = resumed_store or _create_store(given, search, varied=varied_options(experiment, given))
    executor = dask.simulation_executor() if dask else local_executor(search.jobs)
    return SimulatedSession(experiment, store, _create_explorer(experiment, store, search), executor)


def _create_explorer(experiment: Experiment, store: SearchStore, search: _SearchOptions) -> Explorer:
    coverage = open_coverage(store.folder, experiment.node_source)
    return Explorer(experiment, store, keep_going=search.keep_going, coverage=coverage)


def _create_store(options: Mapping[str, Any], search: _SearchOptions, **fields: Any) -> SearchStore:
    seed = secrets.randbelow(MAX_SEED) if search.seed is None else search.seed
    name = search.name or f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{seed}"
    settings = SearchSettings(
        options=msgspec.to_builtins(options), first_seed=seed, version=version("raftstorm"), **fields
    )
    return create_search(Path(search.results or ROOT) / name, settings)
