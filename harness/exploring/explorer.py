"""The explorer: one seed after another, until something is found or the time is over."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.runner import Pool
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome, Trial
from raftstorm.harness.run.config.experiment import Experiment


@dataclass
class SearchTotals:
    """The results of a search, of all its sessions together."""

    runs: int = 0
    unknown: int = 0
    """Runs that were neither valid nor a finding."""
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    fingerprints: set[int] = field(default_factory=set)
    """Of the states that its runs reached."""
    faults: Counter[str] = field(default_factory=Counter)
    findings: list[Outcome] = field(default_factory=list)
    troubles: list[Outcome] = field(default_factory=list)

    @property
    def states(self) -> int:
        """The number of distinct states."""
        return len(self.fingerprints)

    def add(self, outcome: Outcome) -> None:
        self.runs += 1
        self.unknown += outcome.verdict is Verdict.UNKNOWN
        self.virtual_s += outcome.virtual_s
        self.cpu_s += outcome.cpu_s
        self.fingerprints.update(state for state, _ in outcome.states)
        self.faults.update(outcome.faults)
        if outcome.verdict is Verdict.INVALID:
            self.findings.append(outcome)
        if outcome.trouble is not None:
            self.troubles.append(outcome)


class Explorer:
    """`experiment`: that of every trial, without its seed. `ends`: called before each trial, with the number of runs in
    this session so far."""

    def __init__(
        self, experiment: Experiment, book: SearchStore, *, ends: Callable[[int], bool], keep_going: bool
    ) -> None:
        self.tally = SearchTotals()
        self.unkept = ""
        """Why an outcome could not be stored: then no new trial begins."""
        self._experiment = experiment
        self._book = book
        self._ends = ends
        self._keep_going = keep_going
        outcomes = [*book.outcomes()]
        for outcome in outcomes:
            self.tally.add(outcome)
        numbers = {outcome.number for outcome in outcomes}
        seeds = {outcome.seed for outcome in outcomes if not outcome.fork}  # a fork's trial is another run of that seed
        self._numbers = (number for number in count() if number not in numbers)
        self._seeds = (seed for seed in count(book.search.first_seed) if seed not in seeds)
        self._begun = 0
        self._found = False

    def explore(self, pool: Pool, tick: Callable[[], object]) -> Iterator[tuple[Experiment, Outcome]]:
        """The findings, as they come, each with the command that repeats it."""
        for trial, outcome in pool.run(self._next, tick):
            self.tally.add(outcome)
            try:
                self._book.add(outcome)
            except CannotRun as error:  # findings are reported first
                self.unkept = str(error)
            if outcome.verdict is Verdict.INVALID:
                self._found = True
                yield trial.experiment, outcome

    def _next(self) -> Trial | None:
        if self.unkept or self._ends(self._begun) or (self._found and not self._keep_going):
            return None
        self._begun += 1
        experiment = msgspec.structs.replace(self._experiment, seed=next(self._seeds))
        return Trial(experiment, next(self._numbers), coverage=True)
