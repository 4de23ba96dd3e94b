"""Plans the runs that decide whether an earlier failure is fixed, or has come back.

A simulation is deterministic, so the seeds that failed are replayed: if one still fails, so does the nightly run. That
they pass is not enough, because any code change can alter what a seed does. New seeds then supply the missing evidence.
A failure on real nodes has a short schedule instead, which is replayed every night, also after the fix.

All these runs are journaled as further runs of their cells.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from raftstorm.harness.nightly.bisection import MAX_SEEDS
from raftstorm.harness.nightly.plan import PlannedRun, seed_of
from raftstorm.results.nightly.comparison import absent_episodes
from raftstorm.results.nightly.fix_detection import Episode
from raftstorm.results.nightly.journal_entry import JournalEntry, ShortSchedule
from raftstorm.results.nightly.reader import NightlyResult

MAX_REPLAYS: Final = 4
"""The number of failing seeds that are replayed for one failure."""


def plan_replays(
    result: NightlyResult, earlier: Sequence[NightlyResult], planned: Sequence[PlannedRun]
) -> list[PlannedRun]:
    seeds = (
        seed for episode in absent_episodes(result, earlier) for seed in _failing_seeds(episode, planned)[:MAX_REPLAYS]
    )
    return [*_further_runs(seeds, result, planned)]


def short_schedules(
    results: Sequence[NightlyResult], planned: Sequence[PlannedRun]
) -> list[tuple[PlannedRun, ShortSchedule]]:
    """Returns the latest short schedule of each failure, most recent first, with a run of its cell."""
    templates = {run.cell: run for run in planned if not run.experiment.simulated}
    latest: list[tuple[PlannedRun, ShortSchedule]] = []
    for entry in (entry for result in reversed(results) for entry in reversed(result.runs)):
        if entry.schedule and entry.cell in templates and not any(entry.replays(each.group) for _, each in latest):
            latest.append((templates[entry.cell], entry.schedule))
    return latest


def further_run(template: PlannedRun, finished: Sequence[JournalEntry], planned: Sequence[PlannedRun]) -> PlannedRun:
    """Returns a run that is numbered after all others of its cell."""
    number = 1 + max(run.number for runs in (finished, planned) for run in runs if run.cell == template.cell)
    return replace(template.variant(str(number)), number=number)


def plan_confirmations(
    result: NightlyResult, earlier: Sequence[NightlyResult], planned: Sequence[PlannedRun], nightly_seed: int
) -> list[PlannedRun]:
    """Plans the clean runs that each failure still needs, unless it was so rare that they are too many."""
    needed: Counter[str] = Counter()
    for episode in absent_episodes(result, earlier):
        cells = Counter(cell for cell, _ in _failing_seeds(episode, planned))
        if cells and episode.clean and (missing := episode.runs_missing) <= MAX_SEEDS:
            needed |= {cells.most_common(1)[0][0]: missing}
    # The count of runs so far makes a resumed session continue with other seeds.
    seeds = (
        (cell, seed_of(f"{cell}/confirm/{nightly_seed}/{len(result.runs)}", number, nightly_seed))
        for cell, count in needed.items()
        for number in range(count)
    )
    return [*_further_runs(seeds, result, planned)]


def _failing_seeds(episode: Episode, planned: Sequence[PlannedRun]) -> list[tuple[str, int]]:
    """Returns the simulated cells and seeds that showed the failure and can run now, most recent first."""
    if episode.fails_every_run:
        return []
    cells = {run.cell for run in planned if run.is_simulated and run.source_error is None}
    failing = (run for run in reversed(episode.failing) if run.simulated and run.cell in cells)
    return [*dict.fromkeys((run.cell, run.seed) for run in failing)]


def _further_runs(
    seeds: Iterable[tuple[str, int]], result: NightlyResult, planned: Sequence[PlannedRun]
) -> Iterator[PlannedRun]:
    """Yields a run for each cell and seed that has not run yet, numbered after all other runs of its cell."""
    templates = {run.cell: run for run in planned}
    last_numbers: Counter[str] = Counter()
    for cell, number in [(run.cell, run.number) for runs in (planned, result.runs) for run in runs]:
        last_numbers[cell] = max(last_numbers[cell], number)
    finished = {(run.cell, run.seed) for run in result.runs}
    for cell, seed in dict.fromkeys(seeds):
        if (cell, seed) not in finished:
            last_numbers[cell] += 1
            yield replace(templates[cell].variant(str(last_numbers[cell]), seed=seed), number=last_numbers[cell])
