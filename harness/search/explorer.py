"""Tries one seed after another until a run fails or a limit is reached."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import count, islice
from typing import Any, Final, Protocol

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.executors import T
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.harness.search.strategy import Strategy
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.totals import SearchTotals

MAX_CONSECUTIVE_ERRORS: Final = 10
"""A search stops once this many runs in a row have hit a harness error."""


class Runner(Protocol[T]):
    def run(self, tasks: Iterable[T], tick: Callable[[], object], /) -> Iterator[tuple[T, FinishedRun]]: ...


class SearchStrategy(Protocol):
    def run(
        self,
        runner: Any,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[Any, FinishedRun]]:
        """Executes a task for each pair of a run number and a seed, until `should_stop` returns True."""


class Explorer:
    """Continues a stored search with the seeds that its journal does not contain yet."""

    def __init__(
        self, experiment: Experiment, store: SearchStore, *, keep_going: bool, coverage: NodeCoverage | None = None
    ) -> None:
        self.coverage = coverage
        """Set if the search tests a repository's own node."""
        self.totals = SearchTotals()
        self.session_runs = 0
        self.stop_reason = ""
        """Why the search had to stop: its journal cannot be written, or its runs cannot start."""
        self._experiment = experiment
        self._store = store
        self.keep_going = keep_going
        self._has_failure = False
        self._consecutive_errors = 0

    def explore(
        self,
        runner: Runner[T],
        progress: BatchProgress,
        max_runs: int | None,
        create_strategy: Callable[[list[FinishedRun]], SearchStrategy] | None = None,
    ) -> Iterator[tuple[T, FinishedRun]]:
        """Executes runs, and yields those that fail.

        `create_strategy` receives the outcomes in the journal. Without it, the runs are simulated."""
        with self._store.journal as journal:
            finished = [*journal.read()]
            for outcome in finished:
                self.totals.add(outcome)
            strategy = create_strategy(finished) if create_strategy else self._simulator_strategy(finished)
            runs = islice(self._remaining_runs(finished), max_runs)
            for task, outcome in strategy.run(runner, runs, lambda: self._should_stop(progress), progress.refresh):
                self.totals.add(outcome)
                self.session_runs += 1
                try:
                    journal.append(outcome)
                except CannotRun as error:  # a failure must still be reported
                    self.stop_reason = str(error)
                self._consecutive_errors = self._consecutive_errors + 1 if outcome.error else 0
                if self._consecutive_errors == MAX_CONSECUTIVE_ERRORS:
                    self.stop_reason = f"{MAX_CONSECUTIVE_ERRORS} runs in a row hit a harness error"
                if outcome.verdict is Verdict.INVALID:
                    self._has_failure = True
                    yield task, outcome

    def _simulator_strategy(self, finished: list[FinishedRun]) -> SearchStrategy:
        return Strategy(self._experiment, self._store.settings.varied, finished, coverage=True, node=self.coverage)

    @property
    def has_its_result(self) -> bool:
        """True once a run has failed, unless the search is to keep going."""
        return self._has_failure and not self.keep_going

    def _should_stop(self, progress: BatchProgress) -> bool:
        return bool(self.stop_reason) or progress.should_stop() or self.has_its_result

    def _remaining_runs(self, finished: list[FinishedRun]) -> Iterator[tuple[int, int]]:
        """Returns the unused run numbers, each paired with an unused seed."""
        used_numbers = {outcome.number for outcome in finished}
        used_seeds = {outcome.seed for outcome in finished if not outcome.fork}  # a fork borrows another run's seed
        if self.coverage:  # an aimed run has replaced the seed that it was given
            used_seeds.update(self._store.settings.first_seed + number for number in used_numbers)
        numbers = (number for number in count() if number not in used_numbers)
        seeds = (seed for seed in count(self._store.settings.first_seed) if seed not in used_seeds)
        return zip(numbers, seeds, strict=True)
