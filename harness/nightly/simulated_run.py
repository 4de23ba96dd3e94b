"""Executes one simulated run in a worker process.

It is stored only if it shows a failure that has no stored run yet."""

from __future__ import annotations

import signal
import time
import traceback
from typing import Final

import msgspec

from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.execution.in_memory_check import verdict_in_memory
from raftstorm.harness.exploring.trial import store_simulation
from raftstorm.harness.nightly.journal_entries import RunResult, error_entry, verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.results.nightly.journal_entry import JournalEntry
from raftstorm.results.storage.errors import StoreError

TIMEOUT_S: Final = 600
"""SIGALRM kills the worker after this long, and the executor reports its death."""


def simulate_run(run: PlannedRun) -> RunResult:
    started_s = time.monotonic()
    signal.alarm(TIMEOUT_S)
    try:
        entry = _simulate(run)
    except RaftstormError as error:
        entry = error_entry(run, str(error))
    except Exception:
        entry = error_entry(run, f"internal error: {traceback.format_exc(limit=-3).strip()}")
    finally:
        signal.alarm(0)
    return RunResult(msgspec.structs.replace(entry, seconds=round(time.monotonic() - started_s, 3)))


def _simulate(run: PlannedRun) -> JournalEntry:
    from raftstorm.harness.simulation.simulate import simulate  # must be imported after the node source is loaded

    entry = verdict_entry(run, verdict_in_memory(simulate(create_plan(run.experiment, run.script))))
    is_new = entry.expected or {group.primary.group_key for group in entry.groups} - run.stored_failures
    if not (run.keep_failing and is_new):
        return entry
    try:
        store_simulation(create_plan(run.experiment, run.script), run.folder)
    except StoreError as error:
        return msgspec.structs.replace(entry, reason=f"not stored: {error}")
    return msgspec.structs.replace(entry, run=run.relative_folder)
