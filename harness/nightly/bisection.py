"""Finds the commit that introduced a new failure.

On real nodes, each commit replays the failure's short schedule. Otherwise it runs the seeds that failed, then further
ones, because any code change can alter what a seed does. One failing run makes a commit bad. It is good after enough
clean runs for the observed failure rate. A commit that does not start or is mostly inconclusive is skipped, as with
`git bisect skip`.

Nothing is concluded without a run. The failing commit must first fail in a checkout, in the same way, which shows that
checkouts can stand in for the working tree. A commit is named only if it failed and its parent passed. If it is a
merge, the search continues on the merged branch.

One bad commit often causes several failures, so the first bad commits of the others are tried first.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import pairwise, takewhile
from math import ceil, log2
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import violated_in
from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nightly.git_checkout import build, relocate, temporary_checkout, untracked_paths
from raftstorm.harness.nightly.journal_entries import START_FAILURES, source_error_entry
from raftstorm.harness.nightly.matrix import min_duration_s
from raftstorm.harness.nightly.plan import PlannedRun, seed_of
from raftstorm.harness.nightly.runners import Runners
from raftstorm.harness.nightly.shrinking import replay_of
from raftstorm.harness.provenance.git_history import changed_files, commits_to_test, parents, subject_of
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.rates import RISK, clean_runs_needed
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.comparison import CurrentFailure, Status
from raftstorm.results.nightly.journal_entry import BUILD, Bisection, CellRun, fair_sample
from raftstorm.results.nightly.reader import BISECTION_LINES, BISECTIONS, NightlyResult
from raftstorm.results.nightly.versions import SHORT, commits_between

MIN_SEEDS: Final = 4
MAX_SEEDS: Final = 200
MAX_FILES: Final = 20
_WORD: Final = re.compile(r"(?<![\w/.-])[A-Za-z_]+(?![\w/-])")
"""Matches the words of a message, without its paths, ids and numbers."""


def bisect_failures(
    result: NightlyResult,
    failures: Sequence[CurrentFailure],
    planned: Sequence[PlannedRun],
    runners: Runners,
    progress: BatchProgress,
    base: str | None = None,
) -> None:
    """Bisects each new failure as far as the budget allows. Every step is journaled, so a later session continues.

    Without an earlier night, as in a pull request, the range begins at the `base` of the change."""
    first_bad = [each.bad for each in result.bisections if each.is_finished and each.candidates]
    for failure in failures:
        commit_range = _commit_range(failure, base)
        template = _template(result, failure, planned) if commit_range else None
        if commit_range is None or template is None or template.source is None:
            continue
        progress.begin(f"bisecting {failure.group.title}")
        with Journal(result.folder / BISECTIONS, BISECTION_LINES) as journal:
            search = _create_search(result, failure, template, commit_range, journal, runners, progress)
            try:
                search.bisect(first_bad)
            except BadInput as error:
                search.obstacle = str(error)
            search.finish()
        if search.state.is_finished and search.state.candidates:
            first_bad = [*first_bad, search.state.bad]


def _create_search(
    result: NightlyResult,
    failure: CurrentFailure,
    template: PlannedRun,
    commit_range: tuple[str, str],
    journal: Journal[Bisection],
    runners: Runners,
    progress: BatchProgress,
) -> _Search:
    assert template.source is not None
    (good, bad), previous = commit_range, failure.bisection
    commits = commits_between(good, bad, [template.source]) or 1
    # The answer is wrong if any of the tested commits passes by chance, so they share the risk.
    risk = (previous and previous.risk) or RISK / (1 + ceil(log2(commits)))
    run, seeds = _probe(result, failure, template, risk)
    state = Bisection(
        failure=failure.failure,
        kept_forms=failure.group.kept_forms,
        good=good,
        bad=bad,
        candidates=previous.candidates if previous else commits,
        subject=previous.subject if previous else "",
        seeds=len(seeds) // 2,
        risk=None if template.is_simulated else risk,
        passed=dict(previous.passed) if previous and previous.seeds == len(seeds) // 2 else {},
        confirmed=bool(previous and previous.confirmed and previous.reproduced),
        reproduced=bool(previous and previous.reproduced),
    )
    return _Search(state, journal, failure, template.source, run, seeds, runners, progress)


@dataclass
class _Search:
    """Tests commits for one failure, and journals the state of its bisection."""

    state: Bisection
    journal: Journal[Bisection]
    failure: CurrentFailure
    source: Path
    run: PlannedRun
    seeds: Sequence[int]
    """Twice as many as a commit must pass, since some may be inconclusive."""
    runners: Runners
    progress: BatchProgress
    obstacle: str = ""
    out_of_time: bool = False
    untracked: Sequence[str] = ()
    """The files that the latest checkout got from the working tree."""

    def bisect(self, suspects: Collection[str]) -> None:
        """Narrows the range as far as possible. Raises BadInput if git cannot list its commits."""
        commits = commits_to_test(self.source, self.state.good, self.state.bad)
        self._save(good=commits[0], candidates=len(commits) - 1, confirmed=self._is_confirmed(commits[0]))
        if not self._reproduces():
            return
        for good, bad in narrow_range(commits, self._is_bad, suspects):
            self._save_range(commits, good, bad)
        while commits := self._merged_branch():
            for good, bad in narrow_range(commits, self._is_bad, suspects):
                if good == bad:  # the branch began with a failure that the main line had fixed
                    return
                self._save_range(commits, good, bad)
            if self.state.bad not in commits:
                return

    def finish(self) -> None:
        if self.state.is_finished:
            self._save(obstacle="" if self.state.candidates else self._other_change())
        else:
            self._save(obstacle="" if self.out_of_time else self.obstacle)

    def _reproduces(self) -> bool:
        """Returns True once the failing commit has shown the failure in a checkout."""
        bad = self.state.bad
        verdict = self.state.reproduced or self._is_bad(bad)
        if verdict is False:
            runs = plural(self.state.passed.pop(bad), "run")
            self.obstacle = f"{bad[:SHORT]} passed {runs} in a fresh checkout, which may lack a file that the tree has"
        self._save(reproduced=bool(verdict))
        return bool(verdict)

    def _merged_branch(self) -> list[str]:
        """If the first bad commit is a merge, returns the commits of the merged branch that fails, if one does."""
        if not (self.state.is_finished and self.state.candidates):
            return []
        for tip in parents(self.source, self.state.bad)[1:]:
            if self._is_bad(tip):
                return commits_to_test(self.source, self.state.good, tip)
        return []

    def _other_change(self) -> str:
        """Explains why a commit that once passed now fails, if the system has a part that git does not hold."""
        old, new = self.failure.before, self.failure.since
        remedy = "built from this repository, give the cell a 'build' command"
        if old is not None and not new.build and (old.digest, old.version) != (new.digest, new.version):
            return f"the image or version has changed too; if it is {remedy}"
        if self.untracked:
            more = f" and {len(self.untracked) - 3} more" if self.untracked[3:] else ""
            copies = f"every commit got today's untracked files ({', '.join(self.untracked[:3])}{more})"
            return copies if new.build else f"{copies}; if one is {remedy}"
        return ""

    def _save(self, **changes: Any) -> None:
        self.state = msgspec.structs.replace(self.state, **changes)
        self.journal.append(self.state)

    def _save_range(self, commits: Sequence[str], good: int, bad: int) -> None:
        files = changed_files(self.source, commits[good], commits[bad]) if bad - good == 1 else []
        self._save(
            good=commits[good],
            bad=commits[bad],
            candidates=bad - good,
            subject=subject_of(self.source, commits[bad]),
            files=tuple(files[:MAX_FILES]),
            file_count=len(files),
            confirmed=True,
        )

    def _is_confirmed(self, commit: str) -> bool:
        return self.state.confirmed and commit == self.state.good

    def _is_bad(self, commit: str) -> bool | None:
        if self._missing(commit) <= 0 or self._is_confirmed(commit):
            return False
        if not self._has_time():
            return None
        try:
            with temporary_checkout(self.run, commit) as checkout:
                self.untracked = untracked_paths(checkout)
                verdict = self._test(commit, build(relocate(self.run, checkout), self.progress))
        except (BadInput, CannotRun) as error:
            verdict, self.obstacle = None, f"{commit[:SHORT]} cannot be tested: {str(error).rstrip('.')}"
        if verdict is None and not self._has_time():
            return None
        words = {True: "bad", False: "good", None: f"skipped, because {self.obstacle}"}
        self.progress.echo(f"bisecting {self.failure.group.title}: {commit[:SHORT]} is {words[verdict]}")
        self._save()
        return verdict

    def _test(self, commit: str, built: PlannedRun) -> bool | None:
        entries = [] if built.source_error is None else [source_error_entry(built)]
        passed, group = self.state.passed, self.failure.group

        def is_undecided(_: object) -> bool:
            is_decided = any(entry.build_failed or entry.shows(group) for entry in entries)
            return not is_decided and self._missing(commit) > 0 and self._has_time()

        runs = (
            built.variant(str(number), seed=seed) for number, seed in enumerate(self.seeds[passed.get(commit, 0) :])
        )
        for _, entry in self.runners.run(takewhile(is_undecided, runs), simulated=built.is_simulated):
            entries.append(entry)
            if _shows(entry, group) is False:
                passed[commit] = passed.get(commit, 0) + 1
        if any(_shows(entry, group) for entry in entries):
            passed.pop(commit, None)
            return True
        for entry in entries:
            if _shows(entry, group) is None:
                reason = entry.failures[0].text if entry.build_failed else entry.reason or entry.outcome
                self.obstacle = f"{commit[:SHORT]} cannot be tested: {reason.rstrip('.')}"
        return False if self._missing(commit) <= 0 else None

    def _missing(self, commit: str) -> int:
        return self.state.seeds - self.state.passed.get(commit, 0)

    def _has_time(self) -> bool:
        needed_s = self.run.search.seconds if self.run.search else min_duration_s(self.run.experiment)
        self.out_of_time |= self.progress.interrupted() or self.progress.time_left_s() < needed_s
        return not self.out_of_time


def _shows(entry: CellRun, group: FailureGroup) -> bool | None:
    """Returns whether a run shows the failure, or None if it is no evidence either way."""
    if group.primary.checker != BUILD:
        return entry.shows(group) if entry.could_show(group) else None
    if not entry.build_failed:  # it only had to start, so it needs no verdict
        return None if entry.outcome is Outcome.HARNESS else False
    return True if entry.shows(group) and _is_similar(entry.failures[0].text, group) else None


def _is_similar(message: str, original: FailureGroup) -> bool:
    """All failures to start have one signature, so their messages tell them apart. No two logs are quite the same."""
    words = set(_WORD.findall(message))
    # The output of a full build differs more from that of an incremental one.
    share = 0.5 if original.primary.kind == START_FAILURES["build"] else 0.75
    return len(words.intersection(_WORD.findall(original.text))) >= share * len(words)


def narrow_range(
    commits: Sequence[str], is_bad: Callable[[str], bool | None], suspects: Collection[str] = ()
) -> Iterator[tuple[int, int]]:
    """Yields ever narrower (good, bad) index pairs, or (0, 0) if even the first commit is bad.

    The last commit has been shown to be bad. The first is tested, because the previous nightly run may have missed the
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


def _commit_range(failure: CurrentFailure, base: str | None) -> tuple[str, str] | None:
    """Returns the (good, bad) range that remains to be searched, if any."""
    if (state := failure.bisection) is not None:
        return None if state.is_finished else (state.good, state.bad)
    good, bad = failure.before, failure.since
    if failure.status is Status.FOUND and base and bad.commit and bad.commit != base and bad.clean is not False:
        return base, bad.commit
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
    if not (run.search or run.is_simulated) and (violated := violated_in(failing[0].scenarios)):
        run = run.variant("alone", scenario=violated)  # another scenario could end the run first, or make it pass
    if run.is_simulated:
        fair_failing, fair_runs = fair_sample(failing, entries)
        count = min(max(clean_runs_needed(len(fair_failing), len(fair_runs)), MIN_SEEDS), MAX_SEEDS)
    else:
        count = clean_runs_needed(len(seeds), len(entries), risk)
    seeds += [seed_of(f"{run.cell}/bisect", number, seeds[0]) for number in range(2 * count)]
    return run, seeds[: 2 * count]
