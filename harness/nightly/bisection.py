"""Finds the commit that introduced a new failure.

On real nodes, each commit replays the failure's short schedule. Otherwise it runs the seeds that failed, then further
ones, because any code change can alter what a seed does. One failing run makes a commit bad. It is good after enough
clean runs for the observed failure rate. A commit that does not start or is mostly inconclusive is skipped, as with
`git bisect skip`.

One bad commit often causes several failures, so the first bad commits of the others are tried first.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import pairwise, takewhile
from math import ceil, log2
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution.batch.journal import Journal
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.nightly.git_checkout import build, changing_commits, relocate, temporary_checkout
from raftstorm.harness.nightly.journal_entries import source_error_entry
from raftstorm.harness.nightly.matrix import min_duration_s
from raftstorm.harness.nightly.plan import PlannedRun, seed_of
from raftstorm.harness.nightly.runners import Runners
from raftstorm.harness.nightly.shrinking import replay_of
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.nightly.comparison import CurrentFailure, Status
from raftstorm.results.nightly.fix_detection import RISK, clean_runs_needed
from raftstorm.results.nightly.journal_entry import BUILD, Bisection
from raftstorm.results.nightly.reader import BISECTIONS, NightlyResult
from raftstorm.results.nightly.versions import SHORT

MIN_SEEDS: Final = 4
MAX_SEEDS: Final = 200


def bisect_failures(
    result: NightlyResult,
    failures: Sequence[CurrentFailure],
    planned: Sequence[PlannedRun],
    runners: Runners,
    progress: BatchProgress,
) -> None:
    """Bisects each new failure as far as the budget allows. Every step is journaled, so a later session continues."""
    first_bad = [each.bad for each in result.bisections if each.is_finished and each.candidates]
    for failure in failures:
        commit_range = _commit_range(failure)
        template = _template(result, failure, planned) if commit_range else None
        if commit_range is None or template is None or template.source is None:
            continue
        if not (subjects := changing_commits(template.source, *commit_range)):
            continue
        progress.begin(f"bisecting {failure.group.title}")
        commits, previous = [commit_range[0], *subjects], failure.bisection
        # The answer is wrong if any of the tested commits passes by chance, so they share the risk.
        risk = (previous and previous.risk) or RISK / (1 + ceil(log2(len(subjects))))
        run, seeds = _probe(result, failure, template, risk)
        count = len(seeds) // 2
        state = Bisection(
            failure=failure.failure,
            good=commits[0],
            bad=commits[-1],
            candidates=len(subjects),
            subject=subjects[commits[-1]],
            seeds=count,
            risk=None if template.is_simulated else risk,
            passed=dict(previous.passed) if previous and previous.seeds == count else {},
            confirmed=bool(previous and previous.confirmed),
        )
        with Journal[Bisection](result.folder / BISECTIONS, Bisection) as journal:
            search = _Search(state, journal, failure.group, run, seeds, runners, progress)
            for good, bad in narrow_range(commits, search.is_bad, first_bad):
                subject = subjects.get(commits[bad], "")
                search.save(
                    good=commits[good], bad=commits[bad], candidates=bad - good, subject=subject, confirmed=True
                )
            if search.state.candidates == 0:
                search.save(obstacle=_other_change(failure))
            else:
                search.save(obstacle="" if search.state.is_finished or search.out_of_time else search.obstacle)
            if search.state.is_finished and search.state.candidates:
                first_bad = [*first_bad, search.state.bad]


@dataclass
class _Search:
    """Tests commits for one failure, and journals the state of its bisection."""

    state: Bisection
    journal: Journal[Bisection]
    group: FailureGroup
    run: PlannedRun
    seeds: Sequence[int]
    """Twice as many as a commit must pass, since some may be inconclusive."""
    runners: Runners
    progress: BatchProgress
    obstacle: str = ""
    out_of_time: bool = False

    def save(self, **changes: Any) -> None:
        self.state = msgspec.structs.replace(self.state, **changes)
        self.journal.append(self.state)

    def is_bad(self, commit: str) -> bool | None:
        if self._missing(commit) <= 0 or (self.state.confirmed and commit == self.state.good):
            return False
        if not self._has_time():
            return None
        try:
            with temporary_checkout(self.run, commit) as checkout:
                verdict = self._test(commit, build(relocate(self.run, checkout), self.progress))
        except (BadInput, CannotRun) as error:
            verdict, self.obstacle = None, str(error).rstrip(".")
        if verdict is None and not self._has_time():
            return None
        words = {True: "bad", False: "good", None: f"skipped, because {self.obstacle}"}
        self.progress.echo(f"bisecting {self.group.title}: {commit[:SHORT]} is {words[verdict]}")
        self.save()
        return verdict

    def _test(self, commit: str, built: PlannedRun) -> bool | None:
        entries = [] if built.source_error is None else [source_error_entry(built)]
        passed = self.state.passed

        def is_undecided(_: object) -> bool:
            is_decided = any(entry.build_failed or entry.shows(self.group) for entry in entries)
            return not is_decided and self._missing(commit) > 0 and self._has_time()

        runs = (
            built.variant(str(number), seed=seed) for number, seed in enumerate(self.seeds[passed.get(commit, 0) :])
        )
        for _, entry in self.runners.run(takewhile(is_undecided, runs), simulated=built.is_simulated):
            entries.append(entry)
            if entry.could_show(self.group) and not entry.shows(self.group):
                passed[commit] = passed.get(commit, 0) + 1
        if any(entry.shows(self.group) for entry in entries):
            passed.pop(commit, None)
            return True
        for entry in (entry for entry in entries if not entry.could_show(self.group)):
            reason = entry.failures[0].text if entry.build_failed else entry.reason or entry.outcome
            self.obstacle = f"{commit[:SHORT]} cannot be tested: {reason.rstrip('.')}"
        return False if self._missing(commit) <= 0 else None

    def _missing(self, commit: str) -> int:
        return self.state.seeds - self.state.passed.get(commit, 0)

    def _has_time(self) -> bool:
        needed_s = self.run.search.seconds if self.run.search else min_duration_s(self.run.experiment)
        self.out_of_time |= self.progress.interrupted() or self.progress.time_left_s() < needed_s
        return not self.out_of_time


def narrow_range(
    commits: Sequence[str], is_bad: Callable[[str], bool | None], suspects: Collection[str] = ()
) -> Iterator[tuple[int, int]]:
    """Yields ever narrower (good, bad) index pairs, or (0, 0) if even the first commit is bad.

    The last commit is known to be bad. The first is tested, because the previous nightly run may have missed the
    failure by chance. `is_bad` returns None for a commit that it cannot decide. One of the `suspects` is the answer if
    it is bad and its predecessor is good.
    """
    is_bad = cache(is_bad)
    for index, (previous, commit) in enumerate(pairwise(commits)):
        if commit in suspects and (commit == commits[-1] or is_bad(commit)) and is_bad(previous) is False:
            yield index, index + 1
            return
    first_is_bad = is_bad(commits[0])
    if first_is_bad is None:
        return
    good, bad = 0, 0 if first_is_bad else len(commits) - 1
    yield good, bad
    skipped: set[int] = set()
    while untested := [index for index in range(good + 1, bad) if index not in skipped]:
        middle = untested[len(untested) // 2]
        verdict = is_bad(commits[middle])
        if verdict is None:
            skipped.add(middle)
        else:
            good, bad = (good, middle) if verdict else (middle, bad)
            yield good, bad


def _other_change(failure: CurrentFailure) -> str:
    """Explains why a commit that once passed now fails, if a part of the system that git does not hold has changed."""
    old, new = failure.before, failure.since
    if old is None or new.build or (old.digest, old.version) == (new.digest, new.version):
        return ""
    return "the image or version has changed too; if it is built from this repository, give the cell a 'build' command"


def _commit_range(failure: CurrentFailure) -> tuple[str, str] | None:
    """Returns the (good, bad) range that remains to be searched, if any."""
    if (state := failure.bisection) is not None:
        return None if state.is_finished else (state.good, state.bad)
    good, bad = failure.before, failure.since
    if failure.status not in (Status.NEW, Status.BACK) or good is None or bad.clean is False:
        return None
    return (good.commit, bad.commit) if good.commit and bad.commit else None


def _template(result: NightlyResult, failure: CurrentFailure, planned: Sequence[PlannedRun]) -> PlannedRun | None:
    """Chooses a run of the cell in which the failure is cheapest to show."""
    cells = result.by_cell()

    def merit(run: PlannedRun) -> tuple[bool, bool, int]:
        failing = [entry for entry in cells[run.cell] if entry.shows(failure.group)]
        return run.is_simulated, any(entry.replays(failure.group) for entry in failing), len(failing)

    commits = (failure.since.commit, failure.tested.commit)
    templates = {run.cell: run for run in planned if run.cell in failure.cells and run.tested.commit in commits}
    return max(templates.values(), key=merit, default=None)


def _probe(
    result: NightlyResult, failure: CurrentFailure, template: PlannedRun, risk: float
) -> tuple[PlannedRun, list[int]]:
    """Returns the run that tests a commit, and twice as many seeds as a good commit must pass."""
    group, entries = failure.group, result.by_cell()[template.cell]
    failing = [entry for entry in entries if entry.shows(group)]
    run, seeds = template.variant("bisect"), [entry.seed for entry in failing]
    if failure.failure.checker == BUILD:
        if not run.is_simulated:  # it only has to start
            run = run.variant("start", time_limit=1.0, nemesis=(), schedule=None, final_restart=False)
        return replace(run, search=None), seeds[:1] * 2
    if schedule := next((entry.schedule for entry in reversed(failing) if entry.replays(group)), None):
        run = replay_of(run, schedule)
        return run, [run.seed] * 2 * clean_runs_needed(schedule.failed, schedule.runs, risk)
    if run.is_simulated:
        count = min(max(clean_runs_needed(len(seeds), len(entries)), MIN_SEEDS), MAX_SEEDS)
    else:
        count = clean_runs_needed(len(seeds), len(entries), risk)
    seeds += [seed_of(f"{run.cell}/bisect", number, seeds[0]) for number in range(2 * count)]
    return run, seeds[: 2 * count]
