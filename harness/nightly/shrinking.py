"""Shrinks the stored simulated failures of a nightly run, so that the summary points at minimal reproductions."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.execution.batch.journal import Journal
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.exploring.scenario import ScenarioSize
from raftstorm.harness.nightly.real_run import run_child
from raftstorm.results.analysis.failure_signature import failure_groups
from raftstorm.results.nightly.journal_entry import JournalEntry, run_id
from raftstorm.results.nightly.reader import SHRUNK, NightlyResult
from raftstorm.results.storage.store import RunFolder

FOLDER: Final = "small"
MAX_MINUTES_PER_RUN: Final = 2.0


def shrink_failures(result: NightlyResult, progress: BatchProgress) -> None:
    """Shrinks as many runs as time allows, skipping those that an earlier session has tried."""
    stored = [entry for entry in result.conclusive if entry.failures and entry.simulated and entry.run]
    if not stored:
        return
    progress.begin("shrinking")
    with Journal[JournalEntry](result.folder / SHRUNK, JournalEntry) as journal:
        finished = set(map(run_id, journal.read()))
        for entry in stored:
            if run_id(entry) not in finished and not progress.should_stop():
                shrunk = _shrink(result.folder, entry, progress)
                if not progress.interrupted():
                    journal.append(shrunk)


def _shrink(folder: Path, entry: JournalEntry, progress: BatchProgress) -> JournalEntry:
    """Returns the entry for the shrunk run, or the original if shrinking fails or loses one of its failures."""
    assert entry.run is not None
    target = RunFolder(folder / FOLDER / Path(entry.run).name)
    shutil.rmtree(target.path, ignore_errors=True)  # a killed session may have left part of it
    minutes = min(MAX_MINUTES_PER_RUN, progress.time_left_s() / 60)

    def should_abort() -> bool:
        progress.refresh()
        return progress.interrupted()

    options = ["--results", str(folder / FOLDER), "--name", target.name, "--minutes", f"{minutes:.3f}"]
    if node_command := RunFolder(folder / entry.run).run()["options"].get("node-command"):
        options += ["--node-command", node_command]
    child = run_child(["shrink", str(folder / entry.run), *options], should_abort)
    remaining = failure_groups(target.run(), target.verdict() or {}) if child.exit_code == 0 else []
    if not all(any(map(group.matches, remaining)) for group in entry.groups):
        return entry
    response = msgspec.json.decode(child.last_output, type=dict[str, Any])
    size = str(ScenarioSize(**response["after"]))
    return msgspec.structs.replace(entry, run=f"{FOLDER}/{target.name}", command=response["command"], shrunk_size=size)
