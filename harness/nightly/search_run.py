"""Executes the search of a cell, and turns it into journal entries.

1. Start a search with what earlier nights have learned: their outcomes (`Search.record`), and the schedules of the bugs
   that are still there (`Search.known`).
2. Keep the runs that show its failures, each with an entry. Without such runs, one entry stands for the whole search.
"""

from __future__ import annotations

import html
import os
import shlex
import shutil
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.checkers.promises import checked_in_any
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError
from raftstorm.harness.nightly.journal_entries import TaskResult, entry_of, error_entry
from raftstorm.harness.nightly.matrix import Search
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_entries import entry_without_verdict, stored_entry, watch_load, with_recorded_version
from raftstorm.harness.nightly.search_entries import FURTHER_RUNS, KeptRun, kept_runs, only_its_failures
from raftstorm.harness.node_coverage.tracing import Arcs, Trace, add_arcs
from raftstorm.harness.options.experiment import OPTIONS, Experiment, option_flags
from raftstorm.harness.options.loading import normalize
from raftstorm.harness.options.plugin_selection import NONE
from raftstorm.harness.run.progress import Display
from raftstorm.harness.search.bug_entries import bug_entries
from raftstorm.harness.search.explorer import Explorer
from raftstorm.harness.search.real import run_search
from raftstorm.harness.search.real.space import read_space
from raftstorm.harness.search.real.survey_results import survey_table
from raftstorm.harness.search.search_page import render_search_page
from raftstorm.harness.search.search_store import JOURNAL, SearchSettings, SearchStore, create_search, open_search
from raftstorm.results.bugs.bug_list import CARRIED_OVER, Reduction, ranked_bugs
from raftstorm.results.bugs.finished_run import RUN_LINES, Conditions, FinishedRun, Outcome
from raftstorm.results.bugs.totals import SearchTotals
from raftstorm.results.nightly.journal_entry import CellRun
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.views.contained import contained
from raftstorm.results.views.survey_table import SurveyTable

TRACED_EVERY: Final = 4


class _SomeRuns:
    """Traces some runs of a search. Only the night knows what has changed."""

    def __init__(self) -> None:
        self.arcs: Arcs = {}

    def should_trace_search_run(self, number: int) -> bool:
        return not self.arcs or number % TRACED_EVERY == 0

    def add(self, number: int, experiment: Experiment, trace: Trace) -> None:
        add_arcs(self.arcs, trace.arcs.items())


def execute_search(run: PlannedRun, search: Search, display: Display) -> TaskResult:
    """If it does not return, it leaves its directory for `salvage_search`."""
    store = _create_store(run, search)
    tracing = _SomeRuns() if run.is_traced else None
    with watch_load() as was_overloaded:
        try:
            tested, was_interrupted = _search(run, search, store, display, tracing)
        except RaftstormError as error:
            _keep_first_run(run, store)
            return salvage_search(run, search, entry_without_verdict(run, error, was_overloaded=was_overloaded()))
    outcomes = _new_outcomes(search, store.folder)
    try:
        first, *further = _entries(with_recorded_version(run, tested), search, store, outcomes)
    except (OSError, msgspec.MsgspecError, StoreError, BadInput) as error:
        first, further = error_entry(run, f"the search cannot be read: {error}"), []
    page = _search_page(store)
    shutil.rmtree(store.folder, ignore_errors=True)
    trace = Trace(tracing.arcs, tracing.arcs) if tracing and tracing.arcs else None
    return TaskResult(first, outcomes, page, tuple(further), was_interrupted, trace)


def salvage_search(run: PlannedRun, search: Search, entry: CellRun) -> TaskResult:
    """Adds what a search had recorded to the entry of its error, so that the next one need not start over."""
    result = TaskResult(entry)
    with suppress(RaftstormError):  # a search on another machine has left only a copy of its journal
        result = result._replace(outcomes=_new_outcomes(search, run.search_folder))
        result = result._replace(search_page=_search_page(open_search(run.search_folder)))
    shutil.rmtree(run.search_folder, ignore_errors=True)
    titles = [bug.group.title for bug in ranked_bugs(result.outcomes)]
    if not titles or entry.has_verdict:
        return result
    reason = f"{entry.reason} Until then, it had found: {'; '.join(titles)}"
    return result._replace(entry=msgspec.structs.replace(entry, reason=reason))


def _create_store(run: PlannedRun, search: Search) -> SearchStore:
    options = _given_options(run, search)
    settings = SearchSettings(options=options, first_seed=run.seed, real=True, version=run.tested.raftstorm)
    known = [schedule.of_system("") for schedule in search.known]  # a search's failures name no system
    reductions = [Reduction(source=CARRIED_OVER, failure=schedule.failure, schedule=schedule) for schedule in known]
    return create_search(run.search_folder, settings, search.record or (), reductions)


def _search(
    run: PlannedRun, search: Search, store: SearchStore, display: Display, tracing: _SomeRuns | None
) -> tuple[Mapping[str, Any], bool]:
    """Returns the version that was tested, and whether the search was interrupted. Raises RaftstormError."""
    space, _ = read_space(normalize(_given_options(run, search)))
    explorer = Explorer(space.plan.experiment, store, keep_going=not search.is_for_bisection)
    clusters = run_search.local_clusters(space.plan.backend, None, search.jobs)
    with show_progress("exploring", search.seconds, within=display) as progress:
        tested = run_search.run_search(
            space, store, explorer, clusters, progress, on_view_error=display.echo, tracing=tracing
        )
    if explorer.stop_reason and not explorer.totals.failures:
        raise CannotRun(explorer.stop_reason)
    return tested or {}, progress.interrupted()


def _new_outcomes(search: Search, folder: Path) -> tuple[FinishedRun, ...]:
    outcomes = tuple(Journal(folder / JOURNAL, RUN_LINES).read())
    return outcomes[len(search.record or ()) :]  # without those of earlier nights


def _keep_first_run(run: PlannedRun, store: SearchStore) -> None:
    """It may show why the servers do not start."""
    if file := min(store.folder.glob("**/run.json"), default=None):
        file.parent.rename(run.folder)


def _given_options(run: PlannedRun, search: Search) -> dict[str, Any]:
    """Returns the options that are fixed for all runs of a search. The search chooses the others."""
    given = {*search.given, "cluster", "server"} - {"seed"}
    options = msgspec.to_builtins(run.experiment)
    return {name: value for name, value in options.items() if name in given and value is not None}


def _search_page(store: SearchStore) -> bytes:
    errors: list[str] = []
    with contained("the page of this search", errors.append), suppress(BadInput):
        return render_search_page(store, run_page=None).encode()  # its runs are not kept
    return html.escape("".join(errors)).encode()


def _entries(run: PlannedRun, search: Search, store: SearchStore, outcomes: Sequence[FinishedRun]) -> list[CellRun]:
    """The first entry has the survey, and the counts of the search's own runs."""
    first, *further = _search_entries(run, search, store, outcomes)
    with contained("the survey", bool):
        first = msgspec.structs.replace(first, survey=_survey(store))
    if not outcomes:
        return [first, *further]
    counts = Counter(Outcome.INVALID if each.covered else Outcome(each.verdict.value) for each in outcomes)
    further = [msgspec.structs.replace(each, searched={}) for each in further]
    return [msgspec.structs.replace(first, searched=dict(counts)), *further]


def _survey(store: SearchStore) -> SurveyTable | None:
    with store.journal as journal:
        outcomes = [*journal.read()]
    failures = [outcome for outcome in outcomes if outcome.verdict is Verdict.INVALID]
    survey = survey_table(store, [*failures, *(each for each in outcomes if each.main_phase and not each.unexpected)])
    titles = {bug.number: bug.group.title for bug in bug_entries(store, outcomes)}
    return survey and msgspec.structs.replace(survey, titles=titles)


def _search_entries(
    run: PlannedRun, search: Search, store: SearchStore, outcomes: Sequence[FinishedRun]
) -> list[CellRun]:
    """Moves the runs that are worth keeping to `run.folder`. Returns their entries, or else one for the search."""
    promises = checked_in_any([outcome.promises for outcome in outcomes])
    totals, errors = SearchTotals(), list[str]()
    for outcome in outcomes:
        totals.add(outcome)
    forms = sorted({name for outcome in outcomes for name in outcome.tested_forms})
    requested = [Play(name, Ending.NOT_PLAYED) for name in run.experiment.scenario if name != NONE]
    plays = tuple(best_known([*requested, *(play for outcome in outcomes for play in outcome.scenarios)]))
    whole_search = {
        "promises": promises,
        "faults": dict(totals.faults),
        "form_coverage": FormCoverage(tested=forms),
        "conditions": Conditions(),
        "scenarios": plays,
    }
    kept: list[KeptRun] = []
    with contained("the failures of this search", errors.append):
        kept = kept_runs(store, outcomes)
    if kept:
        return [msgspec.structs.replace(each, **whole_search) for each in _store_kept_runs(run, kept)]
    reasons = [f"search: {totals.inconclusive_reason}"] if totals.verdict is Verdict.UNKNOWN else []
    entry = entry_of(run, FinishedRun(seed=run.seed, outcome=Outcome(totals.verdict.value)), *reasons)
    command, reason = _search_command_for_user(run, search), "".join(errors) or entry.reason
    return [msgspec.structs.replace(entry, command=command, reason=reason, **whole_search)]


def _store_kept_runs(run: PlannedRun, kept: Sequence[KeptRun]) -> list[CellRun]:
    """Stores the first kept run as `run.folder`, and the others inside it.

    Every entry names `run.folder` until runners.py moves those others to directories of their own."""
    entries = []
    for position, kept_run in enumerate(kept):
        destination = run.folder if position == 0 else run.folder / FURTHER_RUNS / str(position)
        shutil.copytree(kept_run.path, destination, copy_function=os.link)
        stored = stored_entry(run, RunFolder(destination).stored_verdict(), destination)
        entries.append(msgspec.structs.replace(only_its_failures(kept_run, stored), command=replay_command(run.folder)))
    return entries


def _search_command_for_user(run: PlannedRun, search: Search) -> str:
    options = _given_options(run, search) | {"seed": run.seed}
    flags = chain.from_iterable(option_flags(OPTIONS[name], value) for name, value in options.items())
    return shlex.join(["raftstorm", "explore", *flags, "--minutes", f"{search.seconds / 60:.3f}"])
