"""Lets a search cell continue where the last night ended.

A cell's *record* is a file with the outcomes of its earlier runs. Nothing else is carried over. The options and the
code are always today's, so a record from a CI cache needs no trust. The record lies beside the night's journals and has
their suffix, so that a CI job that keeps the journals keeps the record too.

An outcome's `main_phase` lists what its run has tried, such as its *episodes*, which are short sequences of faults.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun, Outcome
from raftstorm.results.nightly.reader import read_entries
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import LATEST, write_atomically

PATTERN: Final = "search-*.jsonl"
MAX_OUTCOMES: Final = 300


def load_record(run: PlannedRun) -> tuple[FinishedRun, ...]:
    """Returns what the cell's latest search has learned, or nothing if that cannot be read."""
    for path in reversed(_copies(run.result_folder.parent, _file_name(run))):
        with suppress(StoreError):
            return tuple(read_entries(path, RUN_LINES))
    return ()


def save_record(run: PlannedRun, new: tuple[FinishedRun, ...]) -> None:
    """Adds outcomes to the record, without their failures, which would count against every later version."""
    outcomes = []
    for outcome in (*load_record(run), *new):
        if outcome.scenarios:  # each night plays them all
            continue
        if outcome.main_phase:  # each night surveys its own version
            outcome = msgspec.structs.replace(
                outcome, main_phase=msgspec.structs.replace(outcome.main_phase, cells=(), impossible=())
            )
        if outcome.verdict is not Verdict.INVALID and outcome.error is None:
            outcomes.append(outcome)
        elif outcome.main_phase:  # of a failed run, only what it has tried is kept
            outcomes.append(
                msgspec.structs.replace(outcome, outcome=Outcome.UNKNOWN, failures=outcome.covered, error=None)
            )
    if len(outcomes) > MAX_OUTCOMES:
        to_combine = len(outcomes) - MAX_OUTCOMES + 1
        outcomes = [_combine(outcomes[:to_combine]), *outcomes[to_combine:]]
    kept = (msgspec.structs.replace(each, number=number) for number, each in enumerate(outcomes))
    write_atomically(run.result_folder / _file_name(run), b"".join(map(RUN_LINES.encode, kept)))


def _combine(outcomes: list[FinishedRun]) -> FinishedRun:
    """Returns the last of these outcomes, with the union of what they have tried."""
    phases = [outcome.main_phase for outcome in outcomes if outcome.main_phase]
    if not phases:
        return outcomes[-1]
    distinct_episodes = {episode.choices: episode for phase in phases for episode in phase.episodes}
    union = msgspec.structs.replace(
        phases[-1],
        armed=tuple(sorted({trigger for phase in phases for trigger in phase.armed})),
        interrupted=tuple(sorted({trigger for phase in phases for trigger in phase.interrupted})),
        episodes=tuple(msgspec.structs.replace(episode, seconds=0.0) for episode in distinct_episodes.values()),
    )
    return msgspec.structs.replace(outcomes[-1], main_phase=union, failures=())


def remove_older_records(folder: Path) -> None:
    """Deletes the earlier nights' copies of each record in the nightly result `folder`."""
    for record in folder.glob(PATTERN):
        for path in _copies(folder.parent, record.name):
            if path.parent.name < folder.name:
                path.unlink(missing_ok=True)


def _copies(results: Path, name: str) -> list[Path]:
    return sorted(path for path in results.glob(f"*/{name}") if path.parent.name != LATEST)


def _file_name(run: PlannedRun) -> str:
    """Returns the name of a cell's record. It changes with the workloads, faults or parameters, to start afresh."""
    experiment = run.experiment
    identity = msgspec.json.encode([run.cell, experiment.workload, experiment.nemesis, experiment.param])
    return PATTERN.replace("*", sha256(identity).hexdigest()[:12])
