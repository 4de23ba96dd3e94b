"""Confirms a suspected performance regression by alternating runs of the old and new commit with the same seeds.

results/nightly/regressions.py evaluates the pairs. If git does not have the old source, no regression is reported.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nightly.git_checkout import build, relocate, temporary_checkout
from raftstorm.harness.nightly.matrix import min_duration_s
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.runners import Runners
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.reader import ENTRY_LINES, PAIRS, NightlyResult
from raftstorm.results.nightly.regressions import suspected_regressions

MAX_PAIRS: Final = 12
"""The significance level is divided among all suspected metrics, so the minimum of five pairs is rarely enough."""


def run_pairs(
    result: NightlyResult,
    earlier: Sequence[NightlyResult],
    planned: Sequence[PlannedRun],
    runners: Runners,
    progress: BatchProgress,
) -> None:
    """Runs as many pairs as time allows, skipping runs that an earlier session has finished."""
    finished = {(entry.cell, entry.seed, entry.tested.commit, entry.tested.clean) for entry in result.pairs}
    for cell, metrics in suspected_regressions(result, earlier).items():
        runs = _select_runs(result, [run for run in planned if run.cell == cell], metrics)
        old = [run.tested for each in earlier for run in each.conclusive if run.cell == cell and run.figures][-1]
        if not runs or old.commit is None or old.clean is False or not _differs(old, runs[0].tested):
            continue  # the old version cannot be built again
        progress.begin(f"comparing the performance of {cell} with {old.commit[:7]}")
        with (
            suppress(BadInput, CannotRun),
            temporary_checkout(runs[0], old.commit) as checkout,
            Journal(result.folder / PAIRS, ENTRY_LINES) as journal,
        ):
            for run in _alternate(runs, old, checkout):
                if progress.interrupted() or progress.time_left_s() < min_duration_s(run.experiment):
                    return
                # The builds of both commits may write to the same place, such as the tag of an image.
                is_needed = (cell, run.seed, run.tested.commit, run.tested.clean) not in finished
                if is_needed and build(run, progress).source_error is None:
                    for _, entry in runners.run([run], simulated=run.is_simulated):
                        journal.append(entry)


def _differs(old: Revision, new: Revision) -> bool:
    return old.commit != new.commit or new.clean is False


def _select_runs(result: NightlyResult, runs: Sequence[PlannedRun], metrics: Sequence[str]) -> list[PlannedRun]:
    """Selects the runs to repeat, preferring those that measured the regressed metrics.

    Not every seed causes a failover, so more seeds are added if needed."""
    measured = {(entry.cell, entry.number): len(entry.figures.keys() & metrics) for entry in result.conclusive}
    ranked = sorted(runs, key=lambda run: -measured.get((run.cell, run.number), 0))
    if not runs:
        return []
    last_seed = max(run.seed for run in runs)
    extra = [runs[0].variant(str(n), seed=last_seed + n) for n in range(1, MAX_PAIRS)]
    return [*ranked, *extra][:MAX_PAIRS]


def _alternate(runs: Sequence[PlannedRun], old: Revision, checkout: Path) -> Iterator[PlannedRun]:
    """Orders the runs so that the old and the new commit take turns going first, because the second run of a pair
    finds the machine warmed up."""
    for index, run in enumerate(runs):
        pair = [replace(relocate(run.variant("old"), checkout), tested=old), run.variant("new")]
        yield from reversed(pair) if index % 2 else pair
