"""The `raftstorm shrink` command."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import chain, count
from pathlib import Path
from typing import Any, Final, NoReturn

import click
import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.batch.local_executors import ProcessExecutor, local_executor
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.checking.stored_run import check_run, parse_options
from raftstorm.harness.cli.batch_options import jobs_option, node_command_option, require_positive
from raftstorm.harness.cli.options import EXIT_CODES, MINUTES, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import given_options, run_options
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.options.experiment import BOOKKEEPING_OPTIONS, OPTIONS, run_command
from raftstorm.harness.options.loading import read_experiment, read_schedule
from raftstorm.harness.options.plan import Plan, create_plan
from raftstorm.harness.plugins.forms import select_forms
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.schedules.writing import toml
from raftstorm.harness.shrink.real.candidate import Schedule, last_scenario, schedule_of, up_to_failure
from raftstorm.harness.shrink.real.recording import main_failure, read_recording
from raftstorm.harness.shrink.real.search import STRICT_ONLY, RealShrinker, Shrunk
from raftstorm.harness.shrink.real.settings import settings_of
from raftstorm.harness.shrink.real.trials import UNCONFIRMED, Target, copy_as_run, write_unreduced
from raftstorm.harness.shrink.replay.attempts import journal_of
from raftstorm.harness.shrink.replay.confirmation import MEASURED_RUNS, stored_baseline
from raftstorm.harness.shrink.simulated.scripted_run import Scenario
from raftstorm.harness.shrink.simulated.search import FailingRun, Shrinker, candidate_runner, capture_failing_run
from raftstorm.harness.shrink.stored_plan import load_plan
from raftstorm.harness.trials.real_trial import RealTrial
from raftstorm.harness.trials.real_trials import open_trials
from raftstorm.harness.trials.trial import findings_in
from raftstorm.results.analysis.failure_signature import ObservedFailure, failure_title
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
    may_be_same,
)
from raftstorm.results.analysis.same_failure import sightings_in
from raftstorm.results.analysis.sent_requests import describe_forms
from raftstorm.results.analysis.transcript import PROGRAM
from raftstorm.results.nightly.artifacts import REPRODUCER, portable_path
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.store import BUG_REPORT, SCHEDULE, RunFolder, create, find
from raftstorm.results.storage.untrusted_values import plain

MAX_LISTED_FAULTS: Final = 8
TRIALS: Final = "trials"
"""The directory within the result that holds the trials until the search ends."""
_OVERRIDES: Final = OPTIONS.keys() - {
    *BOOKKEEPING_OPTIONS,
    *("nemesis", "nemesis-interval", "schedule", "schedule-shape", "time-limit"),
    *("interactive", "idle-timeout", "opens", "node-command"),
}
"""These replace a recorded option, as in `raftstorm replay`, and are hidden from --help. Shrinking chooses the rest."""


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@click.option(
    "--minutes",
    type=MINUTES,
    default=10,
    show_default=True,
    help="Time limit, in minutes or as in 30s. When it expires, the smallest failing run so far is kept.",
)
@node_command_option
@jobs_option
@click.option("--name", help="Name of the shrunk run.  [default: RUN-small]")
@run_options(_OVERRIDES, hidden=True)
@results_option
@json_option
@debug_option
def shrink(
    run: str,
    minutes: float,
    node_command: str | None,
    jobs: int | None,
    name: str | None,
    results: Path,
    as_json: bool,
    **flags: Any,
) -> None:
    """Minimize a failing run.

    Removes faults and time for as long as the same failure occurs. It also removes operations and nodes in the
    simulator, and workloads and settings on real nodes. The result is stored as a new run, with the schedule that
    reproduces it. On real nodes, one file has that schedule and the options, and says how often it fails.

    To choose one of a run's failures, give the reproducer that a search has listed for it as RUN.

    As with `raftstorm replay`, a run from elsewhere needs the options that name code again, such as --system.

    Exit codes: 0 shrunk, 2 the failure could not be reproduced from a schedule, 3 could not run.
    """
    require_positive(minutes=minutes, jobs=jobs)
    failure = _failure_of(Path(run)) if Path(run).suffix == ".toml" and Path(run).is_file() else None
    source = RunFolder(Path(run).absolute().parent) if failure else find(results, run)
    stored = source.info()
    is_real_run = stored.options and stored.simulation is None
    if is_real_run:
        main_failure(source)  # raises for a run without a failure, before `load_plan` asks the user for its options
    plan = load_plan(source, given_options({**flags, "node_command": node_command}))
    shrink_run = shrink_simulated if plan.backend.simulated else partial(shrink_real, failure=failure)
    shrink_run(source, plan, results, name, minutes, as_json, jobs)


def _failure_of(reproducer: Path) -> ObservedFailure:
    baseline = stored_baseline(read_experiment(str(reproducer))[1].content, str(reproducer))
    if baseline is None or not (reproducer.parent / "run.json").exists():
        raise BadInput(f"{reproducer} is not a reproducer in the directory of its run: run it, and shrink that run.")
    return baseline.sighting


def shrink_simulated(
    source: RunFolder, plan: Plan, results: Path, name: str | None, minutes: float, as_json: bool, jobs: int | None
) -> None:
    """Shrinks the simulation `source`, which `plan` repeats, into a new run."""
    node_loader.check(plan.experiment)
    with node_loader.use_node_source(plan.experiment):
        with show_progress("simulating", minutes * 60) as progress, local_executor(jobs) as executor:
            progress.echo(f"shrinking {source.path}")
            progress.refresh()
            original = capture_failing_run(plan)
            if original is None:
                raise BadInput(f"{source.name} does not fail when repeated, so there is nothing to shrink.")
            if not original.scenario.script.operations:
                raise CannotRun(
                    f"{source.name} fails before the first client operation, so there is nothing to remove."
                )
            with candidate_runner(executor) as runner:
                shrinker = Shrinker(runner, original.failures, progress, original.goal)
                scenario = shrinker.reproduce(original)
                if scenario is not None:
                    scenario = shrinker.shrink(scenario, original.failed_after_s)
        if not shrinker.totals.runs:
            why = "was not shrunk: the search stopped before its first replay. Allow more --minutes"
            _exit_not_reproduced(source, why, None, as_json)
        if scenario is None:
            attempts = plural(shrinker.totals.runs, "attempt")
            why = f"cannot be shrunk: replaying it from a schedule did not reproduce the failure in {attempts}"
            _exit_not_reproduced(source, why, shrinker.caveat, as_json)
        folder = create(results, name or _default_name(source, results))
        verdict = _store(scenario, source, folder)
    _report_simulated(source, folder, verdict, original=original, shrinker=shrinker, scenario=scenario, as_json=as_json)


def _exit_not_reproduced(source: RunFolder, why: str, caveat: str | None, as_json: bool) -> NoReturn:
    reason = f"{source.name} {why}" + (f"; {caveat}." if caveat else ".")
    echo(reason, err=True)
    if as_json:
        echo_json({"verdict": "unknown", "source": str(source.path), "reason": reason})
    raise click.exceptions.Exit(EXIT_CODES[Verdict.UNKNOWN])


def _store(scenario: Scenario, source: RunFolder, folder: RunFolder) -> dict[str, Any]:
    """Runs the shrunk scenario from a schedule file in `folder`, and returns its verdict."""
    from raftstorm.harness.simulation.record import record

    experiment = msgspec.structs.replace(
        scenario.experiment, schedule=str(portable_path(folder.path / "schedule.toml"))
    )
    command = run_command(experiment, ("nemesis", "nemesis-interval", "swarm"))  # the schedule replaces these
    head = [
        f"Run {source.name}, shrunk to {scenario.size}. To reproduce it, pass this directory to `raftstorm replay`.",
        "To run an edited copy, give its path in:",
        command,
    ]
    text = write_script(scenario.script, head=head)
    folder.save_schedule(text)
    record(create_plan(experiment, read_schedule(experiment)), folder, command=command)
    folder.save_schedule(text)  # recording has rewritten it without the comment
    return check_run(folder)


def _default_name(source: RunFolder, results: Path) -> str:
    names = (f"{source.name}-small" if number == 1 else f"{source.name}-small-{number}" for number in count(1))
    return next(name for name in names if not (results / name).exists())


def _report_simulated(
    source: RunFolder,
    folder: RunFolder,
    verdict: dict[str, Any],
    original: FailingRun,
    shrinker: Shrinker,
    scenario: Scenario,
    as_json: bool,
) -> None:
    finding = next(filter(shrinker.is_original, findings_in(verdict)), None)
    if finding is None:
        raise CannotRun(f"The shrunk run in {folder.path} no longer shows the failure, although it did in memory.")
    lines = [
        f"{original.scenario.size}",
        f"  -> {scenario.size}, in {plural(shrinker.totals.runs, 'run')}",
        *([f"  may not be minimal: {shrinker.caveat}"] if shrinker.caveat else []),
        f"{failure_title(finding.failure)}: {finding.text}",
        f"  {replay_command(folder.path)}",
    ]
    echo("\n".join(lines), err=as_json)
    if as_json:
        echo_json(
            {
                "verdict": Verdict(verdict["verdict"]).value,
                "source": str(source.path),
                "run": str(folder.path),
                "command": folder.info().command,
                "seed": scenario.experiment.seed,
                "runs": shrinker.totals.runs,
                "incomplete": shrinker.caveat,
                "before": original.scenario.size._asdict(),
                "after": scenario.size._asdict(),
                "anomalies": verdict["anomalies"],
                "failures": verdict["failures"],
            }
        )


def shrink_real(
    source: RunFolder,
    replay: Plan,
    results: Path,
    name: str | None,
    minutes: float,
    as_json: bool,
    jobs: int | None,
    failure: ObservedFailure | None = None,
) -> None:
    """Shrinks `source`, a run on real nodes that `replay` repeats, into a new run."""
    try:
        result = make_reproducer(source, replay, results, name, minutes, as_json, jobs, failure)
    except NotReproduced as error:
        _exit_not_reproduced(source, f"was not shrunk: {error.attempts}", error.caveat, as_json)
    if as_json:
        echo_json(result)


class NotReproduced(Exception):
    def __init__(self, attempts: str, caveat: str | None) -> None:
        self.attempts, self.caveat = attempts, caveat


def make_reproducer(
    source: RunFolder,
    replay: Plan,
    results: Path,
    name: str | None,
    minutes: float,
    as_json: bool,
    jobs: int | None,
    failure: ObservedFailure | None = None,
) -> dict[str, Any]:
    """Does the work of `shrink_real`, and returns its JSON object. Raises NotReproduced."""
    forms = [*chain(*select_forms(replay.system, replay.experiment.forms).values())]
    failure = failure or main_failure(source, forms)
    recording = read_recording(source, replay, failure)
    recorded_script = Script(tuple(fault.by_name for fault in recording.faults))
    before = Schedule(recorded_script, round(recording.length_s, 1), recording.final_restart)
    if recording.scenarios:
        before = schedule_of(up_to_failure(recording), recording)
    # Every trial is `template` with a number and a schedule of its own, so the options for random faults are dropped.
    experiment = msgspec.structs.replace(replay.experiment, schedule=None, nemesis_interval=None)
    options = {key: value for key, value in msgspec.to_builtins(experiment).items() if key != "schedule-shape"}
    template = RealTrial(experiment, options, number=0, choices={}, script=Script())
    folder = create(results, name or _default_name(source, results))
    if experiment.inventory or replay.backend.has_fixed_addresses:  # there is room for one cluster
        jobs = 1
    with (
        show_progress("reproducing", minutes * 60) as progress,
        open_trials(store=None, progress=progress, executor=ProcessExecutor(jobs), jobs=jobs) as trials,
    ):
        if recording.scenarios:
            [scenario] = last_scenario(recording).scenarios
            progress.echo(f"playing {scenario} alone, to measure the rate of: {failure.description}")
        else:
            progress.echo(f"shrinking {source.path} ({before}), keeping the failure: {failure.description}")
        progress.status = trials.status
        shrinker = RealShrinker(trials, template, folder.path / TRIALS, recording, Target(failure), progress)
        shrunk = shrinker.shrink()
        others = _keep_other_failures(shrinker, folder)
        if shrunk:
            progress.begin("storing")
            for path in shrunk.example.path.iterdir():  # the files of one failing trial become the new run
                path.replace(folder.path / path.name)
            shrunk.keep_as_test(folder, shrinker.target, journal_of(source), shrinker.caveat)
            verdict = check_run(folder)  # the verdict and the report contain the run's path

    for other, path in others.items():
        command = replay_command(path, command="shrink") + (f" --jobs {jobs}" if jobs else "")
        doubt = ". It may be the same bug" if may_be_same(failure, other) else ""
        echo(f"Another failure, which was not shrunk: {other.description}{doubt}\n  {command}", err=as_json)
    if shrunk is None:
        if shrinker.errors and len(shrinker.errors) == len(shrinker.trials):  # no trial could run
            has_logs = any((folder.path / TRIALS).glob("*/nodes/*"))
            if not has_logs:  # logs are kept, because they may say why the trials could not run
                folder.discard()
            raise CannotRun(shrinker.errors[-1])
        folder.discard()
        with suppress(StoreError):  # the run may be read-only
            command = command_for("run", write_unreduced(source, recording, failure))
            echo(f"This repeats the run up to its failure:\n  {command}", err=True)
        raise NotReproduced(shrinker.attempts, shrinker.caveat)
    shutil.rmtree(folder.path / TRIALS, ignore_errors=True)
    _mention_other_forms(source, shrunk, as_json)
    echo("\n".join(_real_summary(before, shrunk, shrinker, folder, replay)), err=as_json)
    kept = [{"id": other.failure.id, "failure": other.description, "run": str(path)} for other, path in others.items()]
    return _real_json(source, before, shrunk, shrinker, folder=folder, verdict=verdict) | {"other_failures": kept}


def _mention_other_forms(source: RunFolder, shrunk: Shrunk, as_json: bool) -> None:
    used = (each.forms for each in sightings_in(source.stored_verdict()))
    if other := next((forms for forms in used if forms and not {*shrunk.needed_forms} <= {*forms}), None):
        command = f"{replay_command(source.path, command='shrink')} --forms {shlex.quote(','.join(other))}"
        echo(f"An anomaly with {describe_forms(other)} may be another bug:\n  {command}", err=as_json)


def _keep_other_failures(shrinker: RealShrinker, folder: RunFolder) -> dict[ObservedFailure, Path]:
    """Stores a trial of each failure other than the target beside `folder`, if possible one without the target."""
    kept: dict[ObservedFailure, Path] = {}
    paths = (folder.path.with_name(f"{folder.name}-other-{number}") for number in count(1))
    for trial in sorted(shrinker.trials, key=lambda trial: bool(trial.reproductions)):
        for other in (occurrence.sighting for occurrence in trial.other_failures):
            # Beside the target, an anomaly without a harm of its own is most likely one more of its symptoms.
            is_distinct = not trial.reproductions or other.harm or other.failure.rule
            if is_distinct and not any(is_same(each, other, Repeats.TEST) for each in kept):
                kept[other] = next(path for path in paths if not path.exists())
                copy_as_run(trial, kept[other], kept_for=other)
    return kept


def _real_summary(
    before: Schedule, shrunk: Shrunk, shrinker: RealShrinker, folder: RunFolder, replay: Plan
) -> Iterator[str]:
    if not shrunk.schedule.scenarios:
        yield from _what_is_left(before, shrunk, shrinker, folder, replay)
    failure = shrunk.example.reproductions[0]
    yield f"{failure.sighting.description}: {failure.listed.text}"
    yield f"  {portable_path(folder.path / BUG_REPORT)}"
    if shrunk.standalone and shrunk.standalone.program:
        yield f"  {portable_path(folder.path / PROGRAM)}"
    yield f"  {portable_path(folder.report_path)}"
    yield f"This {shrunk.rate.of_schedule}:"
    yield f"  {folder.info().command}"
    if not shrunk.rate.is_measured:
        yield f"Confirming a fix needs a rate, so run that with --runs {MEASURED_RUNS} before you change anything."


def _what_is_left(
    before: Schedule, shrunk: Shrunk, shrinker: RealShrinker, folder: RunFolder, replay: Plan
) -> Iterator[str]:
    yield str(before)
    yield f"  -> {shrunk.schedule}, in {plural(len(shrinker.trials), 'run')}"
    script = shrunk.schedule.script
    if shrunk.schedule.episodes or len(script.faults) > MAX_LISTED_FAULTS:
        yield f"     {plain(shrunk.schedule.recipe, 2000)}: {shrunk.rate.of_schedule}"
    else:
        for fault in script.faults:
            details = ", ".join(f"{name} = {toml(value)}" for name, value in (fault.exact or {}).items())
            yield f"     {fault.at_s:g} s to {fault.until_s:g} s: {fault.kind}, {plain(fault.variant or details, 300)}"
        if script.has_conditions:
            yield "     these times are postponed while the schedule waits for writes"
    experiment = parse_options(folder.info())
    kept = [setting.flags for setting in settings_of(experiment, replay.system, workload="")]
    kept += [f"--forms {','.join(experiment.forms)}"] if experiment.forms else []
    yield f"     with {' '.join(['--workload', ','.join(experiment.workload), *kept])}"
    if removed := sorted(
        each.flags for each in shrunk.schedule.removed if each.key not in dict(shrunk.schedule.varied)
    ):
        yield f"     also fails without {', '.join(removed)}"
    if shrunk.needed_forms:
        yield f"     needs {describe_forms(shrunk.needed_forms)}: it did not fail without"
    if shrunk.unconfirmed:
        yield f"     {UNCONFIRMED}"
    elif script.faults and not shrunk.standalone:
        yield "     needs a fault: it did not fail without"
    if shrunk.needs_strict_power:
        yield f"     {STRICT_ONLY}"
    if shrinker.why_no_script:
        yield f"  no script of requests: {shrinker.why_no_script}"
    if shrinker.caveat:
        yield f"  may not be minimal: {shrinker.caveat}"


def _real_json(
    source: RunFolder,
    before: Schedule,
    shrunk: Shrunk,
    shrinker: RealShrinker,
    folder: RunFolder,
    verdict: Mapping[str, Any],
) -> dict[str, Any]:
    def size(schedule: Schedule) -> dict[str, float]:
        faults, nodes = len(schedule.script.faults), shrinker.template.experiment.nodes
        return {"faults": faults, "nodes": nodes, "time_limit_s": schedule.time_limit_s}

    return {
        "verdict": verdict["verdict"],
        "source": str(source.path),
        "run": str(folder.path),
        "command": folder.info().command,
        "schedule": None if shrunk.schedule.script == Script() else str(folder.path / SCHEDULE),
        "experiment": str(folder.path / REPRODUCER),
        "seed": shrinker.template.experiment.seed,
        "runs": len(shrinker.trials),
        "incomplete": shrinker.caveat,
        "before": size(before),
        "after": size(shrunk.schedule),
        "rate": msgspec.structs.asdict(shrunk.rate),
        "unconfirmed": shrunk.unconfirmed,
        "needed_forms": shrunk.needed_forms,
        "anomalies": verdict["anomalies"],
        "failures": verdict["failures"],
    }
