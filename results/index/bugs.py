"""The bugs of all stored runs and nights, which are told apart and counted as a night does it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup
from raftstorm.results.analysis.likeness import is_same
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import merge_groups, restore_groups
from raftstorm.results.index.entry import Entry
from raftstorm.results.index.index import Index
from raftstorm.results.index.query import Filters
from raftstorm.results.nightly.comparison import frequency_in, merge_by_first_bad_commit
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


def bug_histories(index: Index, nights: Sequence[NightlyResult]) -> list[BugHistory]:
    """Returns the bug that was seen last first. The `nights` are in order of time.

    The runs of searches and nights in the index are left out, since most of their passing runs are not kept."""
    entries = [entry for entry in index.runs(Filters(verdict=Verdict.INVALID)) if "/" not in entry.name]
    failed = sorted([*_failed_by_hand(entries), *_failed_in_nights(nights)], key=lambda run: run.time)
    alike: dict[tuple[object, ...], list[FailedRun]] = defaultdict(list)
    for run in failed:  # thousands of runs have only a few sets of symptoms
        alike[run.group.symptoms, run.group.key].append(run)
    groups = merge_groups(runs[0].group for runs in alike.values())
    conclusive = index.conclusive_counts()
    histories = []
    for group in merge_by_first_bad_commit(groups, nights, expected=()):
        own = [run for runs in alike.values() if is_same(group, runs[0].group) for run in runs]
        own.sort(key=lambda run: run.time)
        histories.append(BugHistory(group, own, _rate_by_hand(own, conclusive), _rate_in_nights(group, own, nights)))
    return sorted(histories, key=lambda history: history.last_seen, reverse=True)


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


def _rate_in_nights(group: FailureGroup, failed: Sequence[FailedRun], nights: Sequence[NightlyResult]) -> Rate:
    cells = {run.cell for run in failed if run.night}
    rates = [frequency_in(night, group, cells) for night in nights] if cells else []
    return Rate(sum(rate.failed for rate in rates), sum(rate.runs for rate in rates))
