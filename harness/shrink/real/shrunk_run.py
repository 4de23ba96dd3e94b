"""Shrinks a stored run on real nodes, and stores a failing attempt of the result as a new run with its reproducer."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain, count
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.batch.cluster_runner import ClusterRunner
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.batch.executors import ProcessExecutor
from raftstorm.harness.batch.machine_load import ClusterLimit
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.series import why_one_cluster
from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.forms import select_forms
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.real.attempt import Target, copy_as_run, write_unreduced
from raftstorm.harness.shrink.real.candidate import Schedule, last_scenario, schedule_of, up_to_failure
from raftstorm.harness.shrink.real.recording import Recording, main_failure, read_recording
from raftstorm.harness.shrink.real.search import RealShrinker, Shrunk
from raftstorm.harness.shrink.replay.attempts import journal_of
from raftstorm.harness.shrink.result import NotReproduced, OtherFailure, create_result
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.likeness import Repeats, is_same, may_be_same
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import command_for
from raftstorm.results.storage.store import RunFolder

ATTEMPTS: Final = "attempts"
"""The directory within the result that holds the attempts until the search ends."""


@dataclass(frozen=True)
class ShrunkRun:
    folder: RunFolder
    verdict: dict[str, Any]
    before: Schedule
    shrunk: Shrunk
    shrinker: RealShrinker


def shrink_real_run(
    source: RunFolder,
    replay: Plan,
    results: Path,
    name: str | None,
    progress: BatchProgress,
    jobs: int | None = None,
    failure: ObservedFailure | None = None,
    on_other_failure: Callable[[OtherFailure], object] = lambda other: None,
) -> ShrunkRun:
    """`replay` repeats the run `source`. Raises NotReproduced or RaftstormError.

    An attempt that shows another failure than `failure` is stored too, even if that one is not reproduced."""
    forms = [*chain(*select_forms(replay.system, replay.experiment.forms).values())]
    failure = failure or main_failure(source, forms)
    recording = read_recording(source, replay, failure)
    before = _schedule_before(recording)
    # Every attempt is `template` with a number and a schedule of its own, so the options for random faults are dropped.
    experiment = msgspec.structs.replace(replay.experiment, schedule=None, nemesis_interval=None)
    options = {key: value for key, value in msgspec.to_builtins(experiment).items() if key != "schedule-shape"}
    template = ClusterTask(experiment, options, number=0, choices={}, script=Script())
    folder = create_result(source, results, name)
    if why_one_cluster(replay):
        jobs = 1
    executor = ProcessExecutor(jobs)
    limit = ClusterLimit(executor.capacity, is_fixed=jobs is not None, searching=True)
    with ClusterRunner(progress, executor, limit) as attempts:
        if recording.scenarios:
            [scenario] = last_scenario(recording).scenarios
            progress.echo(f"playing {scenario} alone, to measure the rate of: {failure.description}")
        else:
            progress.echo(f"shrinking {source.path} ({before}), keeping the failure: {failure.description}")
        progress.status = attempts.status
        shrinker = RealShrinker(attempts, template, folder.path / ATTEMPTS, recording, Target(failure), progress)
        shrunk = shrinker.shrink()
        others = _keep_other_failures(shrinker, folder)
        instead = _usual_failure(others) if recording.scenarios and not (shrunk or shrinker.caveat) else None
        for other in others:
            if other is not instead:
                on_other_failure(other)
        if shrunk:
            progress.begin("storing")
            for path in shrunk.example.path.iterdir():  # the files of one failing attempt become the new run
                path.replace(folder.path / path.name)
            shrunk.keep_as_test(folder, shrinker.target, journal_of(source), shrinker.caveat)
            verdict = check_run(folder)  # the verdict and the report contain the run's path

    if shrunk is not None:
        shutil.rmtree(folder.path / ATTEMPTS, ignore_errors=True)
        return ShrunkRun(folder, verdict, before, shrunk, shrinker)
    if shrinker.errors and len(shrinker.errors) == len(shrinker.attempts):  # no attempt could run
        has_logs = any((folder.path / ATTEMPTS).glob("*/nodes/*"))
        if not has_logs:  # logs are kept, because they may say why the attempts could not run
            folder.discard()
        raise CannotRun(shrinker.errors[-1])
    folder.discard()
    with suppress(StoreError):  # the run may be read-only
        command = command_for("run", write_unreduced(source, recording, failure))
        progress.echo(f"This repeats the run up to its failure:\n  {command}")
    raise NotReproduced(source, shrinker.what_was_tried, shrinker.caveat, instead)


def _schedule_before(recording: Recording) -> Schedule:
    if recording.scenarios:
        return schedule_of(up_to_failure(recording), recording)
    return Schedule(
        replace(recording.timeline.by_name, operations=()), round(recording.length_s, 1), recording.final_restart
    )


def _keep_other_failures(shrinker: RealShrinker, folder: RunFolder) -> list[OtherFailure]:
    """Stores an attempt of each failure other than the target beside `folder`, if possible one without the target."""
    kept: list[OtherFailure] = []
    paths = (folder.path.with_name(f"{folder.name}-other-{number}") for number in count(1))
    for attempt in sorted(shrinker.attempts, key=lambda attempt: bool(attempt.reproductions)):
        for other in (occurrence.observation for occurrence in attempt.other_failures):
            # Beside the target, an anomaly without a harm of its own is most likely one more of its symptoms.
            is_distinct = not attempt.reproductions or other.harm or other.failure.rule
            if is_distinct and not any(is_same(each.failure, other, Repeats.TEST) for each in kept):
                path = next(path for path in paths if not path.exists())
                copy_as_run(attempt, path, kept_for=other)
                is_alike = may_be_same(shrinker.target.observation, other)
                kept.append(OtherFailure(other, path, _rate_of(other, shrinker), is_alike))
    return kept


def _rate_of(failure: ObservedFailure, shrinker: RealShrinker) -> Rate:
    target = shrinker.target._replace(observation=failure)
    failed = sum(bool(target.reproductions(attempt.outcome)) for attempt in shrinker.attempts)
    return Rate(failed, len(shrinker.attempts))


def _usual_failure(others: Sequence[OtherFailure]) -> OtherFailure | None:
    """One mistake often breaks several rules, and timing decides which of them a scenario shows first."""
    repeated = [other for other in others if other.rate.failed > 1]
    return max(repeated, key=lambda other: other.rate.failed, default=None)
