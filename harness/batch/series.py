"""Executes the runs of one experiment on one build. Each is stored, so no journal is needed.

A run that is alone executes in this process, where it has the whole display. Several at once use worker processes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import Any

from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.batch.machine_load import CLUSTERS_PER_CPU, ClusterLimit
from raftstorm.harness.batch.mailbox import Order
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan, Request
from raftstorm.harness.run import execute
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.naming import create_run
from raftstorm.harness.run.progress import Display, Progress, display, echo_detail, start_stopwatch
from raftstorm.harness.run.record import RunRecord
from raftstorm.results.storage.store import PARTS, RunFolder, create, make_folder

Planner = Callable[[], tuple[Plan, str]]
"""A plan cannot be sent to a worker, and making one configures the system's class. So it may have to be made again."""


def why_one_cluster(plan: Plan) -> str:
    """Names what rules out several runs at once, or returns an empty string."""
    experiment = plan.experiment
    files = [Path(path) for path in (experiment.schedule, experiment.server) if path]
    reasons = {
        "hosts that serve one run at a time": experiment.inventory,
        "nodes whose addresses are fixed": plan.backend.has_fixed_addresses,
        "--keep": experiment.keep,
        "a file that can be read only once": any(file.is_fifo() for file in files),
    }
    return next((reason for reason, applies in reasons.items() if applies), "")


@dataclass(frozen=True)
class SeriesRun:
    """A run whose directory has been created."""

    request: Request
    experiment: Experiment
    """The options of its plan."""
    folder: RunFolder
    planner: Planner

    def execute(self, plan: Plan, output: Display) -> RunRecord:
        own = replace(plan, request=self.request, experiment=self.experiment)
        make_folder(self.folder.path / "nodes")  # an attempt for which there was no room has removed it
        whole = self.folder.whole  # the only part of a list is moved there
        cluster = "" if whole == self.folder else f", cluster {self.folder.name}"
        echo_detail(output, f"run {whole.name}{cluster}, seed {self.experiment.seed}, in {whole.path}")
        try:
            return execute.execute_run(own, self.folder, output, keep_data=True)
        except BaseException:
            self.folder.discard_if_empty()
            raise


def _execute_in_worker(run: SeriesRun, output: Display) -> RunRecord:
    plan, _ = run.planner()
    return run.execute(plan, output).masked()


@dataclass
class Series:
    """With `fresh_seeds`, only the first run has the plan's seed. `jobs` is the user's number of runs at once."""

    plan: Plan
    planner: Planner
    fresh_seeds: bool = False
    notices: set[str] | None = None
    """If it is set, the runs print no details, and no notice that it has."""
    cache: dict[str, Any] = field(default_factory=dict)
    jobs: int | None = None
    create_display: Callable[[Progress], AbstractContextManager[Display]] = display
    started: int = field(default=0, init=False)
    is_interrupted: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self.limit = self.create_limit(CLUSTERS_PER_CPU * available_cpus())

    def create_limit(self, most: int, *, searching: bool = False) -> ClusterLimit:
        if why_one_cluster(self.plan):
            return ClusterLimit(1)
        return ClusterLimit(self.jobs or most, is_fixed=self.jobs is not None, searching=searching)

    def run(self, count: int = 1) -> Iterator[RunRecord]:
        """Executes this many runs, unless it is interrupted, and yields their records as they end.

        An error stops the other runs, and is raised after their records."""
        errors: list[RaftstormError] = []

        def create_runs() -> Iterator[SeriesRun]:
            while not (self.is_interrupted or errors):
                yield self.create(self.plan)

        def on_error(run: SeriesRun, error: RaftstormError) -> None:
            errors.append(error)
            pool.give(Order.STOP)

        with self.open_pool(self.limit, min(count, self.limit.most), on_error) as (pool, tick):
            for _, record in pool.run(islice(create_runs(), count), tick):
                if record is not None:  # otherwise it had an error
                    self.is_interrupted |= record.was_interrupted
                    yield record
        if errors:
            raise errors[0]

    def create(self, plan: Plan) -> SeriesRun:
        if self.fresh_seeds and self.started and not plan.clock_rates:  # the seed chooses those rates
            plan = plan.with_options(seed=None)
        self.started += 1
        plan, folder = create_run(plan, self.started - 1)
        return SeriesRun(plan.request, plan.experiment, folder, self.planner)

    def create_part(self, whole: SeriesRun, scenarios: Sequence[str], number: int) -> SeriesRun:
        """Creates the run of a list's cluster. `number` counts from 0."""
        assert whole.experiment.seed is not None
        seed = whole.experiment.seed + number  # also in a replay, whose clusters must repeat the recorded ones
        folder = create(whole.folder.path / PARTS, str(number + 1))
        cluster_name = (whole.request.cluster_name or whole.folder.name) + (f"-{folder.name}" if number else "")
        plan = self.plan.with_options(seed=seed, scenario=tuple(scenarios)).with_request(cluster_name=cluster_name)
        return SeriesRun(plan.request, plan.experiment, folder, self.planner)

    @contextmanager
    def open_pool(
        self, limit: ClusterLimit, at_once: int, on_error: Callable[[SeriesRun, RaftstormError], Any] | None = None
    ) -> Iterator[tuple[ClusterPool[SeriesRun, RunRecord], Callable[[], object]]]:
        """Yields a pool for up to this many runs at once, and the function that refreshes its display."""
        if at_once == 1:
            with (
                interruptible(bool) as is_interrupted,
                ClusterPool(
                    InlineExecutor(),
                    self._execute_here,
                    limit,
                    bool,
                    on_error,
                    cache=self.cache,
                    open_display=self._open,
                ) as pool,
            ):
                yield pool, bool
        else:
            with (
                show_progress("running") as progress,
                ClusterPool(
                    ProcessExecutor(at_once),
                    _execute_in_worker,
                    limit,
                    progress.echo,
                    on_error,
                    cache=self.cache,
                    is_brief=self.notices is not None,
                ) as pool,
            ):
                is_interrupted = progress.interrupted
                progress.notices = self.notices
                progress.status = lambda: [f"{job.task.folder.name}: {job.status}" for job in pool.jobs]
                yield pool, progress.refresh
        self.is_interrupted |= is_interrupted()

    def _execute_here(self, run: SeriesRun, output: Display) -> RunRecord:
        return run.execute(self.plan, output)

    def _open(self) -> AbstractContextManager[Display]:
        return self.create_display(Progress(now_s=start_stopwatch(), notices=self.notices))
