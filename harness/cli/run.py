"""`raftstorm run`: one experiment, or the same experiment with several seeds."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.raft.scenario_log import NAME as REACH_CHECKER
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known, reached_in, tally, violated_in
from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.batch.scenario_clusters import ScenarioClusters, why_one_cluster
from raftstorm.harness.batch.sequential_runs import Series
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.batch_options import require_positive
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, verbose_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import RunCommand, given_options, run_options
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.options.experiment import OPTIONS, option_flags
from raftstorm.harness.options.loading import normalize, override, read_experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.shrink.replay.comparison import Comparison, compare_replays, with_answers
from raftstorm.harness.shrink.replay.confirmation import (
    MAX_RUNS,
    Baseline,
    Conclusion,
    distinct_failures,
    stored_baseline,
    verdict_with,
)
from raftstorm.harness.shrink.replay.recorded_build import MAX_MINUTES, Confirmation
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

USUAL_OPTIONS: Final = (
    *("compose", "system", "param", "workload", "nemesis", "schedule", "scenario"),
    *("cluster", "nodes", "bug", "time-limit", "rate", "seed", "runs", "json"),
)
MEASURING_MINUTES: Final = 6
_WORST_FIRST: Final = (Verdict.INVALID, Verdict.UNKNOWN, Verdict.VALID)


@click.command(cls=RunCommand, usual=USUAL_OPTIONS)
@click.argument("experiment", metavar="[EXPERIMENT.toml]", required=False)
@run_options()
@click.option(
    "--jobs",
    type=int,
    metavar="N",
    help="Number of clusters that share the scenarios.  [default: as many as there is CPU for]",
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
    given, planner = given_options(flags), partial(_plan_with, options)
    plan, notice = planner(given)
    if notice:
        echo(notice, err=True)
    require_positive(jobs=jobs)
    if jobs and not (plan.experiment.scenario or baseline):
        raise BadInput("--jobs needs --scenario or a reproducer: other runs are executed one after another.")
    if jobs and jobs > 1 and (limit := why_one_cluster(plan)):
        raise BadInput(f"--jobs cannot be combined with {limit}.")
    baselines = [baseline] if baseline else []
    session = RunSession(plan, planner, given, baselines, as_json=as_json, verbose=verbose, jobs=jobs)
    verdicts = session.execute(scenario_jobs=jobs)
    is_single = "runs" not in (*options, *given) and not (baseline or plan.experiment.keep)
    if plan.experiment.scenario and is_single and not plan.backend.simulated:
        session.write_reproducers()
    comparison = compare_replays(str(experiment), RunInfo(), {}, verdicts) if baseline else None
    session.finish(comparison, command_again("run", str(experiment), given) if baseline else "")


def _plan_with(options: Mapping[str, Any], overrides: Mapping[str, Any]) -> tuple[Plan, str]:
    return prepare_plan(override(options, overrides))


def command_again(verb: str, source: Path | str, given: Mapping[str, Any]) -> str:
    """Returns the user's command without --runs, and without the name that is now taken."""
    flags = (
        option_flags(OPTIONS[key], value) for key, value in normalize(given).items() if key not in ("runs", "name")
    )
    return shlex.join(["raftstorm", verb, str(source), *(word for words in flags for word in words)])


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
        self._as_json, self._verbose, self._echo = as_json, verbose, partial(echo, err=as_json)
        self._requested, self._was_aborted = plan.experiment.runs, False
        self._until_answered = bool(baselines) and not ("runs" in given or plan.experiment.keep)
        self._is_series = self._until_answered or self._requested > 1
        notices = set[str]() if self._is_series and not verbose else None
        self._series = Series(plan, partial(planner, given), self._until_answered and "seed" not in given, notices)
        self._summarizes_each_run = verbose or not (self._is_series or plan.experiment.scenario)
        self._series.max_jobs = jobs
        self._confirmation = Confirmation(self._series, baselines, planner, given, self._echo) if baselines else None
        self._verdicts: list[dict[str, Any]] = []
        self._reproducers: list[str] = []
        self._lists: list[list[dict[str, Any]]] = []
        """The runs of each repetition of the scenarios."""

    def execute(self, scenario_jobs: int | None = 1) -> list[dict[str, Any]]:
        from raftstorm.results.views.formatting import interrupted_text

        verdicts, script = self._verdicts, self._series.plan.script
        if script and script.warning:
            echo(f"warning: {script.warning}", err=True)
        if self._until_answered:
            echo(f"running until there is an answer (at most {MAX_RUNS} runs or {MAX_MINUTES} minutes)", err=True)
        try:
            for verdict in self._run(scenario_jobs):
                verdicts.append(verdict)
                if self._is_series:
                    outcome = ", ".join(
                        filter(None, [verdict["verdict"], interrupted_text(verdict.get("interrupted"))])
                    )
                    size = plural(verdict["operations"]["total"], "operation")
                    self._echo(
                        f"run {len(verdicts)}: {outcome} (seed {verdict['seed']}, {size}) {verdict['run'] or ''}"
                    )
                if self._summarizes_each_run:
                    self._print_summary(verdict)
        except KeyboardInterrupt:
            if not verdicts:
                raise
            self._was_aborted = True
        finally:  # the earlier results come before any error message
            if self._until_answered:
                self._requested = len(verdicts)
            self._print_results()
            if 0 < len(verdicts) < self._requested:
                self._echo(f"\nstopped early: {len(verdicts)} of {self._requested} runs finished")
        return verdicts

    def _run(self, scenario_jobs: int | None) -> Iterator[dict[str, Any]]:
        if self._confirmation:
            yield from self._confirmation.run(until_answered=self._until_answered)
        while not (self._confirmation or self._series.is_interrupted) and len(self._verdicts) < self._requested:
            if not self._series.plan.experiment.scenario:
                yield from self._series.run()
                continue
            self._lists.append(runs := list[dict[str, Any]]())
            for verdict in ScenarioClusters(self._series, scenario_jobs, partial(echo, err=True)).play():
                self._requested += bool(runs)
                runs.append(verdict)
                yield verdict

    def _played(self) -> list[Play]:
        """Returns each scenario once for each repetition, in the order of the list."""
        if not self._lists:
            return _plays_of(self._verdicts)
        unplayed = [Play(name, Ending.NOT_PLAYED) for name in self._series.plan.experiment.scenario]
        return [play for runs in self._lists if runs for play in best_known([*unplayed, *_plays_of(runs)])]

    def _decisive(self) -> list[dict[str, Any]]:
        """Leaves out a run that is unknown only because it reached no scenario, if another with its list did.

        A run of scenarios that was interrupted comes first, so that the result says so."""
        shared = (runs for runs in self._lists if reached_in(_plays_of(runs)))
        excused = [verdict for runs in shared for verdict in runs if _lacks_only_scenarios(verdict)]
        decisive = [verdict for verdict in self._verdicts if verdict not in excused]
        return sorted(decisive, key=lambda verdict: not (self._lists and verdict.get("interrupted")))

    def _in_list_order(self) -> list[dict[str, Any]]:
        """Clusters end in any order, but a failure belongs to the first scenario that shows it."""
        names = [*dict.fromkeys(violated_in(self._played()))]

        def position(verdict: Mapping[str, Any]) -> int:
            return min(
                (names.index(name) for name in violated_in(_plays_of([verdict])) if name in names), default=len(names)
            )

        return sorted(self._verdicts, key=position)

    def _first_of_each_failure(self) -> Iterator[dict[str, Any]]:
        known: list[ObservedFailure] = []
        for verdict in self._in_list_order():
            if new := _new_failures(verdict, known):
                known += new
                yield verdict

    def write_reproducers(self) -> None:
        """Measures violated scenarios until each failure has a reliable one. No error may replace the verdict."""
        from raftstorm.harness.cli.shrink import NotReproduced, make_reproducer
        from raftstorm.harness.shrink.real.search import INTERRUPTED

        reliable: list[ObservedFailure] = []
        for verdict in self._in_list_order():
            play = next((each for each in _plays_of([verdict]) if each.outcome is Ending.VIOLATED), None)
            new = [
                each for each in _new_failures(verdict, reliable) if play and each.failure.rule not in play.tolerated
            ]
            if not (play and new and verdict["run"]) or self._was_aborted or self._series.is_interrupted:
                continue
            source, plan = RunFolder(Path(verdict["run"])), self._series.plan
            expected = (*plan.experiment.expected, *play.tolerated)  # or else they would end the scenario first
            experiment = msgspec.structs.replace(
                plan.experiment, seed=verdict["seed"], expected=tuple(dict.fromkeys(expected))
            )
            plan, failure = replace(plan, experiment=experiment), new[0] if play.tolerated else None
            self._echo("")
            try:
                result = make_reproducer(
                    source, plan, source.path.parent, None, MEASURING_MINUTES, self._as_json, None, failure
                )
                self._reproducers.append(result["experiment"])
                reliable += new if 2 * result["rate"]["failed"] > result["rate"]["runs"] else ()
                self._was_aborted = result["incomplete"] == INTERRUPTED
            except NotReproduced as error:
                self._echo(f"{source.name} has no measured rate: {'; '.join(filter(None, error.args))}.")
                self._was_aborted = error.caveat == INTERRUPTED
            except (RaftstormError, StoreError) as error:
                self._echo(f"{source.name} has no reproducer: {error}")

    def _print_results(self) -> None:
        verdicts, plays = self._verdicts, self._played()
        is_shared = len(verdicts) > 1 and not (self._is_series or self._confirmation or self._verbose)
        if is_shared and all(verdict["verdict"] != Verdict.INVALID for verdict in verdicts):
            worst = min(self._decisive(), key=_rank)
            self._print_summary(worst | {"scenarios": msgspec.to_builtins(plays)})
            self._echo(f"\n{len(verdicts)} runs shared the scenarios. The rest of the summary is about one.")
            self._echo("\n".join(f"Further run: {verdict['run']}" for verdict in verdicts if verdict is not worst))
            return
        if not self._summarizes_each_run:
            self._print_distinct_results()
        if len(verdicts) > 1 and not self._confirmation and plays:
            self._echo(f"\nScenarios of all {len(verdicts)} runs: {tally(plays)}")

    def _print_distinct_results(self) -> None:
        """Summarizes the first run with each failure, or else the worst run. Passes need nothing but their answer."""
        for verdict in (failing := [*self._first_of_each_failure()]):
            self._print_summary(verdict)
        for verdict in () if self._is_series else self._verdicts:  # a series has a line for each run
            if verdict["verdict"] == Verdict.INVALID and verdict not in failing:
                self._echo(f"Also invalid, with one of those failures: {verdict['run']}")
        worst = min(self._decisive(), key=_rank, default=None)
        if worst and not failing and not (self._confirmation and worst["verdict"] == Verdict.VALID):
            self._print_summary(worst)

    def _print_summary(self, verdict: Mapping[str, Any]) -> None:
        from raftstorm.results.views.summary import summary  # late, so that it does not delay the first run

        report = RunFolder(Path(verdict["run"] or "")).report_path
        text = summary(decode_verdict(verdict), report, verbose=self._verbose)
        self._echo(f"\n{text}" if self._is_series or "scenarios" in verdict else text)

    def _combine(self) -> dict[str, Any]:
        """Returns the verdict of the worst run, with a list of all runs added.

        If the series is incomplete, a valid verdict becomes unknown."""
        verdicts, decisive = self._verdicts, self._decisive()
        if self._requested == 1:
            return verdicts[0]
        missing = [Verdict.UNKNOWN] if len(verdicts) < self._requested else []
        return min(decisive, key=_rank) | {
            "verdict": merge([*(Verdict(outcome["verdict"]) for outcome in decisive), *missing]).value,
            "runs": [
                {name: outcome.get(name) for name in ("run", "seed", "verdict", "seconds", "interrupted")}
                for outcome in verdicts
            ],
            "runs_asked": self._requested,
            **({"scenarios": msgspec.to_builtins(plays)} if (plays := self._played()) else {}),
        }

    def finish(self, comparison: Comparison | None, command: str) -> None:
        """Prints the answers and the JSON object, and exits. `command` continues the series."""
        combined = self._combine()
        if self._reproducers:
            combined = combined | {"reproducers": self._reproducers}
        if comparison:
            if runs := self._confirmation:
                comparison = with_answers(comparison, runs.baselines, self._verdicts, runs.attempts, runs.earlier)
            self._echo("\n".join(["", *comparison.lines(command)]))
            combined = combined | {"replay": msgspec.to_builtins(comparison)}
            answers = {each.answer and each.answer.conclusion for each in comparison.failures}
            others = {each["verdict"] for each in self._verdicts if not _lacks_only_scenarios(each)}
            if answers == {Conclusion.GONE} and others <= {Verdict.VALID}:  # that may not need a scenario to pass
                combined["verdict"] = Verdict.VALID.value
        if self._confirmation:
            verdict = verdict_with(self._confirmation.answers(), Verdict(combined["verdict"]))
            combined = combined | {"verdict": verdict.value}
        if self._as_json:
            echo_json(combined)
        verdict = Verdict(combined["verdict"])
        is_cut_short = self._was_aborted or (self._until_answered and self._series.is_interrupted)
        raise click.exceptions.Exit(
            EXIT_INTERRUPTED if is_cut_short and verdict is not Verdict.INVALID else EXIT_CODES[verdict]
        )


def _plays_of(verdicts: Sequence[Mapping[str, Any]]) -> list[Play]:
    return [play for verdict in verdicts for play in decode_verdict(verdict).scenarios]


def _new_failures(verdict: Mapping[str, Any], known: Sequence[ObservedFailure]) -> list[ObservedFailure]:
    """Each scenario has faults of its own, so there the trigger does not tell two violations of a rule apart."""
    rules = {each.failure.rule for each in known if each.failure.checker == RAFT_POLLS and "scenarios" in verdict}
    return [each for each in distinct_failures([decode_verdict(verdict)], known) if each.failure.rule not in rules]


def _lacks_only_scenarios(verdict: Mapping[str, Any]) -> bool:
    return [each["checker"] for each in verdict["checkers"] if each["verdict"] != Verdict.VALID] == [REACH_CHECKER]


def _rank(verdict: Mapping[str, Any]) -> int:
    return _WORST_FIRST.index(Verdict(verdict["verdict"]))
