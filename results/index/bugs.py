"""The bugs of all stored runs and nights, grouped and counted as in the summary of a night."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.bugs.bug_list import Bug, combine_bugs, list_bugs
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.occurrences import Occurrence, whole_occurrences
from raftstorm.results.index.entry import Entry
from raftstorm.results.index.index import Index
from raftstorm.results.index.query import Filters
from raftstorm.results.nightly.comparison import CurrentFailure, frequency_in
from raftstorm.results.nightly.journal_entry import count_outcomes
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_label


class FailedRun(NamedTuple):
    """A run with a bug. It has an `entry` if it was started by hand, and otherwise a `night` and a `cell`."""

    occurrence: Occurrence
    time: str
    seed: int | None
    version: str | None
    location: str | None
    """Its name in the index. A night does not store every run."""
    entry: Entry | None = None
    night: NightlyResult | None = None
    cell: str = ""

    @property
    def group(self) -> FailureGroup:
        """The bug as this run shows it."""
        return self.occurrence.group


@dataclass(frozen=True)
class BugHistory:
    group: FailureGroup
    failed_runs: Sequence[FailedRun]
    """The oldest comes first."""
    by_hand: Rate
    """Its share of the conclusive runs with the same system and workload."""
    in_nights: Rate
    """Its share of the conclusive runs of the cells that have shown it."""

    @property
    def first_seen(self) -> str:
        return self.failed_runs[0].time

    @property
    def last_seen(self) -> str:
        return self.failed_runs[-1].time

    @property
    def example(self) -> FailureGroup:
        """The latest occurrence, if possible under the bug's own name."""
        groups = [run.group for run in self.failed_runs]
        return max(reversed(groups), key=lambda group: group.key == self.group.key)

    @property
    def seeds(self) -> list[int]:
        return [*dict.fromkeys(run.seed for run in self.failed_runs if run.seed is not None)]

    @property
    def versions(self) -> list[str]:
        return [*dict.fromkeys(run.version for run in self.failed_runs if run.version)]

    @property
    def cells(self) -> list[str]:
        return [*dict.fromkeys(run.cell for run in self.failed_runs if run.cell)]


def bug_histories(
    index: Index, nights: Sequence[NightlyResult], reported: Iterable[CurrentFailure] = ()
) -> list[BugHistory]:
    """Returns the bug that was seen last first. `reported` has the failures in the summaries of the `nights`.

    The runs of searches and nights in the index are left out, since most of their passing runs are not kept."""
    entries = [entry for entry in index.runs(Filters(verdict=Verdict.INVALID)) if "/" not in entry.name]
    failed = sorted([*_failed_by_hand(entries), *_failed_in_nights(nights)], key=lambda run: run.time)
    bugs = _joined_as_reported(list_bugs(run.occurrence for run in failed), reported)
    conclusive = index.conclusive_counts()
    outcomes = [(night, _conclusive_by_cell(night)) for night in nights]
    histories = []
    for bug in bugs:
        runs = [run for run in failed if run.occurrence.key in bug.keys]
        histories.append(
            BugHistory(bug.group, runs, _rate_by_hand(runs, conclusive), _rate_in_nights(bug, runs, outcomes))
        )
    return sorted(histories, key=lambda history: history.last_seen, reverse=True)


def _joined_as_reported(bugs: list[Bug], reported: Iterable[CurrentFailure]) -> list[Bug]:
    """A night has merged the failures with one first bad commit."""
    for failure in reported:
        if failure.bisection and failure.bisection.found_first_bad_commit:
            keys = [symptom.key._replace(forms=failure.group.key.forms) for symptom in failure.group.symptoms]
            merged = list(dict.fromkeys(bug for key in keys for bug in bugs if key in bug.keys))
            if len(merged) > 1:
                bugs = [combine_bugs(merged), *(bug for bug in bugs if bug not in merged)]
    return bugs


def find_bug(histories: Sequence[BugHistory], symptom: Failure, kept_forms: Sequence[str]) -> BugHistory | None:
    """Prefers the bug that has its name from this symptom."""
    candidates = [history for history in histories if symptom in history.group.symptoms]
    key = symptom.key._replace(forms=tuple(kept_forms) or symptom.forms)
    return max(candidates, key=lambda history: history.group.key == key, default=None)


def _failed_by_hand(entries: Iterable[Entry]) -> Iterable[FailedRun]:
    for entry in entries:
        version = entry.commit and entry.commit[:7]
        for occurrence in whole_occurrences(FinishedRun(seed=0, outcome=Outcome.INVALID, failures=entry.failures)):
            yield FailedRun(occurrence, entry.created, entry.seed, version, entry.name, entry=entry)


def _failed_in_nights(nights: Iterable[NightlyResult]) -> Iterable[FailedRun]:
    for night in nights:
        for run in night.conclusive:
            location = run.run and f"{night.folder.name}/{run.run}"
            version = version_label(run.tested)
            for occurrence in whole_occurrences(run):
                yield FailedRun(occurrence, run.ended, run.seed, version, location, None, night, run.cell)


def _rate_by_hand(failed: Sequence[FailedRun], conclusive: Counter[tuple[str, str]]) -> Rate:
    runs = [run for run in failed if run.entry]
    if not runs:
        return Rate()
    workloads = {run.group.primary.workload for run in runs}
    workload = workloads.pop() if len(workloads) == 1 else ""
    count = len({run.location for run in runs})
    return Rate(count, max(count, conclusive[runs[0].group.primary.system, workload]))


def _conclusive_by_cell(night: NightlyResult) -> dict[str, int]:
    """A search counts with all its runs."""
    counts = {cell: count_outcomes(runs) for cell, runs in night.by_cell().items()}
    return {cell: each[Outcome.VALID] + each[Outcome.INVALID] for cell, each in counts.items()}


def _rate_in_nights(
    bug: Bug, failed: Sequence[FailedRun], nights: Sequence[tuple[NightlyResult, Mapping[str, int]]]
) -> Rate:
    cells = {run.cell for run in failed if run.night}
    failing_nights = {run.night.folder for run in failed if run.night}
    total = Rate()
    for night, conclusive in nights:
        if night.folder in failing_nights:
            total += frequency_in(night, bug, cells)
        else:
            total += Rate(0, sum(conclusive.get(cell, 0) for cell in cells))
    return total
