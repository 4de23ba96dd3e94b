"""The `raftstorm explore` command."""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.batch_options import connect_workers, jobs_option, require_positive, workers_option
from raftstorm.harness.cli.options import EXIT_CODES, MINUTES, debug_option, json_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import SEARCH_OPTIONS, RunCommand, given_options, run_options
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution.batch.local_executors import local_executor
from raftstorm.harness.execution.batch.progress import BatchProgress, show_progress
from raftstorm.harness.execution.batch.runner import Executor
from raftstorm.harness.execution.dispatch import MAX_SEED
from raftstorm.harness.exploring.expected_counts import count_expected
from raftstorm.harness.exploring.explorer import Explorer, SearchTotals
from raftstorm.harness.exploring.search_store import ROOT, SearchSettings, SearchStore, create_search, open_search
from raftstorm.harness.exploring.strategy import SHOWN_DEFAULTS, varied_options, with_choices
from raftstorm.harness.exploring.trial import DEFAULTS, Outcome, Trial, store_simulation, trial_runner
from raftstorm.harness.plugins.node.trigger_steps import FOCUSES, PROTOCOLS
from raftstorm.harness.run.checking.stored_run import with_node_command
from raftstorm.harness.run.config.experiment import STORED_DEFAULTS, Experiment, run_command
from raftstorm.harness.run.config.loading import build_experiment
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.harness.run.config.validation import check_expected
from raftstorm.results.analysis.failure_signature import merge_groups
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.plural import plural
from raftstorm.results.storage.replay_command import replay_command

DEFAULT_MINUTES: Final = 10.0


@click.command(cls=RunCommand)
@click.option(
    "--minutes", type=MINUTES, help="Time limit, in minutes or as in 30s.  [default: 10, unless --runs is given]"
)
@click.option("--runs", type=int, help="Maximum number of runs.")
@jobs_option
@workers_option
@click.option("--seed", type=int, help="First seed.  [default: random]")
@click.option("--learn/--blind", "learns", default=None, hidden=True)
@click.option("--keep-going", is_flag=True, help="Continue after the first failure.")
@click.option("--name", help="Name of the search.  [default: the time and the seed]")
@click.option("--resume", type=click.Path(path_type=Path), help="Resume the search in this directory.")
@run_options({*SEARCH_OPTIONS, "expected"}, {**SHOWN_DEFAULTS, "nemesis": "all"})
@json_option
@debug_option
def explore(
    minutes: float | None,
    runs: int | None,
    jobs: int | None,
    workers: str | None,
    seed: int | None,
    learns: bool | None,
    keep_going: bool,
    name: str | None,
    resume: Path | None,
    as_json: bool,
    debug: bool,
    **options: Any,
) -> None:
    """Search for failures by simulating thousands of seeds.

    Failing runs are stored in results/explore/NAME/runs. Use --resume to continue an interrupted search.

    Exit codes: 0 no failure, 1 a failure was found, 2 inconclusive (nearly all runs were unknown, or a harness error
    occurred), 3 could not run, 130 interrupted before anything failed.
    """
    require_positive(minutes=minutes, runs=runs, jobs=jobs)
    given = given_options(options)
    if workers is not None:
        _reject({"jobs": jobs}, "--workers, which uses every worker thread")
    if resume is not None:
        _reject(
            given | {"node-command": None, "seed": seed, "name": name, "learn" if learns else "blind": learns},
            "--resume, which keeps the original options",
        )
    if learns:
        echo("--learn has no effect: searches always use consecutive seeds.", err=True)
    store = None if resume is None else open_search(resume)
    experiment = _build_experiment(given, store)
    cluster = connect_workers(workers)
    store = store or _create_store(given, varied_options(experiment, given), seed, name)
    budget_s = None if minutes is None and runs is not None else 60 * (minutes or DEFAULT_MINUTES)
    session = Session(experiment, store, Explorer(experiment, store, keep_going=keep_going))
    with node_loader.use_node_source(experiment):
        session.run(cluster.simulation_executor() if cluster else local_executor(jobs), budget_s, runs)
    echo("\n".join(session.summary()), err=as_json)
    if as_json:
        echo_json(session.to_json())
    if session.verdict is not Verdict.INVALID:
        if session.explorer.journal_error:
            raise CannotRun(session.explorer.journal_error)
        if session.interrupted:
            raise click.exceptions.Exit(EXIT_INTERRUPTED)
    raise click.exceptions.Exit(EXIT_CODES[session.verdict])


def _reject(options: Mapping[str, Any], conflict: str) -> None:
    for name, value in options.items():
        if value is not None:
            raise BadInput(f"--{name} cannot be combined with {conflict}.")


def _create_store(
    options: Mapping[str, Any], varied: tuple[str, ...], seed: int | None, name: str | None
) -> SearchStore:
    options = {"simulator-version": Experiment().simulator_version, **options}
    first_seed = secrets.randbelow(MAX_SEED) if seed is None else seed
    folder = ROOT / (name or f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{first_seed}")
    return create_search(
        folder,
        SearchSettings(options=dict(options), first_seed=first_seed, varied=varied, version=version("raftstorm")),
    )


def _build_experiment(given: Mapping[str, Any], resumed: SearchStore | None) -> Experiment:
    if resumed is None:
        experiment = build_experiment(DEFAULTS, given)
    else:
        stored = build_experiment(DEFAULTS, {**STORED_DEFAULTS, **resumed.settings.options})
        experiment = with_node_command(stored, given.get("node-command"))
    check_expected(experiment.expected)
    plan = create_plan(experiment)
    plan.system.check(plan.system_options)
    node_loader.check(experiment)
    return experiment


@dataclass
class Session:
    """One invocation of `raftstorm explore`.

    Its reports include the results of earlier invocations of the same search."""

    experiment: Experiment
    store: SearchStore
    explorer: Explorer
    seconds: float = 0.0
    interrupted: dict[str, float | None] | None = None
    """How far the session got, if the user stopped it early."""

    @property
    def verdict(self) -> Verdict:
        return self.explorer.totals.verdict

    def run(self, executor: Executor, budget_s: float | None, max_runs: int | None) -> None:
        explorer = self.explorer
        with show_progress("exploring", budget_s) as progress, executor:
            progress.echo(f"search with first seed {self.store.settings.first_seed}, in {self.store.folder}")
            progress.status = lambda: [
                f"{explorer.session_runs / max(progress.now_s(), 1):.2f} runs/s",
                *_statistics(explorer.totals),
            ]
            for trial, outcome in explorer.explore(trial_runner(executor), progress, max_runs):
                self._store_failure(trial, outcome, progress)
            self.seconds = round(progress.now_s(), 3)
            if progress.interrupted() and progress.time_left_s() > 0 and explorer.session_runs != max_runs:
                self.interrupted = {
                    "seconds": self.seconds,
                    "of_seconds": budget_s,
                    "runs": explorer.session_runs,
                    "of_runs": max_runs,
                }

    def _store_failure(self, trial: Trial, outcome: Outcome, progress: BatchProgress) -> None:
        progress.echo(f"seed {outcome.seed} failed: {'; '.join(group.title for group in outcome.groups)}")
        try:
            if store_simulation(create_plan(trial.experiment), self.store.run_path(outcome)) != outcome.digest:
                progress.echo(
                    f"warning: seed {outcome.seed} behaved differently when repeated; it is not deterministic"
                )
        except StoreError as error:
            progress.echo(f"  not stored: {error}")

    def _stored_path(self, outcome: Outcome) -> Path | None:
        path = self.store.run_path(outcome)
        return path if (path / "verdict.json").exists() else None

    def _run_command(self, outcome: Outcome) -> str:
        experiment = with_choices(self.experiment, outcome.seed, outcome.choices)
        return run_command(msgspec.structs.replace(experiment, fork=outcome.fork))

    def summary(self) -> Iterator[str]:
        totals = self.explorer.totals
        conclusive = plural(totals.runs - totals.unknown, "conclusive run")
        if self.verdict is Verdict.VALID:
            yield f"VALID: no {'unexpected ' if totals.expected else ''}failures in {conclusive}"
            if totals.unknown:
                yield totals.describe_unknown()
        elif self.verdict is Verdict.UNKNOWN:
            yield f"UNKNOWN: {totals.inconclusive_reason}"
            if totals.reasons and not self.experiment.swarm and (workloads := len(self.experiment.workload)) > 1:
                yield f"hint: {workloads} workloads share each run; select fewer with --workload, or raise --rate"
        else:
            groups = merge_groups(group for outcome in totals.failures for group in outcome.groups)
            yield f"INVALID: {plural(len(groups), 'failure')}"
            for group in groups:
                outcomes = [outcome for outcome in totals.failures if any(map(group.matches, outcome.groups))]
                path = next(filter(None, map(self._stored_path, outcomes)), None)
                yield f"  {group.title}, in {len(outcomes)} of {conclusive}: {group.text}"
                yield f"    {replay_command(path) if path else self._run_command(outcomes[0])}"
            if totals.errors:
                yield f"warning: {totals.inconclusive_reason}"
        yield from self._expected_summary()
        yield f"{', '.join(_statistics(totals))}, {self.seconds:.0f} s"
        if self.explorer.journal_error:
            yield f"stopped early: {self.explorer.journal_error}"
        if done := self.interrupted:
            units = [unit for unit in ("seconds", "runs") if done[f"of_{unit}"] is not None]
            yield "interrupted: " + " and ".join(f"{done[unit]:.0f} of {done[f'of_{unit}']:g} {unit}" for unit in units)
        adapter = ["--node-command", self.experiment.node_command] if self.experiment.node_command else []
        with_faults = (outcome for outcome in totals.failures if outcome.faults)  # the others may have no operations
        if first := next(filter(None, map(self._stored_path, with_faults)), None):
            yield f"shrink: {shlex.join(['raftstorm', 'shrink', str(first), *adapter])}"
        yield f"resume: {shlex.join(['raftstorm', 'explore', '--resume', str(self.store.folder), *adapter])}"

    def _expected_summary(self) -> Iterator[str]:
        totals = self.explorer.totals
        for count in count_expected(self.experiment.expected, totals.expected):
            if not count.outcomes:
                yield f"expected {count.pattern!r}: matched nothing"
                continue
            yield f"expected {count.pattern!r}: in {len(count.outcomes)} of {plural(totals.runs, 'run')}"
            for failure in count.failures:
                role = "" if failure.matched else " (possibly a consequence)"
                yield f"  {failure.title}{role}, in {plural(failure.runs, 'run')}: {failure.text}"

    def to_json(self) -> dict[str, Any]:
        totals = self.explorer.totals
        return {
            "verdict": self.verdict.value,
            "reason": totals.inconclusive_reason if self.verdict is Verdict.UNKNOWN else None,
            "search": str(self.store.folder),
            "seed": self.store.settings.first_seed,
            "runs": totals.runs,
            "unknown": totals.unknown,
            "virtual_s": round(totals.virtual_s, 3),
            "cpu_s": round(totals.cpu_s, 3),
            "seconds": self.seconds,
            "interrupted": self.interrupted,
            "states": len(totals.states),
            "windows": {name: totals.windows[name] for name in (*PROTOCOLS, *FOCUSES)},
            "faults": dict(sorted(totals.faults.items())),
            "findings": [
                {
                    "seed": outcome.seed,
                    "fork": outcome.fork,
                    "digest": outcome.digest,
                    "anomalies": msgspec.to_builtins(outcome.findings),
                    "run": str(path) if (path := self._stored_path(outcome)) else None,
                    "command": self._run_command(outcome),
                }
                for outcome in totals.failures
            ],
            "expected": [
                {
                    "pattern": count.pattern,
                    "runs": len(count.outcomes),
                    "seeds": [outcome.seed for outcome in count.outcomes],
                    "command": self._run_command(count.outcomes[0]) if count.outcomes else None,
                    "failures": [failure._asdict() for failure in count.failures],
                }
                for count in count_expected(self.experiment.expected, totals.expected)
            ],
            "troubles": [{"seed": outcome.seed, "trouble": outcome.error} for outcome in totals.errors],
        }


def _statistics(totals: SearchTotals) -> list[str]:
    kinds = ", ".join(f"{kind} {count}" for kind, count in sorted(totals.faults.items()))
    return [
        f"{plural(totals.runs, 'run')} ({len(totals.failures)} invalid, {totals.unknown} unknown)",
        f"{totals.virtual_s / 3600:.2f} virtual hours",
        plural(len(totals.states), "distinct state"),
        f"{len(FOCUSES.keys() & totals.windows)} of {len(FOCUSES)} window interruptions",
        plural(totals.faults.total(), "fault") + (f" ({kinds})" if kinds else ""),
    ]
