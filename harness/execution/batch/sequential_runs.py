"""Executes the runs of `--runs N` one after another in this process. Each is stored, so no journal is needed."""

from __future__ import annotations

import time
from collections.abc import Iterator
from itertools import takewhile
from typing import Any, NamedTuple

from raftstorm.harness.execution import dispatch
from raftstorm.harness.execution.batch.local_executors import InlineExecutor
from raftstorm.harness.execution.batch.runner import BatchRunner
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.progress import Progress, display
from raftstorm.results.storage.store import RunFolder


class SeriesRun(NamedTuple):
    plan: Plan
    folder: RunFolder

    @property
    def experiment(self) -> Experiment:
        return self.plan.experiment


def run_series(plan: Plan) -> Iterator[tuple[RunFolder, dict[str, Any]]]:
    """Yields the directory and verdict of each run. A run that the user interrupts is the last."""
    interrupted = False
    numbers = takewhile(lambda _: not interrupted, range(plan.experiment.runs))
    runs = (SeriesRun(*dispatch.create_run(plan, number)) for number in numbers)
    for run, result in BatchRunner(InlineExecutor(), execute_with_display).run(runs):
        verdict, interrupted = result
        yield run.folder, verdict


def execute_with_display(run: SeriesRun) -> tuple[dict[str, Any], bool]:
    """Executes a run with its own progress display. Returns its verdict and whether it was interrupted."""
    started_s = time.monotonic()
    progress = Progress(now_s=lambda: time.monotonic() - started_s)
    with display(progress) as output:
        output.echo(f"run {run.folder.name}, seed {run.experiment.seed}, in {run.folder.path}")
        try:
            return dispatch.execute(run.plan, run.folder, progress, output, keep_data=True)
        except BaseException:
            run.folder.discard_if_empty()
            raise
