"""Turns the bugs of a search cell into journal entries, so that a night lists what the search lists.

A search has many runs, of which the night keeps a few, each with an entry of its own:

- the run in which the worst bug was found;
- for every bug, a run of its reduced schedule, or else the run in which it was found;
- one run for each expected failure under each of its circumstances.

A Dask worker returns only one directory, so the other runs are stored inside the first, under FURTHER_RUNS.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.harness.search.bug_entries import BugEntry, bug_entries
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.same_failure import flatten_groups
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.journal_entry import CellRun, SearchFinding

FURTHER_RUNS: Final = "further-runs"


class KeptRun(NamedTuple):
    path: Path
    bug: BugEntry | None = None
    """None if the run is kept for its expected failures."""
    found: SearchFinding | None = None
    schedule: ShortSchedule | None = None
    """Set if it is a run of the reduced schedule."""


def kept_runs(store: SearchStore, outcomes: Sequence[FinishedRun]) -> list[KeptRun]:
    """Returns the runs to keep, given tonight's outcomes. Several bugs may have the same run. Raises BadInput."""
    return [*_runs_of_bugs(store, len(outcomes)), *_runs_of_expected_failures(store, outcomes)]


def _runs_of_bugs(store: SearchStore, runs_tonight: int) -> list[KeptRun]:
    bugs = bug_entries(store, [*store.journal.read()])
    titles = {bug.number: bug.group.title for bug in bugs}
    kept: list[KeptRun] = []
    for bug in bugs:  # the worst comes first
        found = SearchFinding(
            seen=len(bug.seeds),
            of=runs_tonight,
            trigger=bug.trigger,
            patterns=bug.patterns,
            possibly_same_as="" if bug.possibly_same_as is None else titles.get(bug.possibly_same_as, ""),
            also_covers=tuple(titles[number] for number in bug.also_covers),
        )
        original_run = store.kept_run(bug.found_in)
        reduced_run = store.kept_run(bug.reduced_run)
        is_worst = not kept
        needs_original = is_worst or reduced_run is None
        if original_run and needs_original:
            kept.append(KeptRun(original_run, bug, found))
        if reduced_run:
            kept.append(KeptRun(reduced_run, bug, found, bug.schedule))
    return kept


def _runs_of_expected_failures(store: SearchStore, outcomes: Sequence[FinishedRun]) -> list[KeptRun]:
    """Returns the first stored run for each pair of an `--expected` pattern and a circumstance."""
    kept = []
    covered: set[tuple[str, str]] = set()
    for outcome in outcomes:
        shown = outcome.covered_circumstances
        has_new_pair = not shown.issubset(covered)
        if has_new_pair and store.kept_run(store.run_name(outcome)):
            kept.append(KeptRun(store.run_path(outcome)))
            covered |= shown
    return kept


def only_its_failures(kept: KeptRun, stored: CellRun) -> CellRun:
    """Returns a run's entry with only the bug, or only the expected failures, for which the run was kept."""
    if kept.bug is None:  # a failure is expected if it has a pattern
        return replace(
            stored,
            failures=stored.covered,
            circumstances=tuple((failure, after) for failure, after in stored.circumstances if failure.pattern),
        )
    system = stored.tested.system  # a night's failures name their system, and those of a search do not
    evidence = [
        replace(each, failure=replace(each.failure, system=system), limit=kept.bug.limit)
        for each in kept.bug.group.evidence
    ]
    group = FailureGroup(tuple(evidence))
    schedule = kept.schedule.of_system(system) if kept.schedule else None
    return replace(
        stored,
        failures=flatten_groups([group]),
        expected=(),
        tolerated=(),
        circumstances=((group.primary, group.primary.trigger),),
        schedule=schedule,
        shrunk_size=str(schedule) if schedule else None,
        found=kept.found,
    )


def still_failing(entries: Sequence[CellRun], cell: str) -> tuple[ShortSchedule, ...]:
    """Returns the schedules that searches of a cell have reduced, and that have shown their bug tonight."""
    schedules = []
    for entry in entries:
        if entry.cell == cell and entry.schedule:
            is_from_search = bool(entry.schedule.recipe)  # only a search stores this description of a schedule
            if is_from_search and entry.shows(entry.schedule.group):
                schedules.append(entry.schedule)
    return tuple(schedules)
