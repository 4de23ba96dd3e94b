"""Adds up the outcomes of runs, and says whether they are conclusive."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import Ending, describe_suspicion, suspected_in
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.bugs.finished_run import FinishedRun, is_conclusive

MIN_CONCLUSIVE_SHARE: Final = 0.1
"""Unknown runs are routine in a search, where a randomly chosen fault often finds no target."""


@dataclass(kw_only=True)
class SearchTotals:
    """The accumulated outcomes of a series of runs."""

    runs: int = 0
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    states: set[int] = field(default_factory=set)
    faults: Counter[str] = field(default_factory=Counter)
    failures: list[FinishedRun] = field(default_factory=list)
    expected: list[FinishedRun] = field(default_factory=list)
    """The outcomes with an expected failure."""
    errors: list[FinishedRun] = field(default_factory=list)
    windows: Counter[str] = field(default_factory=Counter)
    """For each step of a protocol, such as an election, how many simulated runs reached it (`FinishedRun.windows`)."""
    counts: Counter[str] = field(default_factory=Counter)
    """The sum of the outcomes' `counts`."""
    undecided: list[FinishedRun] = field(default_factory=list)
    """The outcomes with an unknown verdict. If a run only had too few operations or faults, it is removed from this
    list once all runs together have had enough."""
    real: list[FinishedRun] = field(default_factory=list)
    """The outcomes of the runs that took place on real nodes, except for the following."""
    scenario_runs: list[FinishedRun] = field(default_factory=list)

    def add(self, outcome: FinishedRun) -> None:
        self.runs += 1
        self.virtual_s += outcome.virtual_s
        self.cpu_s += outcome.cpu_s
        self.states.update(state for state, _ in outcome.states)
        self.faults.update(outcome.faults)
        self.windows.update(outcome.windows.keys())
        self.counts.update(outcome.counts)
        if outcome.verdict is Verdict.INVALID:
            self.failures.append(outcome)
        if outcome.main_phase is not None:
            self.real.append(outcome)
        if outcome.scenarios:
            self.scenario_runs.append(outcome)
        if outcome.covered:
            self.expected.append(outcome)
        if outcome.verdict is Verdict.UNKNOWN:
            self.undecided.append(outcome)
        self.undecided = [run for run in self.undecided if not self._has_made_up_for(run)]
        if outcome.error is not None:
            self.errors.append(outcome)

    def _has_made_up_for(self, outcome: FinishedRun) -> bool:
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
