"""Shrinks the stored failures of a nightly run, so that the summary points at minimal reproductions.

A shrunk simulation replaces its original. A failure on real nodes gets a short schedule with a measured failure rate,
which the journal keeps for bisection and for later nights.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_entries import stored_entry
from raftstorm.harness.nightly.shrink_task import NO_TIME, shrink_in_worker
from raftstorm.harness.options.experiment import OPTIONS, Experiment
from raftstorm.harness.shrink.real.recording import main_failure
from raftstorm.harness.shrink.replay.attempts import journal_of
from raftstorm.harness.shrink.replay.baselines import baseline_of
from raftstorm.results.analysis.failure_signature import DELETED_VALUE, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    may_be_same,
)
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.journal_entry import CellRun, run_id
from raftstorm.results.nightly.reader import ENTRY_LINES, SHRUNK, NightlyResult
from raftstorm.results.storage.masking import secret_parameters
from raftstorm.results.storage.replay_command import NOT_REPLAYED, explicit_options
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

FOLDER: Final = "small"
SCHEDULES: Final = "schedules"
MAX_MINUTES_PER_RUN: Final = 2.0
MAX_MINUTES_PER_REAL_RUN: Final = 15.0
MIN_ATTEMPTS: Final = 4
"""Shrinking on real nodes repeats the failure, tries something smaller, and measures that twice."""
CELL_OPTIONS: Final = NOT_REPLAYED | {"cluster", "services", "expected"}
"""The options that a short schedule never changes."""


def shrink_failures(result: NightlyResult, progress: BatchProgress) -> None:
    """Shrinks as many runs as time allows, skipping those that an earlier session has tried."""
    stored = [entry for entry in result.conclusive if entry.failures and entry.simulated and entry.run]
    stored = [entry for entry in stored if not entry.build_failed]
    if not stored:
        return
    progress.begin("shrinking")
    with Journal(result.folder / SHRUNK, ENTRY_LINES) as journal:
        finished = set(map(run_id, journal.read()))
        for entry in stored:
            if run_id(entry) not in finished and not progress.should_stop():
                shrunk = _shrink(result.folder, entry, progress)
                if not progress.interrupted():
                    journal.append(shrunk)


def _shrink(folder: Path, entry: CellRun, progress: BatchProgress) -> CellRun:
    """Returns the entry for the shrunk run, or the original if shrinking fails or loses one of its failures."""
    assert entry.run is not None
    target = RunFolder(folder / FOLDER / Path(entry.run).name)
    shutil.rmtree(target.path, ignore_errors=True)  # a killed session may have left part of it
    minutes = min(MAX_MINUTES_PER_RUN, progress.time_left_s() / 2 / 60)  # the result must still be stored
    shrunk = shrink_in_worker(RunFolder(folder / entry.run), target, minutes, progress)
    if isinstance(shrunk, str):
        return msgspec.structs.replace(entry, shrink_error=shrunk)
    shrunk_groups = failure_groups(target.info(), target.stored_verdict())
    for original in entry.groups:
        if not any(may_be_same(original, group) for group in shrunk_groups):
            return msgspec.structs.replace(entry, shrink_error="the shrunk run lacks one of its failures")
    return msgspec.structs.replace(
        entry,
        failures=tuple(_as_in_shrunk_run(observed, shrunk_groups) for observed in entry.failures),
        run=f"{FOLDER}/{target.name}",
        command=target.info().command,
        shrunk_size=shrunk.size,
    )


def _as_in_shrunk_run(observed: ObservedFailure, shrunk_groups: Sequence[FailureGroup]) -> ObservedFailure:
    """The summary prints the command of the shrunk run, so it must quote that run's nodes and times."""
    shrunk = next((group.evidence[0] for group in shrunk_groups if group.primary == observed.failure), None)
    if shrunk is None:
        return observed
    return msgspec.structs.replace(
        observed,
        text=shrunk.text,
        brief=shrunk.brief,
        cause=shrunk.cause,
        established=shrunk.established,
        events=shrunk.events,
    )


def find_short_schedule(
    source: RunFolder, group: FailureGroup, run: PlannedRun, progress: BatchProgress, run_s: float = 0.0
) -> CellRun | str:
    """Shrinks `source`, a run on real nodes with the failure `group`, and stores the result as the new `run`.

    `run_s` is how long the source took.
    Returns the new run's entry, or a sentence that says why no schedule fails repeatably."""
    kept = main_failure(source).failure
    if kept.symptom not in {each.symptom for each in group.symptoms} and kept.kind != DELETED_VALUE:
        return "`raftstorm shrink` would keep another failure of its run"
    target = RunFolder(run.folder)
    minutes = min(MAX_MINUTES_PER_REAL_RUN, progress.time_left_s() / 2 / 60)  # the other half is left for bisection
    if 60 * minutes < min(MIN_ATTEMPTS * run_s, 60 * MAX_MINUTES_PER_REAL_RUN):
        return NO_TIME
    secrets = secret_parameters(source.info().options, run.experiment.param)
    shrunk = shrink_in_worker(source, target, minutes, progress, secrets)
    if isinstance(shrunk, str):
        return shrunk
    if not shrunk.runs:
        return "there was no time to measure how often the shrunk schedule fails"
    if not shrunk.failed:
        return f"the shrunk schedule failed in 0 of {plural(shrunk.runs, 'run')}"
    schedule = ShortSchedule(
        failure=group.primary,
        text=target.schedule() if shrunk.has_schedule else "",
        options=options_of(target, run),
        size=shrunk.size,
        scenarios=tuple(target.info().options.get("scenario", ())),
        failed=shrunk.failed,
        runs=shrunk.runs,
        observation=main_failure(target),
    )
    entry = stored_entry(replay_of(run, with_needs(schedule, target)), target.stored_verdict())
    return msgspec.structs.replace(entry, run=run.relative_folder)


def with_needs(schedule: ShortSchedule, shrunk: RunFolder) -> ShortSchedule:
    needs = msgspec.structs.replace(baseline_of(schedule.observation, shrunk), build={})  # a night restores no images
    return msgspec.structs.replace(schedule, needs=needs, journal=journal_of(shrunk))


def record_shrink_error(folder: Path, entry: CellRun, reason: str) -> None:
    with Journal(folder / SHRUNK, ENTRY_LINES) as journal:
        journal.append(msgspec.structs.replace(entry, shrink_error=reason))


def options_of(shrunk: RunFolder, run: PlannedRun) -> dict[str, Any]:
    """Returns the seed of a shrunk run, and its options that differ from those of a cell's run."""
    cell_options = run.experiment.stored_options()
    options = msgspec.convert(shrunk.info().options, Experiment).stored_options()
    if _parameters(options, run) == tuple(run.experiment.param):  # a mask is no difference
        del options["param"]
    changed = {name: value for name, value in options.items() if value != cell_options[name]}
    return _allowed_in_schedule(changed) | {"seed": options["seed"]}


def _parameters(options: dict[str, Any], run: PlannedRun) -> tuple[str, ...]:
    """Returns the stored parameters, with the cell's secrets in place of their masks."""
    settings = (*options["param"], *secret_parameters(options, run.experiment.param))
    return tuple({each.partition("=")[0]: each for each in settings}.values())


def _allowed_in_schedule(options: dict[str, Any]) -> dict[str, Any]:
    """Leaves out the options that name code or hosts, since a journal may come from anywhere."""
    left_out = CELL_OPTIONS | explicit_options(options).keys()
    return {name: value for name, value in options.items() if name in OPTIONS and name not in left_out}


def replay_of(run: PlannedRun, schedule: ShortSchedule) -> PlannedRun:
    """Makes a run of a cell replay a short schedule, which is written to the result directory."""
    file = run.result_folder / SCHEDULES / f"{sha256(schedule.text.encode()).hexdigest()[:10]}.toml"
    if schedule.text:
        make_folder(file.parent)
        write_atomically(file, schedule.text.encode())
    options = msgspec.to_builtins(run.experiment) | _allowed_in_schedule(schedule.options)
    options["param"] = _parameters(options, run)
    options["schedule"] = str(file) if schedule.text else None
    return replace(run, experiment=msgspec.convert(options, Experiment), schedule=schedule, search=None)
