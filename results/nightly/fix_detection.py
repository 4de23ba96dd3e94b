"""Decides whether a failure that no longer occurs has been fixed or is absent by chance."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from math import exp, lgamma
from typing import Final, NamedTuple

from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.nightly.journal_entry import BUILD, JournalEntry, ShortSchedule
from raftstorm.results.nightly.versions import version_key, version_keys

RISK: Final = 0.05
"""The accepted probability of calling a failure fixed when it is not."""


class Evidence(NamedTuple):
    """A failure was seen in `seen` out `of` runs, and then in none of `clean` runs."""

    seen: int
    of: int
    clean: int

    @property
    def runs_missing(self) -> int:
        return max(0, clean_runs_needed(self.seen, self.of) - self.clean)


@dataclass
class FailurePeriod:
    """The runs since a failure began, or since it last came back, in the cells where it occurs."""

    group: FailureGroup
    affected: list[JournalEntry]
    """The runs up to the last nightly run with the failure, and later ones of the same versions."""
    clean: list[JournalEntry] = field(default_factory=list)
    """The runs of other versions since then."""

    @property
    def failing(self) -> list[JournalEntry]:
        return [run for run in self.affected if run.shows(self.group)]

    @property
    def schedule(self) -> ShortSchedule | None:
        """The latest short schedule of the failure."""
        return next((run.schedule for run in reversed(self.affected) if run.replays(self.group)), None)

    @property
    def evidence(self) -> Evidence:
        """The evidence for a fix: from the cells' own runs, or from the replays of the short schedule if that is more.

        A simulated seed counts once: replaying those that failed would otherwise raise the rate, and with it the
        confidence in a fix."""
        failed: dict[Hashable, bool] = {}
        for index, run in enumerate(self.affected):
            if not run.replays(self.group):
                key = (run.cell, run.seed) if run.simulated else index
                failed[key] = failed.get(key, False) or run.shows(self.group)
        replays = sum(run.replays(self.group) for run in self.clean)
        options = [Evidence(sum(failed.values()), len(failed), len(distinct_runs(self.clean)) - replays)]
        if (schedule := self.schedule) is not None:
            options.append(Evidence(schedule.failed, schedule.runs, replays))
        with_failures = [each for each in options if each.seen]
        return min(with_failures or options, key=lambda each: each.runs_missing)

    @property
    def runs_missing(self) -> int:
        """The number of further clean runs needed to call the failure fixed."""
        if self.fails_every_run:
            return 0 if self.clean else 1
        return self.evidence.runs_missing

    @property
    def fails_every_run(self) -> bool:
        """A system that does not start fails whatever the seed, so a single run that starts proves the fix."""
        return self.group.primary.checker == BUILD

    def returns_in(self, failing: Iterable[JournalEntry]) -> list[JournalEntry]:
        """Returns the runs in which a fixed failure is back. In a version that counted as fixed, it was never gone."""
        fixed = version_keys(self.clean) | {None}
        return [] if self.runs_missing else [run for run in failing if version_key(run.tested) not in fixed]

    def add_clean_night(self, runs: Sequence[JournalEntry]) -> None:
        """Adds runs without the failure. Those of a version that has shown it are no evidence of a fix."""
        unfixed = set() if self.fails_every_run else version_keys(self.failing) - {None}
        for run in runs:
            (self.affected if version_key(run.tested) in unfixed else self.clean).append(run)


def latest_period(group: FailureGroup, nights: Sequence[Sequence[JournalEntry]]) -> FailurePeriod | None:
    """Follows a failure through the runs of consecutive nightly results. Returns None if it never occurred."""
    cells = {run.cell for night in nights for run in night if run.shows(group)}
    period: FailurePeriod | None = None
    earlier: list[JournalEntry] = []
    for night in nights:
        runs = [run for run in night if run.cell in cells and run.could_show(group)]
        failing = [run for run in runs if run.shows(group)]
        versions = version_keys(failing) - {None}
        if not failing:
            if period is not None:
                period.add_clean_night(runs)
        elif period is None:
            period = FailurePeriod(group, [*(run for run in earlier if version_key(run.tested) in versions), *runs])
        elif period.returns_in(failing):
            period = FailurePeriod(group, runs)
        else:
            period = FailurePeriod(group, [*period.affected, *period.clean, *runs])
        earlier += runs
    return period


def distinct_runs(runs: Iterable[JournalEntry]) -> list[JournalEntry]:
    """Drops repeated simulations of the same seed and source. They are deterministic, so they add no evidence."""
    distinct: dict[Hashable, JournalEntry] = {}
    for index, run in enumerate(runs):
        version = version_key(run.tested)
        deterministic = run.simulated and version is not None
        distinct.setdefault((run.cell, run.seed, version, run.tested.raftstorm) if deterministic else index, run)
    return [*distinct.values()]


def clean_runs_needed(failing: int, total: int, risk: float = RISK) -> int:
    """Returns how many consecutive clean runs would be unlikely if the failure rate were unchanged.

    The rate is estimated from `failing` of `total` runs with a Jeffreys prior, giving a beta-binomial probability.
    """
    hits, misses = failing + 0.5, total - failing + 0.5

    def is_unlikely(clean: int) -> bool:
        log_chance = lgamma(misses + clean) - lgamma(hits + misses + clean) + lgamma(hits + misses) - lgamma(misses)
        return exp(log_chance) < risk

    return bisect_left(range(1 << 31), True, key=is_unlikely)
