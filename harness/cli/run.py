"""`raftstorm run`: one experiment, or the same experiment with several seeds."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click
import msgspec
from tabulate import tabulate

from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.backends.search_cache import shared_between_runs
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, verbose_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import RunCommand, given_options, run_options
from raftstorm.harness.execution import dispatch
from raftstorm.harness.execution.batch.sequential_runs import run_series
from raftstorm.harness.execution.replay.comparison import compare_replays, with_answers
from raftstorm.harness.execution.replay.confirmation import attempt_of, remember, stored_baseline
from raftstorm.harness.run.config.experiment import OPTIONS, option_flags
from raftstorm.harness.run.config.loading import normalize, override, read_experiment
from raftstorm.harness.run.config.plan import Plan

USUAL_OPTIONS: Final = (
    *("compose", "system", "param", "workload", "nemesis", "schedule"),
    *("time-limit", "rate", "seed", "runs", "name", "json"),
)
_WORST_FIRST: Final = (Verdict.INVALID, Verdict.UNKNOWN, Verdict.VALID)


@click.command(cls=RunCommand, usual=USUAL_OPTIONS)
@click.argument("experiment", metavar="[EXPERIMENT.toml]", required=False)
@run_options()
@verbose_option
@json_option
@debug_option
def run(experiment: str | None, verbose: bool, as_json: bool, **flags: Any) -> None:
    """Start a cluster, inject faults and check the history.

    \b
    raftstorm run --compose docker-compose.yml --system system.py
    raftstorm run raftstorm.toml

    Every option has a default. A TOML file may set options under the same names; flags override it. A DURATION is
    a number of seconds, or has units: 500ms, 10s, 2m.
    """
    options, file = read_experiment(experiment) if experiment else ({}, None)
    baseline = stored_baseline(file.content, str(experiment)) if file else None
    plan, notice = dispatch.prepare_plan(override(options, given_options(flags)))
    if notice:
        echo(notice, err=True)
    verdicts, combined, exit_code = execute_runs(plan, as_json, verbose)
    if experiment and baseline:
        attempts = list(map(attempt_of, verdicts))
        earlier = remember(attempts, [baseline], Path(plan.experiment.results))
        comparison = with_answers(
            compare_replays(experiment, {}, {}, verdicts), [baseline], verdicts, attempts, earlier
        )
        echo("\n".join(["", *comparison.lines(command_again("run", experiment, given_options(flags)))]), err=as_json)
        combined = combined | {"replay": msgspec.to_builtins(comparison)}
    if as_json:
        echo_json(combined)
    raise click.exceptions.Exit(exit_code)


def command_again(verb: str, source: Path | str, given: Mapping[str, Any]) -> str:
    """Returns the user's command without --runs, and without the name that is now taken."""
    flags = (
        option_flags(OPTIONS[key], value) for key, value in normalize(given).items() if key not in ("runs", "name")
    )
    return shlex.join(["raftstorm", verb, str(source), *(word for words in flags for word in words)])


def execute_runs(plan: Plan, as_json: bool, verbose: bool = False) -> tuple[list[dict[str, Any]], dict[str, Any], int]:
    """Executes and prints the plan's runs. Returns their verdicts, the combined JSON object and the exit code."""
    if plan.script and plan.script.warning:
        echo(f"warning: {plan.script.warning}", err=True)
    with shared_between_runs({}):
        verdicts, aborted = _execute_series(plan, as_json, verbose)
    requested = plan.experiment.runs
    combined = _combine(verdicts, requested)
    if requested > 1:
        echo(_series_table(verdicts, requested), err=as_json)
    verdict = Verdict(combined["verdict"])
    exit_code = EXIT_INTERRUPTED if aborted and verdict is not Verdict.INVALID else EXIT_CODES[verdict]
    return verdicts, combined, exit_code


def _execute_series(plan: Plan, as_json: bool, verbose: bool = False) -> tuple[list[dict[str, Any]], bool]:
    """Executes the runs and prints their summaries. Returns the verdicts, and whether the user aborted a later run."""
    verdicts: list[dict[str, Any]] = []
    try:
        for folder, verdict in run_series(plan):
            from raftstorm.results.views.summary import summary  # late, so that it does not delay the first run

            echo(summary(verdict, folder.report_path, verbose=verbose), err=as_json)
            verdicts.append(verdict)
    except KeyboardInterrupt:
        if not verdicts:
            raise
        return verdicts, True
    except BaseException:
        if verdicts:  # show the earlier results before the error message
            echo(_series_table(verdicts, plan.experiment.runs), err=as_json)
        raise
    return verdicts, False


def _combine(verdicts: Sequence[dict[str, Any]], requested: int) -> dict[str, Any]:
    """Returns the verdict of the worst run, with a list of all runs added.

    If the series is incomplete, a valid verdict becomes unknown."""
    if requested == 1:
        return verdicts[0]
    worst_first = sorted(verdicts, key=lambda outcome: _WORST_FIRST.index(Verdict(outcome["verdict"])))
    missing = [Verdict.UNKNOWN] if len(verdicts) < requested else []
    return worst_first[0] | {
        "verdict": merge([*(Verdict(outcome["verdict"]) for outcome in verdicts), *missing]).value,
        "runs": [
            {name: outcome.get(name) for name in ("run", "seed", "verdict", "seconds", "interrupted")}
            for outcome in verdicts
        ],
        "runs_asked": requested,
    }


def _series_table(verdicts: Sequence[dict[str, Any]], requested: int) -> str:
    from raftstorm.results.views.formatting import interrupted_text

    rows = [
        [
            Path(outcome["run"] or "(not kept)").name,
            outcome["seed"],
            ", ".join(filter(None, [outcome["verdict"], interrupted_text(outcome.get("interrupted"))])),
            outcome["operations"]["total"],
            outcome["seconds"],
        ]
        for outcome in verdicts
    ]
    table = tabulate(rows, headers=["run", "seed", "verdict", "operations", "seconds"])
    incomplete = len(verdicts) < requested
    return f"{table}\n\nstopped early: {len(verdicts)} of {requested} runs finished" if incomplete else table
