"""Turns a stored run, or the error that ended it, into a journal entry."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.nightly.journal_entries import (
    MAX_REASON_LENGTH,
    START_FAILURES,
    build_failure_entry,
    error_entry,
    verdict_entry,
)
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.plugins.system_loader import is_location
from raftstorm.harness.world.load_meter import PERIOD_S, LoadMeter
from raftstorm.results.nightly.journal_entry import CellRun
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import plain

START_UP_NS: Final = 30 * 10**9
"""The part of a run's time, before its end, in which servers that did not become ready should have."""
STARTUP_CRASH: Final = re.compile(
    r'.*/node_image/(?P<file>[^"]+)", (?P<line>line \d+).*\n'
    r"(?P<error>(Syntax|Indentation|Tab|Import|ModuleNotFound|Name|Attribute|Type|Value|Key|Assertion|Runtime)Error"
    r"[^\n]*)\s*",
    re.DOTALL,
)
"""Matches the end of the log of a node that a programming error kept from starting. OSErrors are harness errors."""
MAX_TRACEBACK: Final = 4000
MACHINE_PROBLEM: Final = re.compile(
    r"no space left on device|toomanyrequests|temporary failure resolving|tls handshake timeout", re.IGNORECASE
)
"""Matches the words of Docker and of package managers for a failed build or start, if no commit is to blame."""


@contextmanager
def watch_load() -> Iterator[Callable[[], bool]]:
    """Yields a function that tells whether the machine has just been overloaded.

    A run that did not get to its load has no such record."""
    meter = LoadMeter(time.monotonic_ns)
    has_ended = threading.Event()

    def sample() -> None:
        while not has_ended.wait(PERIOD_S):
            meter.sample()

    def was_overloaded() -> bool:
        has_ended.set()
        thread.join()
        began_ns = time.monotonic_ns() - min(START_UP_NS, round(meter.delay.measured_s * 1e9))
        return bool(meter.overload_since(began_ns))

    meter.start()
    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    try:
        yield was_overloaded
    finally:
        has_ended.set()


def entry_without_verdict(run: PlannedRun, error: RaftstormError, *, was_overloaded: bool) -> CellRun:
    """A system that cannot be built or started is a failure of its commit. Anything else is an error of the harness."""
    experiment, folder = run.experiment, RunFolder(run.folder)
    for log in folder.logs().values() if experiment.node_source else ():
        if crash := STARTUP_CRASH.fullmatch(log[-MAX_TRACEBACK:]):
            reason = f"The node does not start: {crash['file']}, {crash['line']}: {crash['error']}"
            return build_failure_entry(run, reason)
    is_users_own = experiment.compose or experiment.server or experiment.image or is_location(experiment.system)
    with suppress(StoreError):
        metadata = folder.info()
        stage, message = metadata.start_failure, str(metadata.trouble)
        is_starved = stage == "ready" and was_overloaded
        is_machine_to_blame = is_starved or MACHINE_PROBLEM.search(message)
        if is_users_own and stage in START_FAILURES and not is_machine_to_blame:
            run = with_recorded_version(run, metadata.tested)
            return build_failure_entry(run, plain(message, MAX_REASON_LENGTH), START_FAILURES[stage])
    return error_entry(run, mask(str(error)))


def stored_entry(run: PlannedRun, verdict: StoredVerdict, path: Path | None = None) -> CellRun:
    """Creates the entry for a checked run in its directory, or in `path`. Raises StoreError."""
    folder = RunFolder(path or run.folder)
    metadata = folder.info()
    # After a crash loop or a violation, `trouble` describes the system's failure, and not an error of the harness.
    error = "" if metadata.crash_loop or metadata.violated else plain(metadata.trouble or "", 600)
    if run.is_simulated:
        return verdict_entry(run, verdict)
    return verdict_entry(with_recorded_version(run, metadata.tested), verdict, folder, error=error)


def with_recorded_version(run: PlannedRun, tested: Mapping[str, Any]) -> PlannedRun:
    """Adds the version that the run has recorded. The recorded commit is ignored, since a worker runs from a copy."""
    recorded = {name: tested.get(name) for name in ("version", "digest", "built", "mounted")}
    return replace(run, tested=msgspec.structs.replace(run.tested, **recorded))
