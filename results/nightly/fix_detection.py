"""Decides whether a failure that no longer occurs has been fixed or is absent by chance.

A *clean* run repeats a test that has shown the failure, on a build that is known to be another, and does not show it.
The failure counts as fixed once there are more clean runs than its earlier rate could explain. Besides its *regular*
runs, a night may replay the *short schedule* to which a failure on real nodes was reduced. Those replays fail more
often, so they are counted apart.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftstorm.checkers.raft.scenario_log import Ending, violated_in
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.fix_evidence import missing_evidence
from raftstorm.results.analysis.rates import Rate, clean_runs_needed
from raftstorm.results.nightly.journal_entry import BUILD, JournalEntry, ShortSchedule, fair_sample
from raftstorm.results.nightly.versions import build_key, options_of_test, version_key, version_keys


class Evidence(NamedTuple):
    """A failure occurred at the rate `before`, and then in none of `clean` further runs."""

    before: Rate
    clean: int
    is_confirmed: bool = False
    """True if another command has confirmed the fix. Its runs are among the clean ones."""

    @property
    def runs_missing(self) -> int:
        return 0 if self.is_confirmed else max(0, clean_runs_needed(self.before.failed, self.before.runs) - self.clean)


@dataclass
class FailurePeriod:
    """The runs since a failure began, or since it last came back, in the cells where it occurs."""

    group: FailureGroup
    unfixed_runs: list[JournalEntry]
    """All runs, passing or failing, up to the last night with the failure, and later ones of the same versions."""
    clean: list[JournalEntry] = field(default_factory=list)
    """The runs of other versions since then."""

    @property
    def failing(self) -> list[JournalEntry]:
        return [run for run in self.unfixed_runs if run.shows(self.group)]

    @property
    def schedule(self) -> ShortSchedule | None:
        """The failure's most recently replayed short schedule, if it has one."""
        return next((run.schedule for run in reversed(self.unfixed_runs) if run.replays(self.group)), None)

    @property
    def evidence(self) -> Evidence:
        """The evidence from the regular runs or from the short schedule, whichever is closer to proving a fix."""
        clean_replays = sum(run.replays(self.group) for run in self.clean)
        regular = Evidence(self._regular_rate(), clean=len(distinct_runs(self.clean)) - clean_replays)
        schedule = self.schedule
        if schedule is None:
            return regular
        if fix := next((run.fix for run in reversed(self.clean) if run.fix and run.replays(self.group)), None):
            return Evidence(fix.before, fix.after.runs, is_confirmed=True)
        replays = Evidence(schedule.rate, clean=clean_replays)
        if regular.before.failed and not replays.before.failed:  # runs that never failed have no rate to compare with
            return regular
        if replays.before.failed and not regular.before.failed:
            return replays
        return min(regular, replays, key=lambda evidence: evidence.runs_missing)

    def _regular_rate(self) -> Rate:
        """Returns how many of the regular runs before a fix failed, and how many there are.

        A simulated seed counts once. Repeating the seeds that failed would otherwise raise the failure rate, and so
        too few clean runs would seem to prove a fix."""

        def count(runs: Sequence[JournalEntry]) -> int:
            regular_runs = [run for run in runs if not run.replays(self.group)]
            simulated_seeds = {(run.cell, run.seed) for run in regular_runs if run.simulated}
            real_runs = [run for run in regular_runs if not run.simulated]
            return len(simulated_seeds) + len(real_runs)

        failing, runs = fair_sample(self.failing, with_same_scenarios(self.unfixed_runs, self.failing))
        return Rate(count(failing), count(runs))

    @property
    def runs_missing(self) -> int:
        """The number of further clean runs needed to call the failure fixed."""
        if self.fails_every_run:
            return 0 if self.clean else 1
        return self.evidence.runs_missing

    @property
    def cells_with_same_test(self) -> set[str]:
        """The cells that have shown the failure, and whose options have not changed since."""
        return {run.cell for run in self.failing if not options_of_test(run.tested)}

    @property
    def fails_every_run(self) -> bool:
        """True if the system could not be built or started. No seed avoids that, so one clean run proves the fix."""
        return self.group.primary.checker == BUILD

    def returns_in(self, failing: Iterable[JournalEntry]) -> list[JournalEntry]:
        """Returns those of the `failing` runs that show that the failure has come back after a fix.

        Such a run must test a new version. If the failure occurs in a version whose clean runs seemed to prove the
        fix, they passed by chance, and there was no fix. An unknown version may be one of those."""
        if self.runs_missing:  # it has not counted as fixed
            return []
        return runs_of_new_versions(failing, self.clean)

    def add_clean_night(self, runs: Sequence[JournalEntry]) -> None:
        """Adds runs without the failure. Only the same test on another build is evidence of a fix."""
        unchanged_builds = {None, *(build_key(run.tested) for run in self.failing)}  # an unknown one may be any of them
        for run in self.runs_that_count(runs):
            if build_key(run.tested) in unchanged_builds and not self.fails_every_run:
                self.unfixed_runs.append(run)
            else:
                self.clean.append(run)

    def runs_that_count(self, runs: Sequence[JournalEntry]) -> list[JournalEntry]:
        """Selects the runs that have repeated a test which showed the failure, and have done what it needs."""
        failing = self.failing
        tests = {(run.cell, options_of_test(run.tested)) for run in failing}
        needs = [each for run in failing for each in run.needs_of(self.group)]
        allowed = {self.schedule.forms} if self.schedule else {run.forms for run in failing}

        def did_enough(run: JournalEntry) -> bool:
            if needs and run.witness:  # a replay has been compared with its schedule already (`may_hide_it`)
                return run.replays(self.group) or not all(missing_evidence(each, run.witness) for each in needs)
            # Without a witness, as in a simulation, only the forms that the cell allowed are known.
            return self.fails_every_run or any(map(set(run.forms).issuperset, allowed))

        same_test = (run for run in runs if (run.cell, options_of_test(run.tested)) in tests)
        return [run for run in same_test if run.has_tested(self.group) and did_enough(run)]


def with_same_scenarios(runs: Sequence[JournalEntry], failing: Sequence[JournalEntry]) -> list[JournalEntry]:
    """Drops the runs that played only other scenarios than those which showed a failure, as after a violation."""
    names = {*violated_in(play for run in failing for play in run.scenarios)}

    def has_played(run: JournalEntry) -> bool:
        return any(play.name in names and play.outcome is not Ending.NOT_PLAYED for play in run.scenarios)

    return [run for run in runs if not (names and run.scenarios) or has_played(run) or run in failing]


def known_versions(runs: Sequence[JournalEntry]) -> Collection[Hashable]:
    return version_keys(runs) - {None}  # None is the key of an unknown version


def runs_of_new_versions(runs: Iterable[JournalEntry], earlier: Sequence[JournalEntry]) -> list[JournalEntry]:
    old_or_unknown = {*version_keys(earlier), None}
    return [run for run in runs if version_key(run.tested) not in old_or_unknown]


def latest_period(group: FailureGroup, nights: Sequence[Sequence[JournalEntry]]) -> FailurePeriod | None:
    """Follows a failure through the runs of consecutive nightly results. Returns None if it never occurred."""
    cells = {run.cell for night in nights for run in night if run.shows(group)}
    period: FailurePeriod | None = None
    earlier: list[JournalEntry] = []
    for night in nights:
        runs = [run for run in night if run.cell in cells and run.could_show(group)]
        failing = [run for run in runs if run.shows(group)]
        if not failing:
            if period is not None:
                period.add_clean_night(runs)
        elif period is None:  # the first occurrence, which earlier runs of the same versions missed by chance
            versions = known_versions(failing)
            same_versions = [run for run in earlier if version_key(run.tested) in versions]
            period = FailurePeriod(group, [*same_versions, *runs])
        elif period.returns_in(failing):  # it is back after a fix
            period = FailurePeriod(group, runs)
        else:  # it was never fixed, so the clean runs passed by chance
            period = FailurePeriod(group, [*period.unfixed_runs, *period.clean, *runs])
        earlier += runs
    return period


def distinct_runs(runs: Iterable[JournalEntry]) -> list[JournalEntry]:
    """Drops repeated simulations of the same seed and source. They are deterministic, so they add no evidence."""
    distinct: dict[Hashable, JournalEntry] = {}
    for index, run in enumerate(runs):
        version = version_key(run.tested)
        deterministic = run.simulated and version is not None
        identity = (run.cell, run.seed, version, run.tested.raftstorm) if deterministic else index
        distinct.setdefault(identity, run)
    return [*distinct.values()]
