"""A run in virtual time, in a worker. It leaves a folder only where it shows a failure that the night has not kept."""

from __future__ import annotations

import signal
import time
import traceback
from collections.abc import Set
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness import node_loader
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.execution.in_memory import verdict_in_memory
from raftstorm.harness.exploring.trial import run_command
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_result import RunResult, error_entry, verdict_entry
from raftstorm.harness.run.checking.stored_run import check_run
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.results.errors import StoreError
from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, Revision
from raftstorm.results.store import create

MOST_S: Final = 600
"""After so long the worker ends by itself, and whoever gave it the run hears that it has died."""
_BROUGHT_IN: Final = ExitStack()
"""The changed node that this worker simulates: the next run is likely to have the same."""


def simulate_run(run: PlannedRun, tested: Revision, kept: Set[Failure]) -> RunResult:
    """`kept`: failures of which the night has a folder."""
    began_s = time.monotonic()
    signal.alarm(MOST_S)
    try:
        ended = _simulated(run, tested, kept)
    except RaftstormError as error:
        ended = error_entry(run, str(error), tested)
    except Exception:
        ended = error_entry(run, f"a mistake of raftstorm's own: {traceback.format_exc().strip()}", tested)
    finally:
        signal.alarm(0)
    return RunResult(msgspec.structs.replace(ended, seconds=round(time.monotonic() - began_s, 3)))


def _simulated(run: PlannedRun, tested: Revision, kept: Set[Failure]) -> JournalEntry:
    _bring_in(run.experiment)
    from raftstorm.harness.simulation.simulate import simulate

    verdict = verdict_in_memory(simulate(create_plan(run.experiment, run.script)))
    ended = verdict_entry(run, verdict, tested)
    if run.canary or ended.came is not Outcome.INVALID or {seen.failure for seen in ended.failures} <= kept:
        return ended
    return _keep(run, ended)


def _keep(run: PlannedRun, ended: JournalEntry) -> JournalEntry:
    """Makes it again, with all that a run folder holds."""
    from raftstorm.harness.simulation.record import record

    try:
        folder = create(Path(run.experiment.results), run.folder.name)
        record(create_plan(run.experiment, run.script), folder, command=run_command(run.experiment))
        check_run(folder)
    except StoreError as error:
        return msgspec.structs.replace(ended, reason=f"not kept: {error}")
    return msgspec.structs.replace(ended, run=run.kept)


def _bring_in(experiment: Experiment) -> None:
    """The node that the run is about. Raises BadInput."""
    source: Any = experiment.node_source and str(Path(experiment.node_source).resolve())
    if node_loader.active_node_source() != source:
        _BROUGHT_IN.close()
        _BROUGHT_IN.enter_context(node_loader.use_node_source(experiment))
