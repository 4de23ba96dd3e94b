"""The bugs of all stored runs and nights, grouped and counted as in the summary of a night."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup
from raftstorm.results.analysis.likeness import is_same
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import combine_groups, merge_groups, restore_groups
from raftstorm.results.index.entry import Entry
from raftstorm.results.index.index import Index
from raftstorm.results.index.query import Filters
from raftstorm.results.nightly.comparison import CurrentFailure, frequency_in
from raftstorm.results.nightly.journal_entry import Outcome, count_outcomes
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_label


class FailedRun(NamedTuple):
    """A run with a bug. It has an `entry` if it was started by hand, and otherwise a `night` and a `cell`."""

    group: FailureGroup
    """The bug as this run shows it."""
    time: str
    seed: int | None
    version: str | None
    location: str | None
    """Its name in the index. A night does not store every run."""
    entry: Entry | None = None
    night: NightlyResult | None = None
    cell: str = ""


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
    distinct = {(run.group.symptoms, run.group.key): run.group for run in reversed(failed)}
    bug_of = _bugs_by_key([*distinct.values()][::-1], reported)
    runs_of: dict[FailureGroup, list[FailedRun]] = {}
    for run in failed:
        runs_of.setdefault(bug_of[run.group.key], []).append(run)
    conclusive = index.conclusive_counts()
    outcomes = [(night, _conclusive_by_cell(night)) for night in nights]
    histories = [
        BugHistory(group, runs, _rate_by_hand(runs, conclusive), _rate_in_nights(group, runs, outcomes))
        for group, runs in runs_of.items()
    ]
    return sorted(histories, key=lambda history: history.last_seen, reverse=True)


def _bugs_by_key(
    groups: Sequence[FailureGroup], reported: Iterable[CurrentFailure]
) -> dict[tuple[str, ...], FailureGroup]:
    """Maps the key of each group to exactly one bug. A night has merged the failures with one first bad commit."""
    bug_of = {bug.key: bug for bug in merge_groups(groups)}
    for failure in reported:
        if failure.bisection and failure.bisection.found_first_bad_commit:
            merged = [(*symptom.group_key, *failure.group.kept_forms) for symptom in failure.group.symptoms]
            keys = [key for key in dict.fromkeys(merged) if key in bug_of]
            bugs = [*dict.fromkeys(bug_of[key] for key in keys)]
            if len(bugs) > 1:
                combined = combine_groups(bugs)
                bug_of = {key: combined if bug in bugs else bug for key, bug in bug_of.items()}
    for group in groups:
        if group.key not in bug_of:  # another bug explains it
            bug_of[group.key] = next((bug for bug in bug_of.values() if is_same(bug, group)), group)
    return bug_of


def find_bug(histories: Sequence[BugHistory], symptom: Failure, kept_forms: Sequence[str]) -> BugHistory | None:
    """Prefers the bug that has its name from this symptom."""
    candidates = [history for history in histories if symptom in history.group.symptoms]
    key = (*symptom.group_key, *kept_forms)
    return max(candidates, key=lambda history: history.group.key == key, default=None)


def _failed_by_hand(entries: Iterable[Entry]) -> Iterable[FailedRun]:
    for entry in entries:
        version = entry.commit and entry.commit[:7]
        for group in restore_groups(entry.failures):
            yield FailedRun(group, entry.created, entry.seed, version, entry.name, entry=entry)


def _failed_in_nights(nights: Iterable[NightlyResult]) -> Iterable[FailedRun]:
    for night in nights:
        for run in night.conclusive:
            location = run.run and f"{night.folder.name}/{run.run}"
            for group in run.groups:
                yield FailedRun(group, run.ended, run.seed, version_label(run.tested), location, None, night, run.cell)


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
    group: FailureGroup, failed: Sequence[FailedRun], nights: Sequence[tuple[NightlyResult, Mapping[str, int]]]
) -> Rate:
    cells = {run.cell for run in failed if run.night}
    failing_nights = {run.night.folder for run in failed if run.night}
    total = Rate()
    for night, conclusive in nights:
        if night.folder in failing_nights:
            total += frequency_in(night, group, cells)
        else:
            total += Rate(0, sum(conclusive.get(cell, 0) for cell in cells))
    return total
