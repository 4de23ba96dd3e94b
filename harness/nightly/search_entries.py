"""Turns the bugs of a search cell into journal entries, so that a night lists what the search lists.

A night counts a search as the runs that it keeps: the first run of the worst bug, a run of each reduced schedule, and
one run for each other bug and for each circumstance of an expected failure. A worker returns only one directory, so the
other runs travel inside the first.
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
    entry: BugEntry | None = None
    """None if the run is kept for its expected failures."""
    found: SearchFinding | None = None
    schedule: ShortSchedule | None = None
    """Set if it is a run of the reduced schedule."""


def kept_runs(store: SearchStore, outcomes: Sequence[Outcome]) -> list[KeptRun]:
    """`outcomes` are those of tonight's runs. Several bugs may have the same run. Raises BadInput."""
    entries = bug_entries(store, [*store.journal.read()])
    titles = {entry.number: entry.group.title for entry in entries}
    kept: list[KeptRun] = []
    for entry in entries:
        same = titles.get(entry.possibly_same_as or 0, "")
        covers = tuple(titles[number] for number in entry.also_covers)
        found = SearchFinding(len(entry.seeds), len(outcomes), entry.trigger, entry.patterns, same, covers)
        found_in, reduced_run = store.kept_run(entry.found_in), store.kept_run(entry.reduced_run)
        is_worst = not kept
        if found_in and (is_worst or not reduced_run):
            kept.append(KeptRun(found_in, entry, found))
        if reduced_run:
            kept.append(KeptRun(reduced_run, entry, found, entry.schedule))
    covered: set[tuple[str, str]] = set()
    for outcome in outcomes:
        own = {(each.expected, narrowest(after)) for each in outcome.expected for after in each.after}
        if not own <= covered and store.kept_run(store.run_name(outcome)):
            kept.append(KeptRun(store.run_path(outcome)))
            covered |= own
    return kept


def entry_of(kept: KeptRun, stored: JournalEntry) -> JournalEntry:
    """Narrows the entry of a stored run to what it was kept for."""
    if kept.entry is None:
        return replace(
            stored,
            failures=tuple(each for each in stored.failures if each.failure.pattern),
            circumstances=tuple((failure, name) for failure, name in stored.circumstances if failure.pattern),
        )
    system = stored.tested.system
    group = FailureGroup(
        tuple(replace(each, failure=replace(each.failure, system=system)) for each in kept.entry.evidence)
    )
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
