"""Lets a search cell continue where the last night ended.

Only the outcomes of its runs are carried over. The options and the code are always today's, so a record from a CI cache
needs no trust. It lies beside the night's journals, with their suffix, so that whatever keeps them keeps it too.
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
    outcomes = [_without_failures(each) for each in (*load_record(run), *new) if each.reach or not _has_failed(each)]
    if len(outcomes) > MAX_OUTCOMES:
        oldest = len(outcomes) - MAX_OUTCOMES + 1
        outcomes = [_combine(outcomes[:oldest]), *outcomes[oldest:]]
    kept = (msgspec.structs.replace(each, number=number) for number, each in enumerate(outcomes))
    write_atomically(run.result_folder / _file_name(run), msgspec.json.Encoder().encode_lines(kept))


def _has_failed(outcome: Outcome) -> bool:
    return outcome.verdict is Verdict.INVALID or outcome.error is not None


def _without_failures(outcome: Outcome) -> Outcome:
    """What a failing run has tried still counts. As a verdict, it is no better than unknown."""
    if not _has_failed(outcome):
        return outcome
    return msgspec.structs.replace(outcome, verdict=Verdict.UNKNOWN, findings=(), error=None)


def _combine(outcomes: list[Outcome]) -> Outcome:
    """Returns the last of these outcomes, with the episodes and items that any of them has tried."""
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
    """Deletes the records that those of a nightly result replace."""
    for record in folder.glob(PATTERN):
        for path in _copies(folder.parent, record.name):
            if path.parent.name < folder.name:
                path.unlink(missing_ok=True)


def _copies(results: Path, name: str) -> list[Path]:
    return sorted(path for path in results.glob(f"*/{name}") if path.parent.name != LATEST)


def _file_name(run: PlannedRun) -> str:
    """A search with other workloads, faults or parameters starts afresh."""
    experiment = run.experiment
    identity = msgspec.json.encode([run.cell, experiment.workload, experiment.nemesis, experiment.param])
    return PATTERN.replace("*", sha256(identity).hexdigest()[:12])
