"""Plays one list of scenarios on as many clusters as it takes, several of them at once.

A violation ends its run, so the remaining scenarios need a fresh cluster. Scenarios mostly wait, so further clusters
save time as long as there is CPU for them. This process always has one cluster, and shows its progress. The others run
in workers, which start once the first cluster has built the images and measured the elections undisturbed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final

from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.harness.backends.search_cache import shared_between_runs
from raftstorm.harness.batch.local_executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.batch.machine_load import CpuMeter, affordable_jobs
from raftstorm.harness.batch.runner import TICK_S, Executor
from raftstorm.harness.batch.sequential_runs import Series, SeriesRun, WorkerRun, execute_with_display
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.interrupts import interruptible
from raftstorm.harness.options.plan import Plan, Share
from raftstorm.harness.scenarios.shared_list import ListState, SharedList
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.storage.untrusted_values import plain

MEASUREMENT_S: Final = 4.0
CLUSTERS_PER_CPU: Final = 2
"""The first scenarios are the lightest. With more clusters, later ones miss their situations and repeat them."""
MIN_SHARE: Final = 3
"""Without --jobs, a cluster is added only if this many scenarios are left for each. Fewer would end before it is up."""
Echo = Callable[[str], object]


def why_one_cluster(plan: Plan) -> str:
    """Names what rules out several clusters at once, or returns an empty string."""
    reasons = {
        "hosts that serve one run at a time": plan.experiment.inventory,
        "nodes whose addresses are fixed": plan.backend.has_fixed_addresses,
        "a simulated run": plan.backend.simulated,
        "--keep": plan.experiment.keep,
    }
    return next((reason for reason, applies in reasons.items() if applies), "")


class ScenarioClusters:
    """Without `jobs`, the number of clusters follows the CPU use."""

    def __init__(self, series: Series, jobs: int | None, echo: Echo) -> None:
        self._series, self._echo, self._names = series, echo, series.plan.experiment.scenario
        most = jobs or min(CLUSTERS_PER_CPU * available_cpus(), len(self._names))
        self._capacity = 1 if why_one_cluster(series.plan) else most
        self._is_fixed = jobs is not None
        self._jobs = self._capacity if self._is_fixed else 1
        self._meter: CpuMeter | None = None
        self._own = ""
        self._workers: dict[str, Future[tuple[dict[str, Any], bool]]] = {}
        self._verdicts: list[dict[str, Any]] = []
        self._is_over = False
        """No further cluster is started."""

    def play(self) -> Iterator[dict[str, Any]]:
        """Yields the verdict of each run. An error is raised only after the verdicts of the other runs."""
        executor = ProcessExecutor(self._capacity - 1) if self._capacity > 1 else InlineExecutor()
        with NamedTemporaryFile(prefix="raftstorm-scenarios-") as file, executor:
            self._list = SharedList(Path(file.name))
            failure: Exception | None = None
            try:
                while self._has_work() or self._workers:
                    try:
                        self._play_own(executor)
                        self._wait_for_workers()
                    except (RaftstormError, StoreError) as error:
                        failure = error
                        self._stop()
                    while self._verdicts:
                        yield self._verdicts.pop(0)
            finally:
                self._stop()
        if failure:
            raise failure

    def _untaken(self, state: ListState) -> tuple[str, ...]:
        return () if self._is_over else tuple(name for name in self._names if name not in state.owners)

    def _has_work(self) -> bool:
        with self._list.edit() as state:
            return bool(self._untaken(state))

    def _create(self, state: ListState) -> SeriesRun:
        """Reserves a run's first scenario, so that no cluster starts in vain."""
        names = self._untaken(state)
        plan, folder = self._series.create(self._series.plan.with_scenarios(names))
        state.owners[names[0]] = folder.name
        if not plan.backend.simulated:  # a simulated run depends only on its options
            plan = replace(plan, share=Share(self._list.path, folder.name))
        return SeriesRun(plan, folder)

    def _play_own(self, executor: Executor) -> None:
        with self._list.edit() as state:
            if not self._untaken(state):
                return
            run = self._create(state)
        self._own, supervise = run.folder.name, partial(self._supervise, executor)
        with shared_between_runs(self._series.cache):
            verdict, is_interrupted = execute_with_display(run, self._series.notices, on_refresh=supervise)
        self._verdicts.insert(0, verdict)  # before those of the workers that it has started
        if not self._finish(self._own, verdict, is_interrupted):  # another run would get no further
            self._stop()

    def _wait_for_workers(self) -> None:
        with interruptible(self._echo) as is_stopping:
            while self._workers and not self._has_work():
                wait(self._workers.values(), TICK_S)
                self._collect(self._echo)
                if is_stopping():
                    self._series.is_interrupted = True
                    self._stop()

    def _stop(self) -> None:
        self._is_over = True
        with self._list.edit() as state:
            state.dismissed.update(self._workers)

    def _collect(self, echo: Echo) -> None:
        """Prints what the workers have played, and takes the verdicts of those that have ended."""
        ended = [name for name, future in self._workers.items() if future.done()]
        with self._list.edit() as state:
            plays, state.unprinted = [play for play in state.unprinted if not play.member_needs], []
        for play in plays if self._series.notices is None else ():
            echo(plain(play.line(), 1000))
        for name in ended:
            try:
                verdict, is_interrupted = self._workers.pop(name).result()
            except (RaftstormError, StoreError) as error:  # the other clusters play its scenarios, or fail too
                self._release(name, [])
                self._stop_adding(error, echo)
                continue
            self._verdicts.append(verdict)
            if not self._finish(name, verdict, is_interrupted):
                self._stop_adding(f"The run {name} played no scenario.", echo)

    def _stop_adding(self, reason: object, echo: Echo) -> None:
        self._jobs = self._capacity = 1
        if not self._is_over:
            echo(f"warning: a further cluster has failed, so no more are added. {reason}")

    def _finish(self, run: str, verdict: dict[str, Any], is_interrupted: bool) -> bool:
        """Returns True if the run has played a scenario."""
        self._series.is_interrupted |= is_interrupted
        plays = decode_verdict(verdict).scenarios
        played = [play for play in plays if play.outcome is not Ending.NOT_PLAYED]
        self._release(run, played)
        if is_interrupted:
            self._stop()
        return bool(played)

    def _release(self, run: str, played: list[Play]) -> None:
        """Returns the scenarios that a run has taken, and not played, to the list."""
        with self._list.edit() as state:
            state.owners = {name: owner for name, owner in state.owners.items() if owner != run}
            state.owners.update({play.name: run for play in played})

    def _supervise(self, executor: Executor, is_playing: bool, echo: Echo) -> None:
        self._collect(echo)
        with self._list.edit() as state:
            if not self._is_fixed:
                self._adjust(is_playing and state.playing >= {self._own, *self._workers}, state)
            while is_playing and state.learnt.election_s and self._is_worth_adding(state):
                try:
                    run = self._create(state)
                except StoreError as error:
                    self._stop_adding(error, echo)
                else:
                    self._workers[run.folder.name] = executor.submit(WorkerRun.execute, self._series.for_worker(run))

    def _is_worth_adding(self, state: ListState) -> bool:
        clusters = len(self._workers) + 2
        return clusters <= self._jobs and len(self._untaken(state)) >= (1 if self._is_fixed else MIN_SHARE * clusters)

    def _adjust(self, are_all_playing: bool, state: ListState) -> None:
        """Starting and checking a cluster take more CPU than playing, but only briefly. So they are not measured."""
        if not are_all_playing:
            self._meter = None
        elif self._meter is None:
            self._meter = CpuMeter()
        elif self._meter.elapsed_s >= MEASUREMENT_S:
            self._jobs = affordable_jobs(self._meter.read(), 1 + len(self._workers), self._capacity, searching=True)
            self._meter, surplus = None, [*self._workers][self._jobs - 1 :]
            state.dismissed.update(surplus)
            state.playing.difference_update(surplus)
