"""`raftstorm run`: one experiment, or the same experiment with several seeds."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import Ending, Play, tally
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.batch_options import require_positive
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, verbose_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import RunCommand, choose_node, given_options, run_options
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.experiment_runs import ExperimentRuns
from raftstorm.harness.options.experiment import OPTIONS, option_flags
from raftstorm.harness.options.loading import normalize, override, read_experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.planning import plan_with
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.replay.baselines import distinct_failures, stored_baseline
from raftstorm.harness.shrink.replay.comparison import Comparison, compare_replays, with_answers, with_search
from raftstorm.harness.shrink.replay.confirmation import MAX_RUNS
from raftstorm.harness.shrink.replay.recorded_build import MAX_MINUTES
from raftstorm.harness.shrink.replay.variant_search import VariantSearch
from raftstorm.harness.shrink.result import NotReproduced
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.list_verdict import failing_parts
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import REPRODUCERS, RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.storage.untrusted_values import plain

USUAL_OPTIONS: Final = (
    *("compose", "system", "param", "workload", "nemesis", "schedule", "scenario"),
    *("cluster", "nodes", "bug", "time-limit", "rate", "seed", "runs", "json"),
)
MEASURING_MINUTES: Final = 6


@click.command(cls=RunCommand, usual=USUAL_OPTIONS)
@click.argument("experiment", metavar="[EXPERIMENT.toml]", required=False)
@run_options()
@click.option(
    "--jobs",
    type=int,
    metavar="N",
    help="Number of runs at once.  [default: 1; for scenarios and reproducers, as many as there is CPU for]",
)
@verbose_option
@json_option
@debug_option
def run(experiment: str | None, jobs: int | None, verbose: bool, as_json: bool, **flags: Any) -> None:
    """Start a cluster, inject faults and check the history.

    \b
    raftstorm run --compose docker-compose.yml --system system.py
    raftstorm run raftstorm.toml

    Every option has a default. A TOML file may set options under the same names; flags override it. A DURATION is
    a number of seconds, or has units: 500ms, 10s, 2m.
    """
    options, file = read_experiment(experiment) if experiment else ({}, None)
    baseline = stored_baseline(file.content, str(experiment)) if file else None
    given = given_options(flags)
    node = choose_node(override(options, normalize(given)), experiment)
    planner = partial(plan_with, options | node)
    plan, notice = planner(given)
    if notice:
        echo(notice, err=True)
    require_positive(jobs=jobs)
    if jobs and not (plan.experiment.scenario or plan.experiment.runs > 1 or baseline):
        raise BadInput("--jobs needs several runs: add --runs or --scenario.")
    baselines = [baseline] if baseline else []
    session = RunSession(plan, planner, given, baselines, as_json=as_json, verbose=verbose, jobs=jobs)
    verdicts = session.execute()
    is_single = "runs" not in (*options, *given) and not (baseline or plan.experiment.keep)
    if plan.experiment.scenario and is_single and not plan.backend.simulated:
        session.write_reproducers()
    comparison = compare_replays(str(experiment), RunInfo(), {}, verdicts) if baseline else None
    session.finish(
        comparison, command_again("run", str(experiment), given) if baseline else "", is_reproducer=bool(baseline)
    )


def command_again(verb: str, source: Path | str, given: Mapping[str, Any]) -> str:
    """Returns the user's command without --runs, and without the name that is now taken."""
    flags = (
        option_flags(OPTIONS[key], value) for key, value in normalize(given).items() if key not in ("runs", "name")
    )
    return shlex.join(["raftstorm", verb, str(source), *(word for words in flags for word in words)])


def count_verdicts(verdicts: Sequence[Verdict]) -> str:
    """Returns a sentence such as "2 of 4 runs are valid, 1 is invalid, 1 is unknown."."""
    valid = verdicts.count(Verdict.VALID)
    parts = [f"{valid} of {len(verdicts)} runs {'is' if valid == 1 else 'are'} valid"]
    for verdict in (Verdict.INVALID, Verdict.UNKNOWN):
        count = verdicts.count(verdict)
        if count:
            parts.append(f"{count} {'is' if count == 1 else 'are'} {verdict.value}")
    return f"{', '.join(parts)}."


class RunSession:
    """Executes and prints the runs of one command. With `baselines`, it answers whether those failures are gone."""

    def __init__(
        self,
        plan: Plan,
        planner: Callable[[Mapping[str, Any]], tuple[Plan, str]],
        given: Mapping[str, Any],
        baselines: Sequence[Baseline],
        *,
        as_json: bool,
        verbose: bool,
        jobs: int | None = None,
    ) -> None:
        self._as_json = as_json
        self._verbose = verbose
        self._echo = partial(echo, err=as_json)
        self._runs = ExperimentRuns(plan, planner, given, baselines, jobs=jobs, echo=self._echo, verbose=verbose)
        self._summarizes_each_run = verbose or not (self._runs.is_series or plan.experiment.scenario)
        self._reproducers: list[str] = []

    def execute(self) -> list[dict[str, Any]]:
        runs = self._runs
        if runs.until_answered:
            echo(f"running until there is an answer (at most {MAX_RUNS} runs or {MAX_MINUTES} minutes)", err=True)
        try:
            runs.execute(self._print_run)
        finally:  # the earlier results come before any error message
            if runs.records:
                self._print_results()
            if 0 < len(runs.records) < runs.requested:
                self._echo(f"\nstopped early: {len(runs.records)} of {runs.requested} runs finished")
        return [record.content for record in runs.records]

    def search_variants(self, search: VariantSearch) -> list[dict[str, Any]]:
        """Like `execute`, it returns the verdicts of all runs."""
        if not (search.is_futile or self._runs.was_interrupted):
            echo("the failure did not recur, so it is searched for in variants of the run, with other timing", err=True)
        self._runs.search_variants(search, self._print_variant)
        return [record.content for record in self._runs.records]

    def _print_variant(self, record: RunRecord) -> None:
        self._echo("\nA variant has failed:")
        self._print_summary(record.content)

    def _print_run(self, record: RunRecord) -> None:
        from raftstorm.results.views.formatting import interrupted_text

        runs, verdict = self._runs, record.content
        if runs.plan.backend.simulated and runs.plan.experiment.scenario and (self._verbose or not runs.is_series):
            for play in record.details.scenarios:  # a simulation has not shown them as they ended
                if play.begin and not play.is_skipped:
                    echo(play.line(), err=True)
        for play in () if runs.plan.backend.simulated else record.details.scenarios:
            if play.announced:
                correction = f"{play.name} was shown as {play.announced}, but the final check has corrected that"
                echo(plain(f"{correction}: {play.line()}", 1000), err=True)
        if runs.is_series:
            outcome = ", ".join(filter(None, [verdict["verdict"], interrupted_text(verdict.get("interrupted"))]))
            size = plural(verdict["operations"]["total"], "operation")
            self._echo(f"run {len(runs.records)}: {outcome} (seed {verdict['seed']}, {size}) {verdict['run'] or ''}")
        if self._summarizes_each_run:
            self._print_summary(verdict)

    def _first_of_each_failure(self) -> Iterator[RunRecord]:
        known: list[ObservedFailure] = []
        for record in self._runs.records:
            if new := distinct_failures([record.details], known):
                known += new
                yield record

    def write_reproducers(self) -> None:
        """Measures violated scenarios until each failure has a reliable one. No error may replace the verdict."""
        [record] = self._runs.records
        if record.folder is None or record.content.get("not_kept"):
            return
        reliable: list[ObservedFailure] = []
        commands = {}
        for source in failing_parts(record.folder):
            verdict = source.stored_verdict()
            play = next((each for each in verdict.scenarios if each.outcome is Ending.VIOLATED), None)
            if play is None or self._runs.was_interrupted:
                continue
            commands[play.name] = replay_command(source.path)
            new = [each for each in distinct_failures([verdict], reliable) if each.failure.rule not in play.tolerated]
            if new:
                result = self._write_reproducer(source, play, new[0] if play.tolerated else None)
                if result:
                    commands[play.name] = command_for("run", Path(result["experiment"]))
                if result and result["instead_of"]:
                    commands[play.name] += "  # for another failure of the same steps, which may be the same bug"
                elif result and 2 * result["rate"]["failed"] > result["rate"]["runs"]:
                    reliable += new
        if commands and len(record.details.scenarios) > 1:
            self._finish_list(record, commands)

    def _write_reproducer(
        self, source: RunFolder, play: Play, failure: ObservedFailure | None
    ) -> dict[str, Any] | None:
        from raftstorm.harness.cli.shrink import make_reproducer
        from raftstorm.harness.shrink.real.search import INTERRUPTED

        runs = self._runs
        expected = (*runs.plan.experiment.expected, *play.tolerated)  # or else they would end the scenario first
        recorded = source.info()
        faults = tuple(recorded.options["nemesis"])  # the run may have done without some of the plan's
        plan = runs.plan.with_options(seed=recorded.seed, nemesis=faults, expected=tuple(dict.fromkeys(expected)))
        is_list = len(plan.experiment.scenario) > 1
        results, name = (source.whole.path / REPRODUCERS, play.name) if is_list else (source.path.parent, None)
        self._echo("")
        try:
            result = make_reproducer(source, plan, results, name, MEASURING_MINUTES, self._as_json, None, failure)
        except NotReproduced as error:
            self._echo(f"{play.name} has no measured rate: {error.details}.")
            runs.was_aborted = error.caveat == INTERRUPTED
        except (RaftstormError, StoreError) as error:
            self._echo(f"{play.name} has no reproducer: {error}")
        else:
            self._reproducers.append(result["experiment"])
            runs.was_aborted = result["incomplete"] == INTERRUPTED
            return result
        return None

    def _finish_list(self, record: RunRecord, commands: Mapping[str, str]) -> None:
        """The measurements have pushed the summary off the screen, so this ends with what needs attention."""
        from raftstorm.results.views.report import render

        assert record.folder is not None
        with suppress(StoreError):
            render(record.folder.path)  # it now has the reproducers
        lines = [f"\nScenarios: {tally(record.details.scenarios, names_misses=False)}"]
        for play in record.details.scenarios:
            if play.outcome in (Ending.VIOLATED, Ending.SUSPECTED):
                lines.append(plain(play.line(), 1000))
            if play.name in commands:
                lines.append(f"  after a fix: {commands[play.name]}")
        self._echo("\n".join([*lines, f"Report: {record.folder.report_path}"]))

    def _print_results(self) -> None:
        runs = self._runs
        if not self._summarizes_each_run:
            self._print_distinct_results()
        if len(runs.records) > 1 and not runs.confirmation and (plays := runs.played()):
            self._echo(f"\nScenarios of all {len(runs.records)} runs: {tally(plays)}")
        if len(runs.records) > 1 and not runs.confirmation:  # a confirmation ends with its answer
            self._echo(f"\n{count_verdicts([record.verdict for record in runs.records])}")

    def _print_distinct_results(self) -> None:
        """Summarizes the first run with each failure, or else the worst run. Passes need nothing but their answer."""
        runs = self._runs
        failing = [*self._first_of_each_failure()]
        for record in failing:
            self._print_summary(record.content)
        worst = runs.worst()
        if not failing and not (runs.confirmation and worst.verdict is Verdict.VALID):
            self._print_summary(worst.content)

    def _print_summary(self, verdict: Mapping[str, Any]) -> None:
        from raftstorm.results.views.summary import summary  # late, so that it does not delay the first run

        report = RunFolder(Path(verdict["run"] or "")).report_path
        text = summary(decode_verdict(verdict), report, verbose=self._verbose)
        self._echo(f"\n{text}" if self._runs.is_series or "scenarios" in verdict else text)

    def finish(self, comparison: Comparison | None, command: str, *, is_reproducer: bool = False) -> None:
        """Prints the answers and the JSON object, and exits. `command` continues the series."""
        runs = self._runs
        combined = runs.combined()
        if self._reproducers:
            combined["reproducers"] = self._reproducers
        if comparison:
            if tried := runs.confirmation:
                verdicts = [record.content for record in runs.records]
                script = (runs.plan.script or Script()) if is_reproducer else None
                comparison = with_answers(comparison, tried.baselines, verdicts, tried.attempts, tried.earlier, script)
            if runs.search:
                comparison = with_search(comparison, runs.search)
            self._echo("\n".join(["", *comparison.lines(command)]))
            combined["replay"] = msgspec.to_builtins(comparison)
        if self._as_json:
            echo_json(combined)
        verdict = Verdict(combined["verdict"])
        is_cut_short = runs.was_aborted or bool((runs.until_answered or runs.search) and runs.was_interrupted)
        raise click.exceptions.Exit(
            EXIT_INTERRUPTED if is_cut_short and verdict is not Verdict.INVALID else EXIT_CODES[verdict]
        )
