"""Lets a search cell continue where the last night ended.

A cell's *record* is a file with the outcomes of its earlier runs. Nothing else is carried over. The options and the
code are always today's, so a record from a CI cache needs no trust. The record lies beside the night's journals and has
their suffix, so that a CI job that keeps the journals keeps the record too.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.results.nightly.reader import read_entries
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import LATEST, write_atomically

PATTERN: Final = "search-*.jsonl"
MAX_OUTCOMES: Final = 300


def load_record(run: PlannedRun) -> tuple[Outcome, ...]:
    """Returns what the cell's latest search has learned, or nothing if that cannot be read."""
    for path in reversed(_copies(run.result_folder.parent, _file_name(run))):
        with suppress(StoreError):
            return tuple(read_entries(path, Outcome))
    return ()


def save_record(run: PlannedRun, new: tuple[Outcome, ...]) -> None:
    """Adds outcomes to the record, without their failures, which would count against every later version."""
    # A failed run is only worth keeping if its `reach` says what it has tried.
    useful = [outcome for outcome in (*load_record(run), *new) if outcome.reach or not _has_failed(outcome)]
    outcomes = [_without_failures(outcome) for outcome in useful]
    if len(outcomes) > MAX_OUTCOMES:
        to_combine = len(outcomes) - MAX_OUTCOMES + 1
        outcomes = [_combine(outcomes[:to_combine]), *outcomes[to_combine:]]
    kept = (msgspec.structs.replace(each, number=number) for number, each in enumerate(outcomes))
    write_atomically(run.result_folder / _file_name(run), msgspec.json.Encoder().encode_lines(kept))


def _has_failed(outcome: Outcome) -> bool:
    return outcome.verdict is Verdict.INVALID or outcome.error is not None


def _without_failures(outcome: Outcome) -> Outcome:
    """Turns a failed run into an unknown one, so that what it has tried still counts but its failures do not."""
    if not _has_failed(outcome):
        return outcome
    return msgspec.structs.replace(outcome, verdict=Verdict.UNKNOWN, findings=(), error=None)


def _combine(outcomes: list[Outcome]) -> Outcome:
    """Returns the last of these outcomes, with the episodes and triggers that any of them has tried."""
    runs = [each.reach for each in outcomes if each.reach]
    if not runs:
        return outcomes[-1]
    armed = sorted({pair for run in runs for pair in run.armed})
    interrupted = sorted({pair for run in runs for pair in run.interrupted})
    episodes = {each.choices: msgspec.structs.replace(each, seconds=0.0) for run in runs for each in run.episodes}
    tried = {"armed": tuple(armed), "interrupted": tuple(interrupted), "episodes": tuple(episodes.values())}
    reach = msgspec.structs.replace(runs[-1], **tried)
    return msgspec.structs.replace(outcomes[-1], reach=reach, expected=())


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
