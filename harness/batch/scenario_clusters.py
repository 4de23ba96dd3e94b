"""Plans the runs of one list of scenarios: as many clusters as it takes, several of them at once.

A violation ends its run, so the remaining scenarios need a fresh cluster. Scenarios mostly wait, so further clusters
save time as long as there is CPU for them, and faults and polls stay on time. Those start once the first cluster has
measured the elections undisturbed.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.scratch import scratch_directory
from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.executors import WorkerDied
from raftstorm.harness.batch.machine_load import ClusterLimit
from raftstorm.harness.batch.series import Series, SeriesRun
from raftstorm.harness.checking.stored_list import (
    begin_list,
    end_list,
    has_played,
    is_one_run,
    save_list,
    set_aside,
    unwrap_only_part,
)
from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.checking.time_budgets import available_cpus
from raftstorm.harness.errors import RaftstormError, warning
from raftstorm.harness.options.plan import Share
from raftstorm.harness.run.progress import CHECKING, MAIN
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.scenarios.catalog import leaving_traces, longest_first
from raftstorm.harness.scenarios.options import scenarios_of
from raftstorm.harness.scenarios.shared_list import ListState, SharedList
from raftstorm.results.storage.errors import StoreError

CLUSTERS_PER_CPU: Final = 2
"""The first scenarios are the lightest. With more clusters, later ones miss their situations and repeat them."""
MIN_SHARE: Final = 3
"""Without --jobs, a cluster is added only if this many scenarios are left for each. Fewer would end before it is up."""
MAX_LOST_WORKERS: Final = 2
"""A list goes on after this many of its workers have died. Whatever ends yet another would probably end them all."""


def play_as_one_result(series: Series) -> Iterator[RunRecord]:
    """Yields the one record of a list. An error or an abort is raised only after that, if anything was played."""
    began_s = time.monotonic()
    whole = series.create(series.plan)
    known = scenarios_of(series.plan.system, whole.experiment.system)
    begin_list(whole.folder, whole.experiment, {name: known[name].family for name in whole.experiment.scenario})
    records: list[RunRecord] = []
    error: BaseException | None = None
    try:
        with whole.folder.mark_in_progress():
            for record in ScenarioClusters(series, whole).play():
                records.append(record)  # noqa: PERF402 (an error must not lose the earlier ones)
    except (RaftstormError, KeyboardInterrupt) as raised:
        error = raised
    if records or has_played(whole.folder):
        with suppress(StoreError):  # `_combine` reports a full disk
            end_list(whole.folder, time.monotonic() - began_s)
        yield _combine(whole, records)
    elif not whole.folder.parts():
        whole.folder.discard()
    if error is not None:
        raise error


def _combine(whole: SeriesRun, records: Sequence[RunRecord]) -> RunRecord:
    reason = next(filter(None, (record.content.get("not_kept") for record in records)), None)
    try:
        if reason is not None:
            raise StoreError(reason)
        may_move = not whole.experiment.keep  # kept servers still use their files
        content = unwrap_only_part(whole.folder) if may_move and is_one_run(whole.folder) else save_list(whole.folder)
    except StoreError as error:  # a full disk must not cost a violation
        if not records:
            raise
        invalid = (record.content for record in records if record.verdict is Verdict.INVALID)
        content = next(invalid, records[0].content | {"verdict": Verdict.UNKNOWN.value}) | {"not_kept": str(error)}
    warnings = dict.fromkeys(message for record in records for message in record.warnings)
    return RunRecord(content, any(record.was_interrupted for record in records), tuple(warnings))


def _check_lost_run(run: SeriesRun) -> RunRecord | None:
    """Returns None if the worker died before it had recorded enough for a verdict."""
    try:
        return RunRecord(check_run(run.folder))
    except (RaftstormError, StoreError):
        return None


class ScenarioClusters:
    """The runs are the parts of `whole`. Without one, each is a run of the series."""

    def __init__(self, series: Series, whole: SeriesRun | None = None) -> None:
        self._series = series
        self._whole = whole
        self._names = series.plan.experiment.scenario
        self._limit = series.create_limit(CLUSTERS_PER_CPU * available_cpus(), searching=True)
        self._min_share = MIN_SHARE if series.jobs is None else 0
        if series.plan.backend.simulated:  # a simulated run depends only on its options
            self._limit = ClusterLimit(1)
        self._records: dict[str, RunRecord | None] = {}
        """By the names of the runs, in the order of their start."""
        self._further: set[str] = set()
        """The runs that were started beside another."""
        self._error: RaftstormError | None = None
        self._lost_workers = 0
        self._is_over = False
        """No further cluster is started."""

    def play(self) -> Iterator[RunRecord]:
        """Yields the record of each run. An error or an abort is raised only after the records of the other runs."""
        try:
            self._play()
        except (RaftstormError, KeyboardInterrupt):
            yield from filter(None, self._records.values())
            raise
        yield from filter(None, self._records.values())
        if self._error is not None:
            raise self._error

    def _play(self) -> None:
        at_once = max(1, min(self._limit.most, len(self._names) // max(self._min_share, 1)))
        with (
            scratch_directory() as scratch,
            self._series.open_pool(self._limit, at_once, self._handle_error) as (pool, refresh),
        ):
            self._pool: ClusterPool[SeriesRun, RunRecord] = pool
            self._list = SharedList(scratch / "scenarios.json")
            self._list.path.touch()

            def tick() -> None:
                self._dismiss_surplus()
                refresh()

            for run, record in pool.run_from(self._next_run, tick):
                if record is not None:  # otherwise `_handle_error` has dealt with it
                    self._finish(run.folder.name, record)

    def _next_run(self) -> SeriesRun | None:
        """Reserves a run's first scenario, so that no cluster starts in vain."""
        with self._list.edit() as state:
            names = () if self._is_over else tuple(name for name in self._names if name not in state.owners)
            if not names or (self._pool.jobs and not self._is_worth_adding(state, len(names))):
                return None
            if self._pool.jobs:
                names = self._order_beside_others(names)
            if self._whole is None:
                run = self._series.create(self._series.plan.with_options(scenario=names))
            else:
                run = self._series.create_part(self._whole, names, len(self._records))
            state.owners[names[0]] = run.folder.name
        self._records[run.folder.name] = None
        if self._pool.jobs:
            self._further.add(run.folder.name)
        if self._series.plan.backend.simulated:
            return run
        share = Share(self._list.path, run.folder.name)
        return replace(run, request=replace(run.request, share=share))

    def _order_beside_others(self, untaken: tuple[str, ...]) -> tuple[str, ...]:
        """The first cluster keeps the list's order, in which simple scenarios find a bug first. The second begins with
        the end of the list, which the first would reach late."""
        last = leaving_traces(untaken)
        if not self._further and len(last) >= MIN_SHARE:
            return last
        return longest_first(untaken)

    def _is_worth_adding(self, state: ListState, untaken: int) -> bool:
        playing = [job for job in self._pool.jobs if job.status.phase != CHECKING]
        if not playing:
            return True
        return bool(state.learnt.election_s) and untaken >= self._min_share * (len(playing) + 1)

    def _dismiss_surplus(self) -> None:
        """If there is CPU for fewer clusters than there are, the newest ones take no further scenario."""
        with self._list.edit() as state:
            names = [job.task.folder.name for job in self._pool.jobs if job.status.phase == MAIN]
            taking = [name for name in names if name not in state.dismissed]
            if state.is_overloaded:
                self._limit.back_off(len(self._pool.jobs), may_be_brief=len(taking) < len(self._pool.jobs))
                state.is_overloaded = False
            state.dismissed.update(taking if self._is_over else taking[self._limit.jobs :])

    def _finish(self, run: str, record: RunRecord) -> None:
        self._records[run] = record
        played = [play for play in record.details.scenarios if play.outcome is not Ending.NOT_PLAYED]
        self._release(run, played)
        if record.was_interrupted:
            self._series.is_interrupted = self._is_over = True
        elif not played and run in self._further:
            self._stop_adding(f"Cluster {run} played no scenario.")
        elif not played:  # another run would get no further
            self._is_over = True

    def _handle_error(self, run: SeriesRun, error: RaftstormError) -> None:
        """The other clusters play the scenarios of one that has failed, or fail too."""
        if isinstance(error, WorkerDied):
            self._handle_lost_worker(run, error)
            return
        self._release(run.folder.name, [])
        if run.folder.name in self._further or self._pool.jobs:
            self._stop_adding(error)
        else:
            self._error, self._is_over = error, True

    def _handle_lost_worker(self, run: SeriesRun, error: WorkerDied) -> None:
        """The run's passes lack their final checks, so another cluster repeats them. A violation stands."""
        name = run.folder.name
        self._lost_workers += 1
        if self._lost_workers > MAX_LOST_WORKERS:
            self._error, self._is_over = error, True
        record = _check_lost_run(run)
        notice = f"the worker of cluster {name} has died. {error}"
        if record is not None and (record.verdict is Verdict.INVALID or self._is_over):
            self._records[name] = record
            self._release(name, [play for play in record.details.scenarios if play.outcome is Ending.VIOLATED])
        else:
            self._release(name, [])
            if self._whole is not None and run.folder.path.exists():
                notice += f" Its files are in {set_aside(run.folder)}."
        if not self._is_over:
            self._pool.show(warning(f"{notice} Another cluster takes its place."))

    def _stop_adding(self, reason: object) -> None:
        self._limit.lower_to(len(self._pool.jobs))
        if not self._is_over:
            self._pool.show(warning(f"one of the clusters has failed, so no more are added. {reason}"))

    def _release(self, run: str, played: list[Play]) -> None:
        """Returns the scenarios that a run has taken, and not played, to the list."""
        with self._list.edit() as state:
            state.owners = {name: owner for name, owner in state.owners.items() if owner != run}
            state.owners.update({play.name: run for play in played})
            state.learnt.sweeps = {name: each for name, each in state.learnt.sweeps.items() if name in state.owners}
            if state.learnt.snapshot_trial and state.learnt.snapshot_trial not in state.owners:
                state.learnt.snapshot_trial = None  # the other clusters must not wait for a run that has died
