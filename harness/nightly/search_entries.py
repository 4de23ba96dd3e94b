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

from raftstorm.harness.exploring.bug_entries import BugEntry, bug_entries
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.results.analysis.failure_signature import FailureGroup, flatten_groups
from raftstorm.results.analysis.triggers import narrowest
from raftstorm.results.nightly.journal_entry import JournalEntry, SearchFinding, ShortSchedule

FURTHER_RUNS: Final = "further-runs"


class KeptRun(NamedTuple):
    path: Path
    bug: BugEntry | None = None
    """None if the run is kept for its expected failures."""
    found: SearchFinding | None = None
    schedule: ShortSchedule | None = None
    """Set if it is a run of the reduced schedule."""


def kept_runs(store: SearchStore, outcomes: Sequence[Outcome]) -> list[KeptRun]:
    """Returns the runs to keep, given tonight's outcomes. Several bugs may have the same run. Raises BadInput."""
    bugs = bug_entries(store, [*store.journal.read()])
    titles = {bug.number: bug.group.title for bug in bugs}
    kept: list[KeptRun] = []
    for bug in bugs:
        same = titles.get(bug.possibly_same_as or 0, "")
        covers = tuple(titles[number] for number in bug.also_covers)
        found = SearchFinding(len(bug.seeds), len(outcomes), bug.trigger, bug.patterns, same, covers)
        found_in, reduced_run = store.kept_run(bug.found_in), store.kept_run(bug.reduced_run)
        is_worst = not kept
        if found_in and (is_worst or not reduced_run):
            kept.append(KeptRun(found_in, bug, found))
        if reduced_run:
            kept.append(KeptRun(reduced_run, bug, found, bug.schedule))
    covered: set[tuple[str, str]] = set()  # pairs of a pattern and a circumstance
    for outcome in outcomes:
        shown = {(each.expected, narrowest(after)) for each in outcome.expected for after in each.after}
        if shown - covered and store.kept_run(store.run_name(outcome)):
            kept.append(KeptRun(store.run_path(outcome)))
            covered |= shown
    return kept


def entry_of(kept: KeptRun, stored: JournalEntry) -> JournalEntry:
    """Narrows the entry of a stored run to what it was kept for."""
    if kept.bug is None:
        return replace(
            stored,
            failures=tuple(each for each in stored.failures if each.failure.pattern),
            circumstances=tuple((failure, name) for failure, name in stored.circumstances if failure.pattern),
        )
    system = stored.tested.system
    evidence = [replace(each, failure=replace(each.failure, system=system)) for each in kept.bug.evidence]
    group = FailureGroup(tuple(evidence))
    schedule = kept.schedule and kept.schedule.of_system(system)
    return replace(
        stored,
        failures=flatten_groups([group]),
        expected=(),
        tolerated=(),
        circumstances=((group.primary, group.primary.trigger),),
        schedule=schedule,
        shrunk_size=schedule and str(schedule),
        found=kept.found,
    )


def still_failing(entries: Sequence[JournalEntry], cell: str) -> tuple[ShortSchedule, ...]:
    """Returns the schedules that searches of a cell have reduced, and that have shown their bug tonight."""
    schedules = ((entry, entry.schedule) for entry in entries if entry.cell == cell and entry.schedule)
    return tuple(schedule for entry, schedule in schedules if schedule.recipe and entry.shows(schedule.group))
