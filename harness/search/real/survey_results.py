"""Reads from a search's journal what its survey (survey.py) has shown, and which of its episodes are still to play."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import ceil
from statistics import fmean
from typing import Final, NamedTuple

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.episodes.table import SLOW_FAILOVER
from raftstorm.harness.search.bug_entries import numbered_bugs
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.results.bugs.bug_list import Bug
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.main_phase import Cell, Played
from raftstorm.results.views.survey_table import THE_LEADER, CellResult, FailureReference, SurveyTable

MAX_ATTEMPTS: Final = 2
"""An episode that had no effect, or that the end of its run cut short, gets a second chance."""
USUAL_EPISODE_S: Final = 5.0


class _Attempt(NamedTuple):
    run: FinishedRun
    position: int
    played: Played
    target: str

    @property
    def has_failed(self) -> bool:
        findings = self.run.failures
        return any(finding.episode == self.position for finding in findings)

    @property
    def has_passed(self) -> bool:
        return (self.run.verdict is Verdict.VALID or bool(self.run.shortfalls)) and not self.run.covered


class SurveyResults:
    def __init__(self, outcomes: Iterable[FinishedRun]) -> None:
        self._runs = [(run, run.main_phase) for run in outcomes if run.main_phase and run.main_phase.cells]
        self._attempts: defaultdict[object, list[_Attempt]] = defaultdict(list)
        for run, main_phase in self._runs:
            for position, played in enumerate(main_phase.episodes):
                for cell in main_phase.cells:
                    if cell.episode == played.name:
                        self._attempts[cell.key].append(_Attempt(run, position, played, cell.target))

    def _attempts_on(self, cell: Cell, target: str) -> list[_Attempt]:
        """A run that knew of no leader has hit any node, which says nothing about the leader."""
        return [attempt for attempt in self._attempts[cell.key] if attempt.target == target]

    def is_pending(self, cell: Cell) -> bool:
        attempts = self._attempts_on(cell, cell.target)
        has_result = any(attempt.played.outage or attempt.has_failed for attempt in attempts)
        return cell.is_required and not has_result and len(attempts) < MAX_ATTEMPTS

    def waits_for_fixed_leaders(self) -> dict[str, float]:
        """Returns the roles that have never stored a write without their leader, with the longest wait for one."""
        played = [episode for _, main_phase in self._runs for episode in main_phase.episodes]
        cells = {cell for _, main_phase in self._runs for cell in main_phase.cells if cell.target == THE_LEADER}
        waits_s = {}
        for role in {cell.role for cell in cells}:
            names = {f"{SLOW_FAILOVER} ({role})", *(cell.episode for cell in cells if cell.role == role)}
            outages = [each.outage for each in played if each.name in names and each.outage]
            if len(outages) > 1 and all(outage.is_for_whole_fault for outage in outages):
                waits_s[role] = max(outage.seconds - outage.after_fault_s for outage in outages)
        return waits_s

    def table(self, bugs: Mapping[int, Bug]) -> SurveyTable:
        """`bugs` are the search's failures by number."""
        _, latest = max(self._runs, key=lambda pair: pair[0].number)  # it knew most about the system
        pending = sum(map(self.is_pending, latest.cells))
        return SurveyTable(
            cells=[self._result(cell, bugs) for cell in latest.cells],
            episodes=sum(cell.is_required for cell in latest.cells),
            pending=pending,
            needs_s=self._time_for(pending) if pending else 0,
        )

    def _time_for(self, episodes: int) -> int:
        lengths_s = [attempt.played.seconds for attempts in self._attempts.values() for attempt in attempts]
        overhead_s = fmean(max(0.0, run.seconds - main_phase.seconds) for run, main_phase in self._runs)
        return ceil(episodes * fmean(lengths_s or [USUAL_EPISODE_S]) + overhead_s)

    def _result(self, cell: Cell, bugs: Mapping[int, Bug]) -> CellResult:
        attempts = self._attempts_on(cell, cell.target) or self._attempts[cell.key]
        result = CellResult(
            cell.role, cell.called, cell.column, attempts[0].target if attempts else cell.target, tried=bool(attempts)
        )
        result.failures = list(_failures_after(attempts, bugs))
        result.is_expected = not result.failures and any(
            attempt.has_failed and attempt.run.covered for attempt in attempts
        )
        result.had_no_effect = bool(attempts) and not any(attempt.played.complete for attempt in attempts)
        for attempt in sorted(attempts, key=lambda attempt: not attempt.has_passed):
            if attempt.played.outage:
                result.writes_stopped_s, result.for_whole_fault, result.after_fault_s = attempt.played.outage
                result.run_passed = attempt.has_passed
                break
        return result


def _failures_after(attempts: Sequence[_Attempt], bugs: Mapping[int, Bug]) -> Iterator[FailureReference]:
    positions = {(attempt.run.number, attempt.position) for attempt in attempts}
    for number, bug in bugs.items():
        suspects = [
            each.primary for each in bug.occurrences if (each.outcome.number, each.primary.episode) in positions
        ]
        if suspects:
            yield FailureReference(number, has_other_suspects=not any(each.has_one_suspect for each in suspects))


def survey_table(store: SearchStore, outcomes: Sequence[FinishedRun]) -> SurveyTable | None:
    """Returns None for a search without a survey, such as one without faults or in the simulator."""
    if not any(run.main_phase and run.main_phase.cells for run in outcomes):
        return None
    return SurveyResults(outcomes).table(numbered_bugs(outcomes, list(store.reductions.read())))
