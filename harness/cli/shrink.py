"""The `raftstorm shrink` command."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.cli.batch_options import jobs_option, node_command_option, require_positive
from raftstorm.harness.cli.options import EXIT_CODES, MINUTES, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import given_options, run_options
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import BOOKKEEPING_OPTIONS, OPTIONS
from raftstorm.harness.options.loading import read_experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.writing import toml
from raftstorm.harness.shrink.real.attempt import UNCONFIRMED
from raftstorm.harness.shrink.real.candidate import Schedule
from raftstorm.harness.shrink.real.recording import main_failure
from raftstorm.harness.shrink.real.search import STRICT_ONLY, RealShrinker, Shrunk
from raftstorm.harness.shrink.real.settings import settings_of
from raftstorm.harness.shrink.real.shrunk_run import ShrunkRun, shrink_real_run
from raftstorm.harness.shrink.replay.baselines import stored_baseline
from raftstorm.harness.shrink.replay.confirmation import MEASURED_RUNS
from raftstorm.harness.shrink.result import NotReproduced, OtherFailure, result_name
from raftstorm.harness.shrink.simulated.shrunk_run import ShrunkSimulation, shrink_simulation
from raftstorm.harness.shrink.stored_plan import load_plan
from raftstorm.results.analysis.failure_signature import ObservedFailure, failure_title
from raftstorm.results.analysis.list_verdict import failing_parts
from raftstorm.results.analysis.same_failure import observations_in
from raftstorm.results.analysis.sent_requests import describe_forms
from raftstorm.results.analysis.transcript import PROGRAM
from raftstorm.results.nightly.artifacts import REPRODUCER, portable_path
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import BUG_REPORT, SCHEDULE, RunFolder, find
from raftstorm.results.storage.untrusted_values import plain

MAX_LISTED_FAULTS: Final = 8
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
    source = next(iter(failing_parts(source)), source) if source.is_list else source
    stored = source.info()
    is_real_run = stored.options and stored.simulation is None
    if is_real_run:
        main_failure(source)  # raises for a run without a failure, before `load_plan` asks the user for its options
    plan = load_plan(source, given_options({**flags, "node_command": node_command}))
    try:
        if plan.backend.simulated:
            with show_progress("simulating", minutes * 60) as progress:
                shrunk = shrink_simulation(source, plan, results, name, progress, jobs)
            result = _report_simulated(source, shrunk, as_json)
        else:
            result = make_reproducer(source, plan, results, name, minutes, as_json, jobs, failure)
    except NotReproduced as error:
        echo(str(error), err=True)
        if as_json:
            echo_json({"verdict": "unknown", "source": str(source.path), "reason": str(error)})
        raise click.exceptions.Exit(EXIT_CODES[Verdict.UNKNOWN]) from None
    if as_json:
        echo_json(result)


def _failure_of(reproducer: Path) -> ObservedFailure:
    baseline = stored_baseline(read_experiment(str(reproducer))[1].content, str(reproducer))
    if baseline is None or not (reproducer.parent / "run.json").exists():
        raise BadInput(f"{reproducer} is not a reproducer in the directory of its run: run it, and shrink that run.")
    return baseline.observation


def _report_simulated(source: RunFolder, shrunk: ShrunkSimulation, as_json: bool) -> dict[str, Any]:
    """Prints the result, and returns its JSON object."""
    lines = [
        f"{shrunk.before}",
        f"  -> {shrunk.after}, in {plural(shrunk.runs, 'run')}",
        *([f"  may not be minimal: {shrunk.caveat}"] if shrunk.caveat else []),
        f"{failure_title(shrunk.finding.failure)}: {shrunk.finding.text}",
        f"  {replay_command(shrunk.folder.path)}",
    ]
    echo("\n".join(lines), err=as_json)
    return {
        "verdict": Verdict(shrunk.verdict["verdict"]).value,
        "source": str(source.path),
        "run": str(shrunk.folder.path),
        "command": shrunk.folder.info().command,
        "seed": shrunk.verdict["seed"],
        "runs": shrunk.runs,
        "incomplete": shrunk.caveat,
        "before": shrunk.before._asdict(),
        "after": shrunk.after._asdict(),
        "anomalies": shrunk.verdict["anomalies"],
        "failures": shrunk.verdict.get("failures", []),
    }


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
    """Shrinks a run on real nodes, prints the result, and returns its JSON object. Raises NotReproduced.

    If the repeats of a scenario only fail in another way, the reproducer is for that failure."""
    others: list[OtherFailure] = []
    first: ObservedFailure | None = None
    deadline_s = time.monotonic() + minutes * 60

    def shrink_run(run: RunFolder, run_name: str | None, kept: ObservedFailure | None) -> ShrunkRun:
        with show_progress("reproducing", max(1.0, deadline_s - time.monotonic())) as progress:
            return shrink_real_run(run, replay, results, run_name, progress, jobs, kept, others.append)

    try:
        result = shrink_run(source, name, failure)
    except NotReproduced as error:
        if error.instead is None:
            raise
        first = failure or main_failure(source)
        echo(f"{first.description} did not recur, but the same steps have failed in another way", err=True)
        instead = error.instead
        try:
            result = shrink_run(RunFolder(instead.run), name or result_name(source, results), instead.failure)
        except NotReproduced as second:
            others.append(instead)
            error.caveat = second.caveat
            raise error from None
    finally:
        for other in others:
            echo(_describe_other(other, jobs), err=as_json)
    before, shrunk, shrinker = result.before, result.shrunk, result.shrinker
    _mention_other_forms(source, shrunk, as_json)
    if first:
        echo(f"The failure below and the first one may be one bug. The first was: {first.description}.", err=as_json)
    echo("\n".join(_real_summary(before, shrunk, shrinker, result.folder, replay)), err=as_json)
    return _real_json(source, before, shrunk, shrinker, result.folder, result.verdict) | {
        "other_failures": [_failure_json(other.failure, other.run) for other in others],
        "instead_of": _failure_json(first, source.path) if first else None,
    }


def _describe_other(other: OtherFailure, jobs: int | None) -> str:
    command = replay_command(other.run, command="shrink") + (f" --jobs {jobs}" if jobs else "")
    doubt = ". It may be the same bug" if other.may_be_same else ""
    return f"Another failure, which was not shrunk: {other.failure.description}{doubt}\n  {command}"


def _failure_json(observed: ObservedFailure, run: Path) -> dict[str, str]:
    return {"id": observed.failure.id, "failure": observed.description, "run": str(run)}


def _mention_other_forms(source: RunFolder, shrunk: Shrunk, as_json: bool) -> None:
    used = (each.forms for each in observations_in(source.stored_verdict()))
    if other := next((forms for forms in used if forms and not {*shrunk.needed_forms} <= {*forms}), None):
        command = f"{replay_command(source.path, command='shrink')} --forms {shlex.quote(','.join(other))}"
        echo(f"An anomaly with {describe_forms(other)} may be another bug:\n  {command}", err=as_json)


def _real_summary(
    before: Schedule, shrunk: Shrunk, shrinker: RealShrinker, folder: RunFolder, replay: Plan
) -> Iterator[str]:
    if not shrunk.schedule.scenarios:
        yield from _what_is_left(before, shrunk, shrinker, folder, replay)
    failure = shrunk.example.reproductions[0]
    yield f"{failure.observation.description}: {failure.listed.text}"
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
    yield f"  -> {shrunk.schedule}, in {plural(len(shrinker.attempts), 'run')}"
    script = shrunk.schedule.script
    if script.episodes or len(script.faults) > MAX_LISTED_FAULTS:
        yield f"     {plain(shrunk.schedule.recipe, 2000)}: {shrunk.rate.of_schedule}"
    else:
        for span in script.spans:
            fault = span.fault
            details = ", ".join(f"{name} = {toml(value)}" for name, value in (fault.exact or {}).items())
            yield f"     {span.at_s:g} s to {span.until_s:g} s: {fault.kind}, {plain(fault.variant or details, 300)}"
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
        "runs": len(shrinker.attempts),
        "incomplete": shrinker.caveat,
        "before": size(before),
        "after": size(shrunk.schedule),
        "rate": msgspec.structs.asdict(shrunk.rate),
        "unconfirmed": shrunk.unconfirmed,
        "needed_forms": shrunk.needed_forms,
        "anomalies": verdict["anomalies"],
        "failures": verdict.get("failures", []),
    }
