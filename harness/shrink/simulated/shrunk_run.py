"""Shrinks a stored simulation, and stores the result as a new run."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness import node_loader
from raftstorm.harness.batch.executors import local_executor
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.loading import read_schedule
from raftstorm.harness.options.plan import Plan, create_plan
from raftstorm.harness.run.execute import store_simulation
from raftstorm.harness.schedules import write_script
from raftstorm.harness.shrink.replay.open_ended import unshrunk_options
from raftstorm.harness.shrink.result import NotReproduced, create_result
from raftstorm.harness.shrink.simulated.scripted_run import RunSize, ScriptedRun
from raftstorm.harness.shrink.simulated.search import Shrinker, candidate_runner, capture_failing_run
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.same_failure import failures_in
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict


@dataclass(frozen=True)
class ShrunkSimulation:
    folder: RunFolder
    verdict: dict[str, Any]
    finding: ObservedFailure
    """The failure that was kept."""
    before: RunSize
    after: RunSize
    runs: int
    caveat: str | None
    """Why it may not be minimal."""


def shrink_simulation(
    source: RunFolder, plan: Plan, results: Path, name: str | None, progress: BatchProgress, jobs: int | None
) -> ShrunkSimulation:
    """`plan` repeats the simulation `source`. Raises NotReproduced or RaftstormError."""
    if plan.experiment.scenario:
        raise BadInput(
            f"{source.whole.name} played scenarios, which choose their own steps, so it has no schedule to shrink. "
            "To see one of them alone, give its name to --scenario."
        )
    node_loader.check(plan.experiment)
    with node_loader.use_node_source(plan.experiment):
        progress.echo(f"shrinking {source.path}")
        progress.refresh()
        original = capture_failing_run(plan)
        if original is None:
            raise BadInput(f"{source.name} does not fail when repeated, so there is nothing to shrink.")
        if not original.scripted.script.operations:
            raise CannotRun(f"{source.name} fails before the first client operation, so there is nothing to remove.")
        with local_executor(jobs) as executor, candidate_runner(executor) as runner:
            shrinker = Shrinker(runner, original.failures, progress, original.goal)
            scripted = shrinker.reproduce(original)
            if scripted is not None:
                scripted = shrinker.shrink(scripted, original.failed_after_s)
        if not shrinker.totals.runs:
            why = "the search stopped before its first replay. Allow more --minutes"
            raise NotReproduced(source, why, None)
        if scripted is None:
            attempts = plural(shrinker.totals.runs, "attempt")
            why = f"replaying it from a schedule did not reproduce the failure in {attempts}"
            raise NotReproduced(source, why, shrinker.caveat)
        folder = create_result(source, results, name)
        verdict = _store(scripted, source, plan, folder)
    finding = next(filter(shrinker.is_original, failures_in(decode_verdict(verdict))), None)
    if finding is None:
        raise CannotRun(f"The shrunk run in {folder.path} no longer shows the failure, although it did in memory.")
    return ShrunkSimulation(
        folder, verdict, finding, original.scripted.size, scripted.size, shrinker.totals.runs, shrinker.caveat
    )


def _store(scripted: ScriptedRun, source: RunFolder, original: Plan, folder: RunFolder) -> dict[str, Any]:
    """Repeats the shrunk run from a schedule file in `folder`, and returns its verdict."""
    experiment = msgspec.structs.replace(
        scripted.experiment, schedule=str(portable_path(folder.path / "schedule.toml"))
    )
    command = run_command(experiment, ("nemesis", "nemesis-interval", "swarm"))  # the schedule replaces these
    head = [
        f"Run {source.name}, shrunk to {scripted.size}. To reproduce it, pass this directory to `raftstorm replay`.",
        "To run an edited copy, give its path in:",
        command,
    ]
    text = write_script(scripted.script, head=head)
    folder.save_schedule(text)
    record = store_simulation(create_plan(experiment, read_schedule(experiment)), folder, command)
    folder.save_schedule(text)  # recording has rewritten it without the comment
    folder.save_run(folder.run() | {"unshrunk": unshrunk_options(source, original.experiment)})
    return record.content
