"""Decides whether a failure that no longer occurs has been fixed or is absent by chance."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from math import exp, lgamma
from typing import Final

from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.nightly.journal_entry import BUILD, JournalEntry
from raftstorm.results.nightly.versions import version_key, version_keys

RISK: Final = 0.05
"""The accepted probability of calling a failure fixed when it is not."""


@dataclass
class Episode:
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
    def frequency(self) -> tuple[int, int]:
        """The failing and all affected runs. A simulated seed counts once: replaying those that failed would otherwise
        raise the rate, and with it the confidence in a fix."""
        failed: dict[Hashable, bool] = {}
        for index, run in enumerate(self.affected):
            key = (run.cell, run.seed) if run.simulated else index
            failed[key] = failed.get(key, False) or run.shows(self.group)
        return sum(failed.values()), len(failed)

    @property
    def clean_runs(self) -> int:
        return len(distinct_runs(self.clean))

    @property
    def runs_missing(self) -> int:
        """The number of further clean runs needed to call the failure fixed."""
        needed = 1 if self.fails_every_run else clean_runs_needed(*self.frequency)
        return max(0, needed - self.clean_runs)

    @property
    def fails_every_run(self) -> bool:
        """A source that does not load fails whatever the seed, so a single run that loads it proves the fix."""
        return self.group.primary.checker == BUILD

    def add_clean_night(self, runs: Sequence[JournalEntry]) -> None:
        unfixed = set() if self.fails_every_run else version_keys(self.failing) - {None}
        for run in runs:
            (self.affected if version_key(run.tested) in unfixed else self.clean).append(run)


def latest_episode(group: FailureGroup, nights: Sequence[Sequence[JournalEntry]]) -> Episode | None:
    """Follows a failure through the runs of consecutive nightly results. Returns None if it never occurred."""
    cells = {run.cell for night in nights for run in night if run.shows(group)}
    episode: Episode | None = None
    earlier: list[JournalEntry] = []
    for night in nights:
        runs = [run for run in night if run.cell in cells and run.could_show(group)]
        failing = [run for run in runs if run.shows(group)]
        versions = version_keys(failing) - {None}
        if not failing:
            if episode is not None:
                episode.add_clean_night(runs)
        elif episode is None or (not episode.runs_missing and versions - version_keys(earlier)):
            episode = Episode(group, [*(run for run in earlier if version_key(run.tested) in versions), *runs])
        else:
            episode = Episode(group, [*episode.affected, *episode.clean, *runs])
        earlier += runs
    return episode


def distinct_runs(runs: Iterable[JournalEntry]) -> list[JournalEntry]:
    """Drops repeated simulations of the same seed and source. They are deterministic, so they add no evidence."""
    distinct: dict[Hashable, JournalEntry] = {}
    for index, run in enumerate(runs):
        version = version_key(run.tested)
        deterministic = run.simulated and version is not None
        distinct.setdefault((run.cell, run.seed, version, run.tested.raftstorm) if deterministic else index, run)
    return [*distinct.values()]


def clean_runs_needed(failing: int, total: int) -> int:
    """Returns how many consecutive clean runs would be unlikely if the failure rate were unchanged.

    The rate is estimated from `failing` of `total` runs with a Jeffreys prior, giving a beta-binomial probability.
    """
    hits, misses = failing + 0.5, total - failing + 0.5

    def is_unlikely(clean: int) -> bool:
        return (
            exp(lgamma(misses + clean) - lgamma(hits + misses + clean) + lgamma(hits + misses) - lgamma(misses)) < RISK
        )

    return bisect_left(range(1 << 31), True, key=is_unlikely)
