"""Tries one seed after another until a run fails or a limit is reached."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Any, Final, Protocol

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.scenario_log import Ending, describe_suspicion, suspected_in
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.execution.batch.runner import T
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.strategy import Strategy
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.nightly.journal_entry import is_conclusive

MIN_CONCLUSIVE_SHARE: Final = 0.1
"""Unknown runs are routine in a search, where a randomly chosen fault often finds no target."""


@dataclass(kw_only=True)
class SearchTotals:
    """The accumulated outcomes of a series of trials."""

    runs: int = 0
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    states: set[int] = field(default_factory=set)
    faults: Counter[str] = field(default_factory=Counter)
    failures: list[Outcome] = field(default_factory=list)
    expected: list[Outcome] = field(default_factory=list)
    """The outcomes with an expected failure."""
    errors: list[Outcome] = field(default_factory=list)
    windows: Counter[str] = field(default_factory=Counter)
    """For each step of a protocol, such as an election, how many simulated runs reached it (`Outcome.windows`)."""
    counts: Counter[str] = field(default_factory=Counter)
    """The sum of the outcomes' `counts`."""
    undecided: list[Outcome] = field(default_factory=list)
    """The outcomes with an unknown verdict. If a run only had too few operations or faults, it is removed from this
    list once all runs together have had enough."""
    real: list[Outcome] = field(default_factory=list)
    """The outcomes of the runs that took place on real nodes, except for the following."""
    scenario_runs: list[Outcome] = field(default_factory=list)

    def add(self, outcome: Outcome) -> None:
        self.runs += 1
        self.virtual_s += outcome.virtual_s
        self.cpu_s += outcome.cpu_s
        self.states.update(state for state, _ in outcome.states)
        self.faults.update(outcome.faults)
        self.windows.update(outcome.windows.keys())
        self.counts.update(outcome.counts)
        if outcome.verdict is Verdict.INVALID:
            self.failures.append(outcome)
        if outcome.reach is not None:
            self.real.append(outcome)
        if outcome.scenarios:
            self.scenario_runs.append(outcome)
        if outcome.expected:
            self.expected.append(outcome)
        if outcome.verdict is Verdict.UNKNOWN:
            self.undecided.append(outcome)
        self.undecided = [run for run in self.undecided if not self._has_made_up_for(run)]
        if outcome.error is not None:
            self.errors.append(outcome)

    def _has_made_up_for(self, outcome: Outcome) -> bool:
        """Returns True if all runs together have the operations and faults of which this run had too few."""
        if not outcome.shortfalls:  # it is unknown for another reason
            return False
        return all(self.counts[name] >= needed for name, needed in outcome.shortfalls.items())

    @property
    def unknown(self) -> int:
        return len(self.undecided)

    @property
    def reasons(self) -> dict[str, list[str]]:
        """The first reason of each unknown verdict. Reasons that differ only in numbers are grouped together."""
        grouped: dict[str, list[str]] = {}
        for outcome in self.undecided:
            if outcome.reasons:
                reason = outcome.reasons[0]  # the others follow from it
                grouped.setdefault(re.sub(r"[\d.]+", "", reason), []).append(reason)
        return grouped

    @property
    def verdict(self) -> Verdict:
        if self.failures:
            return Verdict.INVALID
        return Verdict.UNKNOWN if self.inconclusive_reason else Verdict.VALID

    @property
    def inconclusive_reason(self) -> str | None:
        """The reason why the search is inconclusive despite finding no failure, or None if enough runs were checked."""
        if self.errors:
            first = self.errors[0]
            last_line = (first.error or "").strip().split("\n")[-1]
            return f"{plural(len(self.errors), 'run')} hit a harness error (seed {first.seed}: {last_line})"
        if not self.faults and any(outcome.choices.get("nemesis") for outcome in self.real):
            return "no fault took effect"
        plays = [play for run in self.scenario_runs for play in run.scenarios]
        if suspected := suspected_in(plays):
            return f"a scenario left a suspicion ({describe_suspicion(suspected[0])})"
        endings = {play.outcome for play in plays}
        if endings and not self.real and endings.isdisjoint((Ending.PASSED, Ending.VIOLATED)):
            return "no scenario was reached"
        if is_conclusive(self.runs - self.unknown, self.runs, MIN_CONCLUSIVE_SHARE):
            return None
        return self.describe_unknown() if self.runs else "no run was completed"

    def describe_unknown(self) -> str:
        summary = f"{self.unknown} of {plural(self.runs, 'run')} could not be fully checked"
        groups = sorted(self.reasons.values(), key=len, reverse=True)
        if not groups:
            return summary
        if len(groups) == 1:
            return f"{summary} ({groups[0][0]})"
        reasons = [f"{plural(len(group), 'run')}: {group[0]}" for group in groups]
        return f"{summary} ({'; '.join(reasons)})"


class Runner(Protocol[T]):
    def run(self, tasks: Iterable[T], tick: Callable[[], object], /) -> Iterator[tuple[T, Outcome]]: ...


class SearchStrategy(Protocol):
    def run(
        self,
        runner: Any,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[Any, Outcome]]:
        """Runs a trial for each pair of a run number and a seed, until `should_stop` returns True."""


class Explorer:
    """Continues a stored search with the seeds that its journal does not contain yet."""

    def __init__(self, experiment: Experiment, store: SearchStore, *, keep_going: bool) -> None:
        self.totals = SearchTotals()
        self.session_runs = 0
        self.journal_error = ""
        """Why the search had to stop: its journal cannot be written, or its runs cannot start."""
        self._experiment = experiment
        self._store = store
        self.keep_going = keep_going
        self._has_failure = False

    def explore(
        self,
        runner: Runner[T],
        progress: BatchProgress,
        max_runs: int | None,
        create_strategy: Callable[[list[Outcome]], SearchStrategy] | None = None,
    ) -> Iterator[tuple[T, Outcome]]:
        """Runs trials and yields those that fail.

        `create_strategy` receives the outcomes in the journal. Without it, the trials are simulated."""
        with self._store.journal as journal:
            finished = [*journal.read()]
            for outcome in finished:
                self.totals.add(outcome)
            strategy = create_strategy(finished) if create_strategy else self._simulator_strategy(finished)
            runs = islice(self._remaining_runs(finished), max_runs)
            for trial, outcome in strategy.run(runner, runs, lambda: self._should_stop(progress), progress.refresh):
                self.totals.add(outcome)
                self.session_runs += 1
                try:
                    journal.append(outcome)
                except CannotRun as error:  # a failure must still be reported
                    self.journal_error = str(error)
                if outcome.verdict is Verdict.INVALID:
                    self._has_failure = True
                    yield trial, outcome

    def _simulator_strategy(self, finished: list[Outcome]) -> SearchStrategy:
        return Strategy(self._experiment, self._store.settings.varied, finished, coverage=True)

    @property
    def has_its_result(self) -> bool:
        """True once a run has failed, unless the search is to keep going."""
        return self._has_failure and not self.keep_going

    def _should_stop(self, progress: BatchProgress) -> bool:
        return bool(self.journal_error) or progress.should_stop() or self.has_its_result

    def _remaining_runs(self, finished: list[Outcome]) -> Iterator[tuple[int, int]]:
        """Returns the unused run numbers, each paired with an unused seed."""
        used_numbers = {outcome.number for outcome in finished}
        used_seeds = {outcome.seed for outcome in finished if not outcome.fork}  # a fork borrows another run's seed
        numbers = (number for number in count() if number not in used_numbers)
        seeds = (seed for seed in count(self._store.settings.first_seed) if seed not in used_seeds)
        return zip(numbers, seeds, strict=True)
