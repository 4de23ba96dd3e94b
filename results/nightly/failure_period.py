"""Follows a failure through consecutive nights, and collects the evidence that it is gone.

A *clean* run repeats a test that has shown the failure, on a build that is known to be another, and does not show it.
The failure counts as fixed once there are more clean runs than its earlier rate could explain. Besides its *regular*
runs, a night may replay the *short schedule* to which a failure on real nodes was reduced. Those replays fail more
often, so they are counted apart.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from raftstorm.checkers.raft.scenario_log import Ending, violated_in
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.rates import Rate, reproducer_risk
from raftstorm.results.bugs.baseline import missing_evidence
from raftstorm.results.bugs.fixes import Answer, FixEvidence, judge_fix
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.journal_entry import BUILD, CellRun, fair_sample
from raftstorm.results.nightly.versions import build_key, options_of_test, version_key, version_keys


@dataclass
class FailurePeriod:
    """The runs since a failure began, or since it last came back, in the cells where it occurs."""

    group: FailureGroup
    unfixed_runs: list[CellRun]
    """All runs, passing or failing, up to the last night with the failure, and later ones of the same versions."""
    clean: list[CellRun] = field(default_factory=list)
    """The runs of other versions since then."""

    @property
    def failing(self) -> list[CellRun]:
        return [run for run in self.unfixed_runs if run.shows(self.group)]

    @property
    def schedule(self) -> ShortSchedule | None:
        """The failure's most recently replayed short schedule, if it has one."""
        return next((run.schedule for run in reversed(self.unfixed_runs) if run.replays(self.group)), None)

    @property
    def answer(self) -> Answer:
        """The answer from the regular runs or from the short schedule, whichever is closer to proving a fix."""
        replays = [run for run in self.clean if run.replays(self.group)]
        regular = FixEvidence(
            changes=["the build"],  # the other runs are not among the clean ones
            before=self._regular_rate(),
            after=Rate(0, len(distinct_runs(self.clean)) - len(replays)),
            is_certain=self.fails_every_run,
        )
        schedule = self.schedule
        if schedule is None:
            return judge_fix(regular)
        fix = next((run.fix for run in reversed(replays) if run.fix), None)
        short = replace(regular, before=schedule.rate, after=Rate(0, len(replays)), risk=reproducer_risk())
        with_rate = [each for each in (regular, short) if each.before.failed]
        answers = [judge_fix(replace(each, confirmed=fix)) for each in with_rate or (regular, short)]
        return min(answers, key=lambda answer: answer.runs_needed)

    def _regular_rate(self) -> Rate:
        """Returns how many of the regular runs before a fix failed, and how many there are.

        A simulated seed counts once. Repeating the seeds that failed would otherwise raise the failure rate, and so
        too few clean runs would seem to prove a fix."""

        def count(runs: Sequence[CellRun]) -> int:
            regular_runs = [run for run in runs if not run.replays(self.group)]
            simulated_seeds = {(run.cell, run.seed) for run in regular_runs if run.simulated}
            real_runs = [run for run in regular_runs if not run.simulated]
            return len(simulated_seeds) + len(real_runs)

        failing, runs = fair_sample(self.failing, with_same_scenarios(self.unfixed_runs, self.failing))
        return Rate(count(failing), count(runs))

    @property
    def runs_missing(self) -> int:
        """The number of further clean runs needed to call the failure fixed."""
        return self.answer.runs_needed

    @property
    def cells_with_same_test(self) -> set[str]:
        """The cells that have shown the failure, and whose options have not changed since."""
        return {run.cell for run in self.failing if not options_of_test(run.tested)}

    @property
    def fails_every_run(self) -> bool:
        """True if the system could not be built or started. No seed avoids that, so one clean run proves the fix."""
        return self.group.primary.checker == BUILD

    def returns_in(self, failing: Iterable[CellRun]) -> list[CellRun]:
        """Returns those of the `failing` runs that show that the failure has come back after a fix.

        Such a run must test a new version. If the failure occurs in a version whose clean runs seemed to prove the
        fix, they passed by chance, and there was no fix. An unknown version may be one of those."""
        if self.runs_missing:  # it has not counted as fixed
            return []
        return runs_of_new_versions(failing, self.clean)

    def add_clean_night(self, runs: Sequence[CellRun]) -> None:
        """Adds runs without the failure. Only the same test on another build is evidence of a fix."""
        unchanged_builds = {None, *(build_key(run.tested) for run in self.failing)}  # an unknown one may be any of them
        for run in self.runs_that_count(runs):
            if build_key(run.tested) in unchanged_builds and not self.fails_every_run:
                self.unfixed_runs.append(run)
            else:
                self.clean.append(run)

    def runs_that_count(self, runs: Sequence[CellRun]) -> list[CellRun]:
        """Selects the runs that have repeated a test which showed the failure, and have done what it needs."""
        failing = self.failing
        tests = {(run.cell, options_of_test(run.tested)) for run in failing}
        needs = [each for run in failing for each in run.needs_of(self.group)]
        allowed = {self.schedule.forms} if self.schedule else {run.forms for run in failing}

        def did_enough(run: CellRun) -> bool:
            if needs and run.conditions:  # a replay has been compared with its schedule already (`may_hide_it`)
                return run.replays(self.group) or not all(missing_evidence(each, run) for each in needs)
            # Of a simulation, only the forms that the cell allowed are known.
            return self.fails_every_run or any(map(set(run.forms).issuperset, allowed))

        same_test = (run for run in runs if (run.cell, options_of_test(run.tested)) in tests)
        return [run for run in same_test if run.has_tested(self.group) and did_enough(run)]


def with_same_scenarios(runs: Sequence[CellRun], failing: Sequence[CellRun]) -> list[CellRun]:
    """Drops the runs that played only other scenarios than those which showed a failure, as after a violation."""
    names = {*violated_in(play for run in failing for play in run.scenarios)}

    def has_played(run: CellRun) -> bool:
        return any(play.name in names and play.outcome is not Ending.NOT_PLAYED for play in run.scenarios)

    return [run for run in runs if not (names and run.scenarios) or has_played(run) or run in failing]


def known_versions(runs: Sequence[CellRun]) -> Collection[Hashable]:
    return version_keys(runs) - {None}  # None is the key of an unknown version


def runs_of_new_versions(runs: Iterable[CellRun], earlier: Sequence[CellRun]) -> list[CellRun]:
    old_or_unknown = {*version_keys(earlier), None}
    return [run for run in runs if version_key(run.tested) not in old_or_unknown]


def latest_period(group: FailureGroup, nights: Sequence[Sequence[CellRun]]) -> FailurePeriod | None:
    """Follows a failure through the runs of consecutive nightly results. Returns None if it never occurred."""
    cells = {run.cell for night in nights for run in night if run.shows(group)}
    period: FailurePeriod | None = None
    earlier: list[CellRun] = []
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


def distinct_runs(runs: Iterable[CellRun]) -> list[CellRun]:
    """Drops repeated simulations of the same seed and source. They are deterministic, so they add no evidence."""
    distinct: dict[Hashable, CellRun] = {}
    for index, run in enumerate(runs):
        version = version_key(run.tested)
        deterministic = run.simulated and version is not None
        identity = (run.cell, run.seed, version, run.tested.raftstorm) if deterministic else index
        distinct.setdefault(identity, run)
    return [*distinct.values()]
