"""Decides which run starts next, and journals each result. The order is:

1. the canary, until its bug is found;
2. real runs, for at most half of the time if there are simulations too;
3. the simulations;
4. the remaining real runs.

A run that hit a harness error or an overloaded machine, or whose servers did not start, is retried once. A cell ends
with the first run that shows the failure that it expects, or that shows that its system cannot start at all.
A real run starts only if there is as much time as the earlier ones of its cell have needed.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from math import isfinite
from typing import Final

import msgspec

from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nightly.git_checkout import store_build_log
from raftstorm.harness.nightly.journal_entries import source_error_entry
from raftstorm.harness.nightly.matrix import min_duration_s
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.runners import Runners
from raftstorm.harness.nightly.search_entries import still_failing
from raftstorm.harness.nightly.search_record import load_record
from raftstorm.harness.nightly.store import NightlyStore
from raftstorm.results.analysis.failure_signature import BugKey
from raftstorm.results.analysis.rates import ENOUGH_FAILURES
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, run_id
from raftstorm.results.storage.comments import remove_unless_commented

RETRIED: Final = (Outcome.HARNESS, Outcome.STARVED)
RUNS_PER_SOURCE: Final = 20
"""Switching the node source takes a worker seconds, so simulations of the same source run in blocks."""


def _failure_keys(entry: CellRun) -> set[BugKey]:
    return {group.primary.key for group in entry.groups}


class _Findings:
    """What the journal shows so far. An entry's `build_failed` also covers servers that did not start."""

    def __init__(self, entries: Iterable[CellRun]) -> None:
        self._canary_found = False
        self._cells_with_expected_failure: set[str] = set()
        self._cells_that_started: set[str] = set()
        self._cells_with_start_failure: set[str] = set()
        self.failures: set[BugKey] = set()
        self.stored_failures: set[BugKey] = set()
        """The failures for which the directory of a simulated run has been kept."""
        self.certain_failures: set[BugKey] = set()
        """The unexpected failures that have occurred often enough to know their rate."""
        self._occurrences: Counter[BugKey] = Counter()
        self._durations_s: defaultdict[str, list[float]] = defaultdict(list)
        for entry in entries:
            self.add(entry)

    def add(self, entry: CellRun) -> None:
        if entry.canary:
            self._canary_found |= entry.outcome is Outcome.INVALID
            return
        if entry.has_verdict and entry.build_failed:
            self._cells_with_start_failure.add(entry.cell)
        elif entry.has_verdict:
            self._cells_that_started.add(entry.cell)
        if entry.expected:
            self._cells_with_expected_failure.add(entry.cell)
        if not entry.simulated and entry.schedule is None and entry.searched is None:
            self._durations_s[entry.cell].append(entry.seconds)
        self._occurrences.update({group.primary.key for group in entry.groups if not group.primary.pattern})
        self.certain_failures.update(key for key, count in self._occurrences.items() if count >= ENOUGH_FAILURES)
        self.failures |= _failure_keys(entry)
        if entry.run and entry.simulated:  # a stored real run is no substitute: it does not replay exactly
            self.stored_failures |= _failure_keys(entry)

    def expected_duration_s(self, run: PlannedRun) -> float:
        """The shortest run so far counts, since others may have waited for an image, or for a recovery."""
        shortest_s = 0.0 if run.schedule or run.search else min(self._durations_s[run.cell], default=0.0)
        return max(shortest_s, min_duration_s(run.experiment))

    def has_cell_ended(self, run: PlannedRun) -> bool:
        if run.canary:
            return self._canary_found
        never_starts = run.cell in self._cells_with_start_failure and run.cell not in self._cells_that_started
        return never_starts or run.cell in self._cells_with_expected_failure

    def is_stored_twice(self, entry: CellRun) -> bool:
        """Returns True if a run was stored while other workers stored runs for all of its failures."""
        is_first_reproduction = entry.expected and entry.cell not in self._cells_with_expected_failure
        if not entry.run or is_first_reproduction:
            return False
        return _failure_keys(entry) <= self.stored_failures


class Scheduler:
    def __init__(
        self,
        store: NightlyStore,
        runners: Runners,
        progress: BatchProgress,
        *,
        keep_valid: bool = False,
        prepare: Callable[[PlannedRun], PlannedRun] = lambda run: run,
    ) -> None:
        """`prepare` may change a run just before it starts."""
        self._prepare = prepare
        self._should_pause: Callable[[], bool] = lambda: False
        self._store = store
        self._runners = runners
        self._progress = progress
        self._keep_valid = keep_valid
        self._findings = _Findings(store.entries)
        self._awaiting_retry: dict[tuple[str, int], CellRun] = {}
        """The first attempts of the runs that are queued again, by cell and number."""

    @property
    def certain_failures(self) -> frozenset[BugKey]:
        return frozenset(self._findings.certain_failures)

    def run_until_failure(self, planned: Iterable[PlannedRun], reserve_s: float) -> bool:
        """Like `run`, but stops as soon as another failure is certain. Returns True if one is."""
        before = self.certain_failures
        self._should_pause = lambda: self.certain_failures != before
        self.run(planned, reserve_s)
        self._should_pause = lambda: False
        return self.certain_failures != before

    def run(self, planned: Iterable[PlannedRun], reserve_s: float = 0.0) -> None:
        """Executes the runs that are not in the journal yet, until only `reserve_s` of the budget is left."""
        finished = set(map(run_id, self._store.entries))
        pending = [run for run in planned if (run.cell, run.number) not in finished]
        self._record_build_failures(pending)
        pending = [run for run in pending if run.source_error is None]
        real = deque(run for run in pending if not run.is_simulated and not run.canary)
        simulated = [run for run in pending if run.is_simulated and not run.canary]
        simulated.sort(key=lambda run: (run.number // RUNS_PER_SOURCE, run.experiment.node_source or ""))

        self._run_queue(deque(run for run in pending if run.canary), reserve_s)
        half_s = (self._progress.time_left_s() - reserve_s) / 2
        for_simulations_s = half_s if simulated and isfinite(half_s) else 0.0
        self._run_queue(real, reserve_s + for_simulations_s)
        self._run_queue(deque(simulated), reserve_s)
        self._run_queue(real, reserve_s)
        if not self._progress.interrupted():  # after an interruption, the next session repeats these runs
            for entry in [*self._awaiting_retry.values()]:  # no retry took place, so the first attempt counts
                self._record(entry)

    def _record_build_failures(self, runs: Iterable[PlannedRun]) -> None:
        """Journals one entry for each cell whose system cannot be loaded or built, in place of its runs."""
        recorded = {entry.cell for entry in self._store.entries if entry.build_failed or entry.canary}
        for run in runs:
            if run.source_error is not None and run.cell not in recorded:
                recorded.add(run.cell)
                entry = source_error_entry(run)
                if run.tested.build:
                    store_build_log(run)
                    entry = msgspec.structs.replace(entry, run=run.relative_folder)
                self._record(entry)

    def _run_queue(self, queue: deque[PlannedRun], reserve_s: float) -> None:
        """Removes runs from `queue` and executes them, until none is left that is needed and fits into the time."""
        while first := self._peek(queue, reserve_s):  # the last runs of a batch may queue retries
            for run, entry in self._runners.run(self._take(queue, reserve_s), simulated=first.is_simulated):
                if _needs_retry(run, entry):
                    self._queue_retry(queue, run, entry)
                elif run.is_simulated and self._findings.is_stored_twice(entry):
                    remove_unless_commented(run.folder)
                    self._record(msgspec.structs.replace(entry, run=None))
                else:
                    self._record(entry)

    def _peek(self, queue: deque[PlannedRun], reserve_s: float) -> PlannedRun | None:
        """Returns the first queued run that is still needed and fits into the remaining time."""
        if self._progress.interrupted():
            return None
        available_s = self._progress.time_left_s() - reserve_s
        is_pausing = self._should_pause()
        for run in queue:
            if is_pausing and run.retry_reason is None:  # a retry finishes a run that has begun
                continue
            if not self._findings.has_cell_ended(run) and self._findings.expected_duration_s(run) <= available_s:
                return run
        return None

    def _take(self, queue: deque[PlannedRun], reserve_s: float) -> Iterator[PlannedRun]:
        """Removes and yields one run after another, each updated with what the night has found so far."""
        while run := self._peek(queue, reserve_s):
            queue.remove(run)
            if run.search is not None:
                seconds = min(run.search.seconds, self._progress.time_left_s() - reserve_s)
                known = still_failing(self._store.entries, run.cell)
                run = replace(run, search=run.search._replace(seconds=seconds, record=load_record(run), known=known))
            if not run.canary:
                stored = frozenset(self._findings.stored_failures)
                run = replace(run, keep_failing=True, keep_valid=self._keep_valid, stored_failures=stored)
            yield self._prepare(run)

    def _queue_retry(self, queue: deque[PlannedRun], run: PlannedRun, entry: CellRun) -> None:
        self._awaiting_retry[run_id(entry)] = entry
        retry = run.retry(f"{entry.outcome}: {entry.reason or entry.failures[0].text}")
        if entry.build_failed:  # the retry decides whether the cell's other runs are needed
            queue.appendleft(retry)
        else:
            queue.append(retry)

    def _record(self, entry: CellRun) -> None:
        self._store.add(entry)
        self._awaiting_retry.pop(run_id(entry), None)
        new_failures = _failure_keys(entry) - self._findings.failures
        if not entry.canary and (new_failures or entry.outcome in RETRIED):
            details = "; ".join(group.title for group in entry.groups) or entry.reason
            self._progress.echo(f"{entry.outcome}: {entry.cell}, seed {entry.seed}: {details}")
        self._findings.add(entry)


def _needs_retry(run: PlannedRun, entry: CellRun) -> bool:
    if run.retry_reason is not None:  # this was the retry
        return False
    servers_did_not_start = entry.build_failed and not run.is_simulated
    return servers_did_not_start or entry.outcome in RETRIED
