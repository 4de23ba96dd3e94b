"""One invocation of `raftstorm nightly`: run the matrix, then investigate what failed or became slower.

A failure that is certain is shrunk and bisected at once, since further seeds would only show it again.

Further runs decide whether an earlier failure is fixed, or has come back. They are journaled as runs of their cells.

A simulation is deterministic, so the seeds that failed are *replayed*: if one still fails, so does the nightly run.
That they pass is not enough, because any code change can alter what a seed does. *Confirmations* with new seeds then
supply the missing evidence. A failure on real nodes is shrunk to a *short schedule* instead, which is replayed every
night, also after the fix.

A *template* is any planned run of a cell, from which further runs are copied. A *clean* run could have shown a failure,
but did not.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from raftstorm.harness.batch.progress import BatchProgress, show_progress
from raftstorm.harness.nightly.bisection import MAX_SEEDS, bisect_failures
from raftstorm.harness.nightly.change import aimed, has_simulations
from raftstorm.harness.nightly.config import NUMBERS, Settings
from raftstorm.harness.nightly.confirm_performance_regression import run_pairs
from raftstorm.harness.nightly.git_checkout import build, remove_abandoned_checkouts
from raftstorm.harness.nightly.plan import PlannedRun, seed_of
from raftstorm.harness.nightly.runners import Runners, open_runners
from raftstorm.harness.nightly.scheduler import Scheduler
from raftstorm.harness.nightly.shrinking import find_short_schedule, record_shrink_error, replay_of, shrink_failures
from raftstorm.harness.nightly.store import NightlyStore
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage
from raftstorm.harness.shrink.replay.attempts import record_fix
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.likeness import (
    may_be_same,
)
from raftstorm.results.analysis.rates import ENOUGH_FAILURES
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.bugs.fixes import Conclusion, Fix
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.comparison import absent_periods, compare_results, groups_in
from raftstorm.results.nightly.failure_period import FailurePeriod, latest_period
from raftstorm.results.nightly.journal_entry import CellRun, format_counts, run_id
from raftstorm.results.nightly.reader import BISECTIONS, PAIRS, NightlyResult, not_reached, read_result
from raftstorm.results.nightly.reproductions import expected_groups
from raftstorm.results.storage.store import RunFolder

if TYPE_CHECKING:
    from raftstorm.harness.batch.dask.executor import DaskCluster


INVESTIGATION_SHARE: Final = 0.2
"""The budget share reserved for replays, bisection, shrinking and paired runs. Unused time goes back to the matrix."""

CLOSING_SHARE: Final = 0.07
MAX_CLOSING_S: Final = 20.0
"""Starting the command, removing the last cluster and writing the summaries must fit into the budget too."""

MAX_REPLAYS: Final = 4
"""The number of failing seeds that are replayed for one failure."""


def run_session(
    store: NightlyStore,
    planned: Sequence[PlannedRun],
    budget_s: float | None,
    settings: Settings,
    cluster: DaskCluster | None,
    jobs: int | None = None,
    coverage: NodeCoverage | None = None,
) -> bool:
    """Works until the plan is complete or the budget is spent. Returns True if the user interrupted the session."""
    remove_abandoned_checkouts(store.folder.parent)
    if budget_s is not None:
        budget_s -= min(CLOSING_SHARE * budget_s, MAX_CLOSING_S)
    total = sum(not run.canary for run in planned)
    with (
        show_progress("running", budget_s, used_s=store.used_s()) as progress,
        open_runners(cluster, progress, jobs, coverage) as runners,
    ):
        progress.status = lambda: [f"{format_counts(store.entries)}; {total} planned"]
        progress.echo(f"nightly run with seed {store.manifest.seed}, in {store.folder}")
        prepare = partial(aimed, coverage=coverage, has_simulations=has_simulations(planned, coverage))
        scheduler = Scheduler(store, runners, progress, keep_valid=settings.keep.valid != NUMBERS, prepare=prepare)
        planned = _build_cells(planned, progress)
        base = coverage.base.commit if coverage and coverage.base else None
        session = _Session(
            store, planned, store.earlier_results(), settings.expected, scheduler, runners, progress, base
        )
        session.run(investigation_s=INVESTIGATION_SHARE * (budget_s or 0.0))
        if coverage:
            coverage.report(progress.echo)
        return progress.interrupted()


@dataclass
class _Session:
    store: NightlyStore
    planned: Sequence[PlannedRun]
    earlier: Sequence[NightlyResult]
    expected: Sequence[str]
    scheduler: Scheduler
    runners: Runners
    progress: BatchProgress
    base: str | None = None
    """The commit on which the change to the repository's own node is based."""
    _shrunk: set[tuple[str, int]] = field(default_factory=set)
    """The real runs that this session has tried to shrink."""

    def run(self, investigation_s: float) -> None:
        # A search avoids the bugs that it knows, so it must first learn which of them are still there.
        self._replay_short_schedules([run for run in self.planned if run.search and run.source_error is None])
        self.progress.begin("running")
        while self.scheduler.run_until_failure(self.planned, reserve_s=investigation_s):
            self._investigate_certain_failures()
            self.progress.begin("running")
        self.scheduler.run(plan_repetitions(read_result(self.store.folder), self.planned))
        self._investigate()

        # Any time that is left goes back to the matrix, and then to confirming fixes.
        self.progress.begin("running")
        self.scheduler.run(self.planned)
        result = read_result(self.store.folder)
        if confirmations := plan_confirmations(result, self.earlier, self.planned, self.store.manifest.seed):
            self.progress.begin("confirming fixes")
            self.scheduler.run(confirmations)
        self._measure_rates()
        share_fixes(read_result(self.store.folder), self.earlier)

    def _measure_rates(self) -> None:
        while not self.progress.should_stop():
            finished = len(self.store.entries)
            if runs := plan_measurements(read_result(self.store.folder), self.earlier, self.planned, self.expected):
                self.progress.begin("measuring failure rates")
                self.scheduler.run(runs)
            if len(self.store.entries) == finished:
                return

    def _investigate_certain_failures(self) -> None:
        certain = self.scheduler.certain_failures
        self._shrink_and_bisect(lambda group: any(each.key in certain for each in group.symptoms))
        self._build_current_commit()

    def _investigate(self) -> None:
        self.scheduler.run(plan_replays(read_result(self.store.folder), self.earlier, self.planned))
        self._shrink_and_bisect(lambda group: True)
        run_pairs(read_result(self.store.folder), self.earlier, self.planned, self.runners, self.progress)
        self._build_current_commit()

    def _shrink_and_bisect(self, is_due: Callable[[FailureGroup], bool]) -> None:
        self._replay_short_schedules(self.planned)
        self._find_short_schedules(is_due)
        result = read_result(self.store.folder)
        failures = compare_results(result, self.earlier, self.expected).failures
        due = [failure for failure in failures if is_due(failure.group)]
        bisect_failures(result, due, self.planned, self.runners, self.progress, self.base)
        shrink_failures(result, self.progress)

    def _build_current_commit(self) -> None:
        if any((self.store.folder / name).exists() for name in (BISECTIONS, PAIRS)):
            # The build of an older commit may have replaced an image or a file outside its checkout. So the current
            # commit is built again, even if the time is up or the user has interrupted.
            _build_cells(self.planned, replace(self.progress, budget_s=inf, interrupted=lambda: False))

    def _replay_short_schedules(self, templates: Sequence[PlannedRun]) -> None:
        """Replays each short schedule of these cells until it fails, or has passed often enough to rule out chance."""
        for template, schedule in short_schedules(self.earlier, templates):
            self.progress.begin(f"replaying {schedule.group.title}")
            clean_needed = schedule.rate.passes_needed()
            for _ in range(2 * clean_needed):  # some replays may be inconclusive
                replays = [entry for entry in self.store.entries if entry.replays(schedule.group)]
                has_failed = any(entry.shows(schedule.group) or entry.outcome is Outcome.HARNESS for entry in replays)
                clean = sum(entry.has_tested(schedule.group) for entry in replays)
                if has_failed or clean >= clean_needed:
                    break
                self.scheduler.run([replay_of(further_run(template, self.store.entries, templates), schedule)])

    def _find_short_schedules(self, is_due: Callable[[FailureGroup], bool]) -> None:
        result = read_result(self.store.folder)
        for failure in compare_results(result, self.earlier, self.expected).failures:
            if failure.expected or not is_due(failure.group) or self.progress.should_stop():
                continue
            entry = _real_run_to_shrink(failure.group, result)
            if entry and run_id(entry) not in self._shrunk:
                self._shrunk.add(run_id(entry))
                self._shrink_real_run(entry, failure.group)

    def _shrink_real_run(self, entry: CellRun, group: FailureGroup) -> None:
        self.progress.begin(f"shrinking {group.title}")
        templates = {run.cell: run for run in self.planned}
        new_run = further_run(templates[entry.cell], self.store.entries, self.planned)
        source = RunFolder(self.store.folder / str(entry.run))
        run_s = 0.0 if entry.searched is not None else entry.seconds  # a search has had many runs
        match find_short_schedule(source, group, new_run, self.progress, run_s):
            case str() as reason:
                self.progress.echo(f"{group.title} was not shrunk: {reason}")
                record_shrink_error(self.store.folder, entry, reason)
            case shrunk:
                self.progress.echo(f"shrunk {group.title} to {shrunk.schedule}")
                self.store.add(shrunk)


def share_fixes(result: NightlyResult, earlier: Sequence[NightlyResult]) -> None:
    """Records the fixes that a night has confirmed, for the build that it tested last, where other commands look.

    The night itself judges from its own journals, since CI may keep nothing else."""
    for period in absent_periods(result, earlier):
        schedule, answer = period.schedule, period.answer
        builds = [run.fingerprint for run in period.clean if run.fingerprint != Fingerprint()]
        if schedule and builds and answer.conclusion is Conclusion.GONE and not answer.is_from_journal:
            fix = Fix(schedule.observation, answer.before, answer.after)
            record_fix(schedule.journal, fix, builds[-1], result.folder.parent)


def _real_run_to_shrink(group: FailureGroup, result: NightlyResult) -> CellRun | None:
    failing = [entry for entry in result.runs if entry.shows(group) and not entry.build_failed]
    if any(entry.simulated or entry.replays(group) for entry in failing):
        return None  # a simulation repeats exactly, and a replay already has a short schedule
    # `shrink` preserves only the first failure of a run, so it needs a stored run in which this failure is first.
    return next((entry for entry in failing if entry.run and may_be_same(group, entry.groups[0])), None)


def _build_cells(planned: Sequence[PlannedRun], progress: BatchProgress) -> list[PlannedRun]:
    """Runs each distinct build command once, and marks the runs of those that fail."""
    errors: dict[tuple[str | None, Path | None], str | None] = {}
    builds = {(run.tested.build, run.source): run for run in planned if run.tested.build}
    for key, run in builds.items():
        progress.echo(f"building the current commit: {run.tested.build}")
        errors[key] = build(run, progress).source_error
    return [replace(run, source_error=errors.get((run.tested.build, run.source), run.source_error)) for run in planned]


def short_schedules(
    results: Sequence[NightlyResult], planned: Sequence[PlannedRun]
) -> list[tuple[PlannedRun, ShortSchedule]]:
    """Returns the latest short schedule of each failure, most recent first, with a run of its cell."""
    templates = {run.cell: run for run in planned if not run.experiment.simulated}
    latest: list[tuple[PlannedRun, ShortSchedule]] = []
    entries = [entry for result in results for entry in result.runs]
    for entry in reversed(entries):
        has_later_schedule = any(entry.replays(schedule.group) for _, schedule in latest)
        if entry.schedule and entry.cell in templates and not has_later_schedule:
            latest.append((templates[entry.cell], entry.schedule))
    # A schedule's own --forms would bring back a form that the cell now leaves out.
    return [(run, each) for run, each in latest if run.forms.issuperset(each.forms)]


def further_run(
    template: PlannedRun, finished: Sequence[CellRun], planned: Sequence[PlannedRun], **options: Any
) -> PlannedRun:
    """Returns a copy of `template` with these options, numbered after all other runs of its cell."""
    number = 1 + max(run.number for runs in (finished, planned) for run in runs if run.cell == template.cell)
    return replace(template.variant(str(number), **options), number=number)


def plan_repetitions(result: NightlyResult, planned: Sequence[PlannedRun]) -> Iterator[PlannedRun]:
    """Plans one more run of the scenarios that missed their situation in each cell. A search repeats them itself."""
    templates = {run.cell: run for run in planned if not run.search and run.expectation is None}
    for cell, runs in result.by_cell().items():
        missed = tuple(play.name for play in not_reached(runs, is_unsupported=False))
        if missed and cell in templates and not any(run.is_repetition for run in runs):
            seed = seed_of(f"{cell}/again", 0, templates[cell].seed)
            yield replace(further_run(templates[cell], runs, planned, scenario=missed, seed=seed), is_repetition=True)


def plan_replays(
    result: NightlyResult, earlier: Sequence[NightlyResult], planned: Sequence[PlannedRun]
) -> list[PlannedRun]:
    """Plans runs with the seeds that showed each earlier failure which has not recurred tonight."""
    seeds = []
    for period in absent_periods(result, earlier):
        seeds += _failing_seeds(period, planned)[:MAX_REPLAYS]
    return _runs_for_seeds(seeds, result, planned)


def plan_confirmations(
    result: NightlyResult, earlier: Sequence[NightlyResult], planned: Sequence[PlannedRun], nightly_seed: int
) -> list[PlannedRun]:
    """Plans the clean runs that would prove each absent failure fixed, in the cell where it failed most often."""
    runs_by_cell: Counter[str] = Counter()
    for period in absent_periods(result, earlier):
        failures_by_cell = Counter(cell for cell, _ in _failing_seeds(period, planned))
        is_within_reach = period.clean and 0 < period.runs_missing <= MAX_SEEDS  # a rare failure needs too many
        if failures_by_cell and is_within_reach:
            [(cell, _)] = failures_by_cell.most_common(1)
            runs_by_cell[cell] = max(runs_by_cell[cell], period.runs_missing)
    seeds = []
    for cell, count in runs_by_cell.items():
        salt = f"{cell}/confirm/{nightly_seed}/{len(result.runs)}"  # a resumed session has more runs, so other seeds
        seeds += [(cell, seed_of(salt, number, nightly_seed)) for number in range(count)]
    return _runs_for_seeds(seeds, result, planned)


def plan_measurements(
    result: NightlyResult, earlier: Sequence[NightlyResult], planned: Sequence[PlannedRun], expected: Sequence[str]
) -> list[PlannedRun]:
    """Plans further seeds for each failure that a simulated cell has shown with the seeds that it sets.

    Those were chosen for failing, so their rate is far too high. Any change of timing would then pass for a fix."""
    cells = {run.cell for run in planned if run.has_chosen_seed and run.is_simulated and not run.expectation}
    nights = [[run for run in night.conclusive if run.cell in cells] for night in (*earlier, result)]
    groups = groups_in(nights[-1])
    seeds = []
    for group in set(groups) - expected_groups(groups, expected):
        period = latest_period(group, nights)
        failing = _failing_seeds(period, planned) if period else []
        if period is None or not failing or len(failing) > ENOUGH_FAILURES:
            continue
        cell, _ = failing[0]
        tried = {run.seed for run in (*period.unfixed_runs, *result.runs) if run.cell == cell}
        others = (seed_of(f"{cell}/measure", number, 0) for number in range(MAX_SEEDS))
        seeds += [(cell, seed) for seed in others if seed not in tried][: max(ENOUGH_FAILURES, len(tried) // 2)]
    return _runs_for_seeds(sorted(seeds), result, planned)


def _failing_seeds(period: FailurePeriod, planned: Sequence[PlannedRun]) -> list[tuple[str, int]]:
    """Returns the simulated cells and seeds that showed the failure and can run now, most recent first."""
    if period.fails_every_run:
        return []
    cells = {run.cell for run in planned if run.is_simulated and run.source_error is None}
    failing = (run for run in reversed(period.failing) if run.simulated and run.cell in cells)
    return [*dict.fromkeys((run.cell, run.seed) for run in failing)]


def _runs_for_seeds(
    seeds: Iterable[tuple[str, int]], result: NightlyResult, planned: Sequence[PlannedRun]
) -> list[PlannedRun]:
    """Returns a run for each cell and seed that has not run yet."""
    templates = {run.cell: run for run in planned}
    finished = {(run.cell, run.seed) for run in result.runs}
    new_runs: list[PlannedRun] = []
    for cell, seed in dict.fromkeys(seeds):
        if (cell, seed) not in finished:
            new_runs.append(further_run(templates[cell], result.runs, [*planned, *new_runs], seed=seed))
    return new_runs
