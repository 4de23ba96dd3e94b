"""Executes the runs of `run` and `replay`. Each is stored, so no journal is needed."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.harness.backends.search_cache import shared_between_runs
from raftstorm.harness.batch.local_executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.batch.machine_load import CpuMeter, affordable_jobs
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan, Share
from raftstorm.harness.progress import PlainDisplay, Progress, RunConsole, display
from raftstorm.harness.run import dispatch
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.store import RunFolder

MIN_PARALLEL_S: Final = 8.0
"""Shorter runs are not worth starting a worker process."""
Planner = Callable[[], tuple[Plan, str]]
"""A plan cannot be sent to a worker, and making one configures the system's class. So it may have to be made again."""


class SeriesRun(NamedTuple):
    plan: Plan
    folder: RunFolder


@dataclass(frozen=True)
class WorkerRun:
    planner: Planner
    experiment: Experiment
    cluster_name: str | None
    folder: RunFolder
    cache: dict[str, Any]
    share: Share | None

    def execute(self) -> tuple[dict[str, Any], bool]:
        try:
            with shared_between_runs(self.cache):
                plan = replace(self.planner()[0], experiment=self.experiment, cluster_name=self.cluster_name)
                run = SeriesRun(replace(plan, share=self.share), self.folder)
                return execute_with_display(run, is_shown=False)
        except CannotRun as error:  # its subclasses cannot all be rebuilt in another process
            raise CannotRun(str(error)) from None


@dataclass
class Series:
    """The runs of one test on one build. With `fresh_seeds`, only the first has the plan's seed."""

    plan: Plan
    planner: Planner
    fresh_seeds: bool = False
    notices: set[str] | None = None
    cache: dict[str, Any] = field(default_factory=dict)
    started: int = 0
    jobs: int = 1
    max_jobs: int | None = None
    is_interrupted: bool = False

    def run(self, wanted: int = 1) -> Iterator[dict[str, Any]]:
        """Executes up to this many runs at once, as far as the last ones left CPU to spare. Yields their verdicts."""
        meter, (own, *others) = CpuMeter(), [self.create(self.plan) for _ in range(min(wanted, self.jobs))]
        with ProcessExecutor(len(others)) if others else InlineExecutor() as workers:
            futures = [workers.submit(WorkerRun.execute, self.for_worker(run)) for run in others]
            with shared_between_runs(self.cache):
                result = execute_with_display(own, self.notices)
            for verdict, is_interrupted in chain([result], (future.result() for future in futures)):
                self.is_interrupted |= is_interrupted
                yield verdict
        has_one_cluster = self.plan.experiment.inventory or self.plan.backend.has_fixed_addresses
        if meter.elapsed_s > MIN_PARALLEL_S and not has_one_cluster:
            self.jobs = affordable_jobs(meter.read(), 1 + len(others), available_cpus())
            self.jobs = min(self.jobs, self.max_jobs or self.jobs)

    def for_worker(self, run: SeriesRun) -> WorkerRun:
        plan, folder = run
        return WorkerRun(self.planner, plan.experiment, plan.cluster_name, folder, dict(self.cache), plan.share)

    def create(self, plan: Plan) -> SeriesRun:
        if self.fresh_seeds and self.started and not plan.clock_rates:  # the seed chooses those rates
            plan = replace(plan, experiment=msgspec.structs.replace(plan.experiment, seed=None))
        self.started += 1
        return SeriesRun(*dispatch.create_run(plan, self.started - 1))


def execute_with_display(
    run: SeriesRun,
    notices: set[str] | None = None,
    *,
    is_shown: bool = True,
    on_refresh: Callable[[bool, Callable[[str], object]], object] = lambda is_in_main_phase, echo: None,
) -> tuple[dict[str, Any], bool]:
    """Executes a run with its own progress display. Returns its verdict and whether it was interrupted."""
    started_s = time.monotonic()
    progress = Progress(now_s=lambda: time.monotonic() - started_s, notices=notices)
    with display(progress) if is_shown else PlainDisplay(progress, RunConsole(quiet=True)) as output:
        progress.on_refresh = lambda: on_refresh(progress.phase == phase_label("main"), output.echo)
        if notices is None:
            output.echo(f"run {run.folder.name}, seed {run.plan.experiment.seed}, in {run.folder.path}")
        try:
            return dispatch.execute(run.plan, run.folder, progress, output, keep_data=True)
        except BaseException:
            run.folder.discard_if_empty()
            raise
