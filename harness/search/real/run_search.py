"""Runs one session of a search on real nodes, for `explore` and for a night."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from raftstorm.harness.batch.executors import Executor, ProcessExecutor
from raftstorm.harness.batch.machine_load import CLUSTERS_PER_CPU, ClusterLimit
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.node_coverage.tracing import RealRunTracing
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.search.explorer import Explorer
from raftstorm.harness.search.real.earlier_bugs import EarlierBugs
from raftstorm.harness.search.real.reduction import Reducer
from raftstorm.harness.search.real.search_runner import SearchRunner
from raftstorm.harness.search.real.strategy import RealStrategy
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.views.contained import contained


class Clusters(NamedTuple):
    """Where the runs of a search execute, and how many at once."""

    executor: Executor
    limit: ClusterLimit


def local_clusters(backend: Backend, jobs: int | None, most: int | None = None) -> Clusters:
    """Without `jobs`, the number follows the CPU use, up to `most`. Raises BadInput."""
    if not backend.runs_on_workers:
        if jobs not in (None, 1):
            raise BadInput(
                f"--jobs cannot be combined with the {backend.name} backend, whose hosts serve one run at a time."
            )
        return Clusters(ProcessExecutor(1), ClusterLimit(1))
    most = 1 if backend.has_fixed_addresses else jobs or most or CLUSTERS_PER_CPU * available_cpus()
    processes = 2 * most  # a run is checked while the next one starts
    return Clusters(ProcessExecutor(processes), ClusterLimit(most, is_fixed=jobs is not None, searching=True))


def remote_clusters(backend: Backend, executor: Executor) -> Clusters:
    """With fixed addresses, each machine has room for one cluster."""
    most = executor.machines if backend.has_fixed_addresses else executor.capacity
    return Clusters(executor, ClusterLimit(most, executor.machines, searching=True))


def run_search(
    space: SearchSpace,
    store: SearchStore,
    explorer: Explorer,
    clusters: Clusters,
    progress: BatchProgress,
    *,
    on_view_error: Callable[[str], object],
    max_runs: int | None = None,
    last_search: SearchStore | None = None,
    tracing: RealRunTracing | None = None,
) -> Mapping[str, Any] | None:
    """Returns the version that the latest run recorded. The results are in `explorer` and in `store`.

    It begins with the reproducers of the `last_search`. Raises CannotRun or StoreError if no run was possible."""
    with SearchRunner(store, progress, *clusters, tracing) as tasks:
        own_status = progress.status
        progress.status = lambda: [*tasks.status(), *own_status()]
        if last_search:
            EarlierBugs(space, store, tasks, progress).run(last_search)
            if not explorer.keep_going and any(store.journal.read()):  # it has its failure
                max_runs = 0
        reductions = [*store.reductions.read()]
        reducer = Reducer(space, store, tasks, progress, reductions, not explorer.keep_going)
        create_strategy = partial(
            RealStrategy, space, time_left_s=progress.time_left_s, reductions=reductions, reducer=reducer
        )
        try:
            for _, outcome in explorer.explore(tasks, progress, max_runs, create_strategy):
                titles = "; ".join(group.title for group in restore_groups(outcome.unexpected))
                progress.echo(f"  {titles}: {store.run_path(outcome)}")
                if explorer.has_its_result:
                    tasks.stop()
        except (CannotRun, StoreError) as error:
            if not explorer.totals.runs:
                raise
            explorer.stop_reason = str(error)  # the results so far come before this error
    with contained("the reproducers", on_view_error):
        reducer.write_remaining_reproducers(explorer.totals.failures)
    return tasks.tested
