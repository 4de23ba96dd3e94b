"""Checks a run that has just been recorded."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.run.capacity import memory_advice
from raftstorm.harness.run.interrupts import TO_ABORT, interrupt_count
from raftstorm.harness.run.progress import CHECKING, Display, refresh_in_background
from raftstorm.results.storage.store import RunFolder


def check_new_run(folder: RunFolder, display: Display, run: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Runs the checkers, and writes the verdict and the reports. Returns the content of verdict.json.

    `run` is the content of run.json, which a full disk may have kept from being written."""
    if interrupt_count() >= TO_ABORT:  # cleaning up has gone on after the abort
        raise KeyboardInterrupt
    from raftstorm.harness.checking.stored_run import check_run  # numpy is slow to import

    display.progress.begin(CHECKING)
    display.refresh()
    with memory_advice(folder.path, display.echo), refresh_in_background(display):
        return unknown_if_not_stored(check_run(folder, run=run))


def unknown_if_not_stored(verdict: dict[str, Any]) -> dict[str, Any]:
    """Makes a new run that could not be stored unknown, unless it has failed. A pass needs evidence."""
    if not verdict.get("not_kept") or verdict["verdict"] != Verdict.VALID:
        return verdict
    reason = "no anomaly was found, but the run could not be stored: free some space or use --results, and run again"
    lost = msgspec.to_builtins(Result(checker="run", verdict=Verdict.UNKNOWN, reason=reason))
    return {name: value for name, value in verdict.items() if name != "caveat"} | {
        "verdict": Verdict.UNKNOWN.value,
        "checkers": [*verdict["checkers"], lost],
    }
