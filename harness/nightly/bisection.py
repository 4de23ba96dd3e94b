"""Finds the commit that introduced a new simulated failure.

Each commit runs the seeds that failed, then further ones, because any code change can alter what a seed does. One
failing run makes a commit bad. It is good after enough clean runs for the observed failure rate. A commit that does not
load or is mostly inconclusive is skipped, as with `git bisect skip`.

One bad commit often causes several failures, so the first bad commits of the others are tried first.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Final

from raftstorm.harness.execution.batch.journal import Journal
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.nightly.git_checkout import changing_commits, source_directory, temporary_checkout
from raftstorm.harness.nightly.plan import PlannedRun, seed_of
from raftstorm.harness.nightly.runners import Runners
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.nightly.comparison import CurrentFailure, Status
from raftstorm.results.nightly.fix_detection import clean_runs_needed
from raftstorm.results.nightly.journal_entry import BUILD, Bisection, is_conclusive
from raftstorm.results.nightly.reader import BISECTIONS, NightlyResult

MIN_SEEDS: Final = 4
MAX_SEEDS: Final = 200


def bisect_failures(
    result: NightlyResult,
    failures: Sequence[CurrentFailure],
    planned: Sequence[PlannedRun],
    runners: Runners,
    progress: BatchProgress,
) -> None:
    """Bisects each new failure as far as the budget allows. Every step is journaled, so a resumed session continues."""
    first_bad = [each.bad for each in result.bisections if each.candidates == 1]
    for failure in failures:
        commit_range = _commit_range(failure)
        runs = _probe_runs(result, failure, planned) if commit_range else []
        source = source_directory(runs[0].experiment) if runs else None
        if commit_range is None or source is None or not (subjects := changing_commits(source, *commit_range)):
            continue
        progress.begin(f"bisecting {failure.group.title}")
        commits = [commit_range[0], *subjects]
        is_bad = partial(_is_bad, source, failure.group, runs, runners, progress)
        with Journal[Bisection](result.folder / BISECTIONS, Bisection) as journal:
            for good, bad in narrow_range(commits, is_bad, first_bad):
                if bad - good == 1:
                    first_bad = [*first_bad, commits[bad]]
                journal.append(
                    Bisection(
                        failure=failure.failure,
                        good=commits[good],
                        bad=commits[bad],
                        candidates=bad - good,
                        subject=subjects.get(commits[bad], ""),
                        seeds=len(runs),
                    )
                )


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


def _commit_range(failure: CurrentFailure) -> tuple[str, str] | None:
    """Returns the (good, bad) range that remains to be searched, if any."""
    if (state := failure.bisection) is not None:
        return (state.good, state.bad) if state.candidates > 1 else None
    good, bad = failure.before, failure.since
    if failure.status not in (Status.NEW, Status.BACK) or good is None or bad.clean is False:
        return None
    return (good.commit, bad.commit) if good.commit and bad.commit else None


def _probe_runs(result: NightlyResult, failure: CurrentFailure, planned: Sequence[PlannedRun]) -> list[PlannedRun]:
    """Plans the runs that test one commit, in the simulated cell where the failure occurred most often."""
    cells = result.by_cell()
    templates = {
        run.cell: run
        for run in planned
        if run.is_simulated and run.cell in failure.cells and run.tested.commit == failure.since.commit
    }
    failing_seeds = {cell: [run.seed for run in cells[cell] if run.shows(failure.group)] for cell in templates}
    if not templates:
        return []
    cell = max(templates, key=lambda cell: len(failing_seeds[cell]))
    seeds = failing_seeds[cell]
    count = min(max(clean_runs_needed(len(seeds), len(cells[cell])), MIN_SEEDS), MAX_SEEDS)
    count = 1 if failure.failure.checker == BUILD else count
    seeds += [seed_of(f"{cell}/bisect", number, seeds[0]) for number in range(count)]
    return [replace(templates[cell].variant(str(seed), seed=seed), source_error=None) for seed in seeds[:count]]


def _is_bad(
    source: Path,
    group: FailureGroup,
    runs: Sequence[PlannedRun],
    runners: Runners,
    progress: BatchProgress,
    commit: str,
) -> bool | None:
    if progress.should_stop():
        return None
    failed, broken, finished, conclusive = False, False, 0, 0
    with temporary_checkout(source, commit) as checkout:
        if checkout is None:
            return None
        needed = takewhile(lambda _: not (failed or broken or progress.should_stop()), runs)
        for _, entry in runners.run(
            (run.variant("bisect", node_source=str(checkout)) for run in needed), simulated=True
        ):
            failed |= entry.shows(group)
            broken |= entry.build_failed
            finished += 1
            conclusive += entry.could_show(group)
    return failed if failed or (finished == len(runs) and is_conclusive(conclusive, finished)) else None
