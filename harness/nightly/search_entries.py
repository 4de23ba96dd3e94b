"""Turns the bugs of a search cell into journal entries, so that a night lists what the search lists.

A search counts as the runs that it kept: the first run of its worst bug, a run of each reduced schedule, and one for
each other bug and each circumstance of an expected failure. Only one directory comes back from a worker, so the first
holds the others until they have arrived.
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
    is_reduced: bool = False
    possibly_same_as: str = ""


def kept_runs(store: SearchStore, outcomes: Sequence[Outcome]) -> list[KeptRun]:
    """Several bugs may have the same run. Raises BadInput."""
    entries = bug_entries(store, outcomes)
    kept: list[KeptRun] = []
    for entry in entries:
        same = entries[entry.possibly_same_as - 1].group.title if entry.possibly_same_as else ""
        if entry.found_in and not (kept and entry.reduced_run):
            kept.append(KeptRun(entry.found_in, entry, possibly_same_as=same))
        if entry.reduced_run:
            kept.append(KeptRun(entry.reduced_run, entry, is_reduced=True, possibly_same_as=same))
    covered: set[tuple[str, str]] = set()
    for outcome in outcomes:
        own = {(each.expected, narrowest(after)) for each in outcome.expected for after in each.after}
        if not own <= covered and (store.run_path(outcome) / "verdict.json").exists():
            kept.append(KeptRun(store.run_path(outcome)))
            covered |= own
    return kept


def entry_of(kept: KeptRun, stored: JournalEntry) -> JournalEntry:
    """Narrows the entry of a stored run to what it was kept for."""
    if kept.entry is None:
        return replace(
            stored,
            failures=tuple(each for each in stored.failures if each.failure.pattern),
            circumstances=tuple(each for each in stored.circumstances if each[0].pattern),
        )
    entry, bug, system = kept.entry, kept.entry.bug, stored.tested.system
    group = FailureGroup(
        tuple(replace(each, failure=replace(each.failure, system=system)) for each in entry.group.evidence)
    )
    schedule = None
    if kept.is_reduced and bug.schedule:
        symptoms = tuple((each, share) for each, share in bug.schedule.symptoms if bug.group.includes(each))
        schedule = replace(replace(bug.schedule, symptoms=symptoms).of_system(system), failure=group.primary)
    return replace(
        stored,
        failures=flatten_groups([group]),
        expected=(),
        tolerated=(),
        circumstances=((group.primary, bug.circumstance),),
        schedule=schedule,
        shrunk_size=schedule and str(schedule),
        found=SearchFinding(len(bug.outcomes), entry.search_runs, entry.trigger, bug.patterns, kept.possibly_same_as),
    )


def still_failing(entries: Sequence[JournalEntry], cell: str) -> tuple[ShortSchedule, ...]:
    """Returns the schedules that searches of a cell have reduced, and that have shown their bug tonight."""
    schedules = ((entry, entry.schedule) for entry in entries if entry.cell == cell and entry.schedule)
    return tuple(schedule for entry, schedule in schedules if schedule.recipe and entry.shows(schedule.group))
