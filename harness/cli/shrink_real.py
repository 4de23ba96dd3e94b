"""`raftstorm shrink` for a run on real nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NoReturn

import click

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.options import EXIT_CODES
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.execution.batch.progress import show_progress
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.real_shrink.candidate import Schedule
from raftstorm.harness.exploring.real_shrink.recording import main_failure, read_recording
from raftstorm.harness.exploring.real_shrink.search import RealShrinker, Shrunk
from raftstorm.harness.exploring.real_shrink.trials import TRIALS, RealTrials
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.writing import toml
from raftstorm.results.analysis.failure_signature import failure_title
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.storage.plural import plural
from raftstorm.results.storage.store import RunFolder, create


def shrink_real(source: RunFolder, replay: Plan, results: Path, name: str, minutes: float, as_json: bool) -> None:
    """Shrinks `source`, which `replay` repeats, into a new run."""
    target = main_failure(source)
    recording, experiment = read_recording(source, replay, target), replay.experiment
    script = Script(tuple(fault.by_name for fault in recording.faults))
    before = Schedule(script, round(recording.length_s, 1), recording.final_restart)
    folder = create(results, name)
    with show_progress("reproducing", minutes * 60) as progress:
        progress.echo(f"shrinking {source.path} ({before}), keeping the failure: {failure_title(target)}")
        trials = RealTrials(source.run(), target, folder, progress)

        def save(schedule: Schedule, rate: str = "") -> None:
            title = f"Run {source.name} ({failure_title(target)}), shrunk to {schedule}.{rate}"
            trials.save_schedule(experiment, schedule, title)

        shrinker = RealShrinker(trials.runner(), recording, experiment, progress, save)
        shrunk = shrinker.shrink()
        if shrunk is not None:
            progress.begin("storing")
            save(shrunk.schedule, f" It {shrunk.rate}.")
            verdict = trials.keep(shrunk.example, trials.command(experiment, shrunk.schedule))
    if shrunk is None:
        _exit_not_reproduced(source, folder, shrinker, as_json)
    echo("\n".join(_summary(before, shrunk, shrinker, folder)), err=as_json)
    if as_json:
        echo_json(_as_json(source, before, shrunk, shrinker, folder, verdict))


def _exit_not_reproduced(source: RunFolder, folder: RunFolder, shrinker: RealShrinker, as_json: bool) -> NoReturn:
    if shrinker.errors and len(shrinker.errors) == shrinker.runs:
        if not any((folder.path / TRIALS).glob("*/*/nodes/*")):  # a cluster that did not start may have left logs
            folder.discard()
        raise CannotRun(str(shrinker.errors[-1].error))
    folder.discard()
    found = (
        f"its failure did not recur in {plural(shrinker.runs, 'run')}" if shrinker.runs else "no trial was completed"
    )
    reason = f"{source.name} was not shrunk: {found}" + (f"; {shrinker.caveat}." if shrinker.caveat else ".")
    echo(reason, err=True)
    if as_json:
        echo_json({"verdict": Verdict.UNKNOWN.value, "source": str(source.path), "reason": reason})
    raise click.exceptions.Exit(EXIT_CODES[Verdict.UNKNOWN])


def _summary(before: Schedule, shrunk: Shrunk, shrinker: RealShrinker, folder: RunFolder) -> Iterator[str]:
    yield str(before)
    yield f"  -> {shrunk.schedule}, in {plural(shrinker.runs, 'run')}"
    for fault in shrunk.schedule.script.faults:
        details = ", ".join(f"{name} = {toml(value)}" for name, value in (fault.exact or {}).items())
        yield f"     {fault.at_s:g} s to {fault.until_s:g} s: {fault.kind}, {details}"
    if shrinker.caveat:
        yield f"  may not be minimal: {shrinker.caveat}"
    yield f"{shrunk.example.title}: {shrunk.example.text}"
    yield f"  {portable_path(folder.report_path)}"
    yield f"This {shrunk.rate}:"
    yield f"  {folder.run()['command']}"


def _as_json(
    source: RunFolder,
    before: Schedule,
    shrunk: Shrunk,
    shrinker: RealShrinker,
    folder: RunFolder,
    verdict: Mapping[str, Any],
) -> dict[str, Any]:
    def size(schedule: Schedule) -> dict[str, float]:
        faults, nodes = len(schedule.script.faults), shrinker.experiment.nodes
        return {"faults": faults, "nodes": nodes, "time_limit_s": schedule.time_limit_s}

    return {
        "verdict": verdict["verdict"],
        "source": str(source.path),
        "run": str(folder.path),
        "command": folder.run()["command"],
        "schedule": None if shrunk.schedule.script == Script() else str(folder.path / SCHEDULE),
        "seed": shrinker.experiment.seed,
        "runs": shrinker.runs,
        "incomplete": shrinker.caveat,
        "before": size(before),
        "after": size(shrunk.schedule),
        "rate": shrunk.rate._asdict(),
        "anomalies": verdict["anomalies"],
        "failures": verdict["failures"],
    }
