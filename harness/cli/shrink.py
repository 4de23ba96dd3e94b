"""`raftstorm shrink`: from a simulated run that fails to the smallest one that still does."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NoReturn

import click
import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.batch.runner import Pool, interruptible
from raftstorm.harness.cli.options import debug_option, json_option, results_option
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.exploring.shrink import FailingRun, Scenario, Shrinker, capture_failing_run
from raftstorm.harness.exploring.trial import findings_in, run_command
from raftstorm.harness.run.checking.stored_run import check_run, stored_experiment
from raftstorm.harness.run.config.loading import read_schedule
from raftstorm.harness.run.config.plan import Plan, create_plan
from raftstorm.harness.run.progress import Display, Progress, display
from raftstorm.harness.script import write_script
from raftstorm.results.store import RunFolder, create, find

SMALL: Final = "small"
NOT_REPRODUCED: Final = 2
REPLACED: Final = ("nemesis", "swarm")
"""Options in whose place the schedule stands."""


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@click.option(
    "--minutes", type=float, default=10.0, show_default=True, help="At most; then the smallest so far counts."
)
@click.option("--jobs", type=int, help="Processes that simulate.  [default: one for each processor]")
@click.option("--name", help="The small run's name.  [default: RUN-small]")
@results_option
@json_option
@debug_option
def shrink(
    run: str, minutes: float, jobs: int | None, name: str | None, results: Path, as_json: bool, debug: bool
) -> None:
    """Make a simulated run that fails as small as can be: fewer faults, operations and nodes, less time, as long as it
    fails in the same way. The result is a run of its own, with a schedule that makes it.

    \b
    Exit codes: 0 there is a smaller run, 2 the run could not be played from a script, 3 could not run.
    """
    if minutes <= 0:
        raise BadInput(f"--minutes takes more than 0, not {minutes:g}.")
    source = find(results, run)
    plan = _asked(source)
    node_loader.check(plan.experiment)
    began = time.monotonic()
    progress = Progress(now_s=lambda: time.monotonic() - began)
    with node_loader.use_node_source(plan.experiment):
        with display(progress) as shown, interruptible(shown.say) as stopping, Pool(jobs) as pool:
            shown.say(f"shrinking {source.path}")
            progress.begin("simulating")
            shown.refresh()
            failed = capture_failing_run(plan)
            if failed is None:
                raise BadInput(f"{source.name} does not fail (any more): there is nothing to shrink.")
            shrinker = Shrinker(
                pool,
                failed.failures,
                lambda: stopping() or progress.now_s() > minutes * 60,
                lambda phase, story: _tick(progress, shown, shrinker, phase, story),
            )
            shown.say(f"it fails: {'; '.join(map(str, sorted(failed.failures)))}")
            small = _shrunk(shrinker, failed)
        if small is None:
            _not_reproduced(source, shrinker, as_json)
        folder, verdict, command = _keep(small, source, results, name)
    _tell(source, folder, verdict, command, failed, shrinker, small, as_json)


def _asked(folder: RunFolder) -> Plan:
    """The plan as somebody asked for it. A schedule is the one in the folder."""
    run = folder.run()
    simulation = run.get("simulation")
    if simulation is None:
        raise BadInput(f"{folder.name} was no simulated run: only those can be made again, and so shrunk.")
    if not isinstance(simulation, dict) or "asked" not in simulation:
        raise BadInput(f"run.json of {folder.name} does not hold the options: the run cannot be made again.")
    experiment = stored_experiment(run | {"options": simulation["asked"]})
    if experiment.schedule is not None:
        experiment = msgspec.structs.replace(experiment, schedule=str(folder.path / "schedule.toml"))
    return create_plan(experiment, read_schedule(experiment))


def _shrunk(shrinker: Shrinker, failed: FailingRun) -> Scenario | None:
    if not failed.story.script.operations:
        raise CannotRun("It fails before clients have done anything: nothing can be taken away.")
    story = shrinker.reproduce(failed)
    return None if story is None else shrinker.shrink(story, failed.after_s)


def _tick(progress: Progress, shown: Display, shrinker: Shrinker, phase: str, story: Scenario | None) -> None:
    if progress.phase != phase:
        progress.begin(phase)
    progress.note(f"{shrinker.runs} runs" + (f", smallest so far: {story}" if story is not None else ""))
    shown.refresh()


def _not_reproduced(source: RunFolder, shrinker: Shrinker, as_json: bool) -> NoReturn:
    sentence = (
        f"{source.name} fails, but played from a script it does not, in {shrinker.runs} attempts with different fates "
        "of messages and disks: it cannot be shrunk."
    )
    click.echo(sentence, err=True)
    if as_json:
        click.echo(msgspec.json.encode({"verdict": "unknown", "source": str(source.path), "reason": sentence}))
    raise click.exceptions.Exit(NOT_REPRODUCED)


def _keep(story: Scenario, source: RunFolder, results: Path, name: str | None) -> tuple[RunFolder, dict[str, Any], str]:
    """The run folder, what was judged of it, and the command that makes it again."""
    from raftstorm.harness.simulation.record import record

    folder = create(results, name or _free_name(results, f"{source.name}-{SMALL}"))
    schedule = folder.path / "schedule.toml"
    experiment = msgspec.structs.replace(story.experiment, schedule=_shown(schedule))
    command = run_command(experiment, REPLACED)
    text = write_script(
        story.script, head=[f"The run {source.name}, made small: {story}. It is made again by:", command]
    )
    folder.save_schedule(text)
    record(create_plan(experiment, read_schedule(experiment)), folder, command=command)
    folder.save_schedule(text)
    return folder, check_run(folder), command


def _shown(path: Path) -> str:
    """From where the command was started, if it lies there."""
    here = Path.cwd()
    return str(path.relative_to(here)) if path.is_relative_to(here) else str(path)


def _free_name(results: Path, wanted: str) -> str:
    names = (wanted if number == 1 else f"{wanted}-{number}" for number in range(1, 1 << 31))
    return next(name for name in names if not (results / name).exists())


def _tell(
    source: RunFolder,
    folder: RunFolder,
    verdict: Mapping[str, Any],
    command: str,
    failed: FailingRun,
    shrinker: Shrinker,
    small: Scenario,
    as_json: bool,
) -> None:
    anomalies = findings_in(verdict)
    same = [found for found in anomalies if any(map(found.failure.may_be, failed.failures))]
    if not same:
        raise CannotRun(f"The small run in {folder.path} does not fail in the same way, though it did in memory.")
    first = same[0]
    lines = [
        f"{failed.story}",
        f"  -> {small}, in {shrinker.runs} runs",
        f"{first.checker}: {first.kind}: {first.text.splitlines()[0]}",
        f"  {folder.path}",
        f"  {command}",
    ]
    click.echo("\n".join(lines), err=as_json)
    if as_json:
        told = {
            "verdict": Verdict(verdict["verdict"]).value,
            "source": str(source.path),
            "run": str(folder.path),
            "command": command,
            "seed": small.experiment.seed,
            "runs": shrinker.runs,
            "before": dict(zip(SIZES, failed.story.size, strict=True)),
            "after": dict(zip(SIZES, small.size, strict=True)),
            "anomalies": verdict["anomalies"],
        }
        click.echo(msgspec.json.encode(told))


SIZES: Final = ("faults", "operations", "nodes", "time_limit_s")
