"""The pages about results over time: distinct failures across all runs, and the grid of nightly results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

import msgspec
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.search.bug_entries import BugEntry, bug_entries
from raftstorm.harness.search.bugs import rank
from raftstorm.harness.search.search_store import list_searches, open_search
from raftstorm.harness.serve.night_grid import grids, summary_of
from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_list import rows
from raftstorm.harness.serve.run_store import NotFound, RunStore, read_file
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, failure_title
from raftstorm.results.analysis.likeness import (
    is_same,
)
from raftstorm.results.analysis.same_failure import merge_groups, restore_groups
from raftstorm.results.index import Entry, FailureStats, Filters
from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.comparison import CurrentFailure, compare_results
from raftstorm.results.nightly.history import FailureHistory, failure_histories
from raftstorm.results.nightly.reader import NightlyResult, read_result
from raftstorm.results.storage.recorded_cluster import display_names
from raftstorm.results.views.contained import contained
from raftstorm.results.views.headings import by_heading

MAX_RUNS: Final = 200

MAX_RESULTS: Final = 60
SUMMARY_POLICY: Final = (
    "sandbox allow-top-navigation-by-user-activation; default-src 'none'; style-src 'unsafe-inline'; img-src data:; "
    "base-uri 'none'; frame-ancestors 'self'"
)


class Occurrences(NamedTuple):
    """A failure's occurrences in individual runs, nightly runs, or both."""

    failure: Failure
    runs: FailureStats | None
    nights: FailureHistory | None

    @property
    def text(self) -> str:
        return max(self._sources, key=lambda one: one.last_seen).text

    @property
    def first_seen(self) -> str:
        return min(one.first_seen for one in self._sources)

    @property
    def last_seen(self) -> str:
        return max(one.last_seen for one in self._sources)

    @property
    def times(self) -> int:
        """The number of runs that showed the failure."""
        return (len(self.runs.runs) if self.runs else 0) + (self.nights.seen if self.nights else 0)

    @property
    def address(self) -> str:
        """The query string from which `failure_page` rebuilds the failure."""
        return urlencode(
            {name: part for name, part in msgspec.structs.asdict(self.failure).items() if name != "id"}, doseq=True
        )

    @property
    def _sources(self) -> list[FailureStats | FailureHistory]:
        return [one for one in (self.runs, self.nights) if one is not None]


class Group(NamedTuple):
    """A group of failures that are symptoms of the same bug."""

    clearest: Occurrences
    """The most frequent symptom, which represents the group."""
    others: list[Occurrences]


@dataclass
class SearchedBug:
    """A bug that searches have found, in one row with the other runs that showed it."""

    system: str
    searches: list[tuple[str, BugEntry]]
    """The name of each search with its description of the bug, newest first."""
    elsewhere: list[Occurrences] = field(default_factory=list)

    @property
    def entry(self) -> BugEntry:
        """The latest description that has a schedule, or else the latest one."""
        entries = [entry for _, entry in self.searches]
        return next((entry for entry in entries if entry.schedule is not None), entries[0])

    def has(self, failure: Failure) -> bool:
        return failure.group_key == msgspec.structs.replace(self.entry.group.primary, system=self.system).group_key


def failure_list(request: Request) -> Response:
    """Lists each bug once: in the row of the searches that found it, or else as a group of symptoms."""
    store: RunStore = request.app.state.store
    catching_up = not store.refresh()
    nightly = store.nightly_results()
    errors: list[str] = []
    searched_bugs = _searched_bugs(store, errors.append)
    other_groups, groups, titles = [], list[Group](), dict[Failure, str]()
    with contained("the failures of runs and nights", errors.append):
        groups, titles = _groups_in_runs_and_nights(store, nightly)
    for group in groups:
        same_bugs = [bug for bug in searched_bugs if bug.has(group.clearest.failure)]
        if same_bugs:
            same_bugs[0].elsewhere.append(group.clearest)
        else:
            other_groups.append(group)
    summaries = [(night, summary_of(night)) for night in nightly]
    gone = [(each.failure, night) for night, summary in summaries for each in summary.missing if not each.more]
    untested = [(each.failure, night) for night, summary in summaries for each in summary.untested]
    return render(
        request,
        "failures.html.j2",
        searched=by_heading(
            searched_bugs, lambda bug: bug.entry.group, lambda bug: bug.system, lambda bug: bug.entry.schedule
        ),
        groups=other_groups,
        system_names=_system_names(store, nightly),
        failure_title=failure_title,
        titles=titles,
        gone_in=partial(_said_in, gone),
        untested_in=partial(_said_in, untested),
        errors=errors,
        catching_up=catching_up,
    )


def _said_in(statements: Sequence[tuple[Failure, NightlyResult]], one: Occurrences) -> NightlyResult | None:
    """Returns the night that has called a failure gone or untested, unless it has occurred since."""
    nights = (night for failure, night in statements if is_same(failure, one.failure))
    return next((night for night in nights if night.began >= one.last_seen), None)


def _groups_in_runs_and_nights(
    store: RunStore, nightly: Sequence[NightlyResult]
) -> tuple[list[Group], dict[Failure, str]]:
    with store.index() as index:
        in_runs = index.failures()
        failed_runs = index.runs(Filters(verdict=Verdict.INVALID))
    bugs = _bugs_in(failed_runs, nightly)
    return _group_by_bug(_merge(in_runs, failure_histories(nightly)), merge_groups(bugs)), _titles(bugs)


def _bugs_in(runs: Sequence[Entry], nightly: Sequence[NightlyResult]) -> list[FailureGroup]:
    of_nights = [bug for result in nightly for run in result.runs for bug in run.groups]
    return [bug for run in runs for bug in restore_groups(run.failures)] + of_nights


def _titles(bugs: Sequence[FailureGroup]) -> dict[Failure, str]:
    """A symptom goes by the title of its bug."""
    return {each: bug.title for bug in bugs for each in bug.symptoms} | {bug.primary: bug.title for bug in bugs}


def _merge(in_runs: Sequence[FailureStats], in_nights: Sequence[FailureHistory]) -> list[Occurrences]:
    """Merges the occurrences from individual and nightly runs, most recent first."""
    runs = {one.failure: one for one in in_runs}
    nights = {one.failure: one for one in in_nights}
    both = [Occurrences(failure, runs.get(failure), nights.get(failure)) for failure in runs | nights]
    return sorted(both, key=lambda one: one.last_seen, reverse=True)


def _group_by_bug(symptoms: Sequence[Occurrences], bugs: Sequence[FailureGroup]) -> list[Group]:
    """A bug's primary symptom stays with that bug. Any other symptom joins the first bug that has it."""
    primaries = {bug.primary for bug in bugs}
    bug_key_of = {primary: primary.group_key for primary in primaries}
    listed = {symptom.failure for symptom in symptoms}
    for bug in sorted(bugs, key=lambda bug: bug.primary not in listed):  # the others may get no row
        for failure in bug.symptoms:
            bug_key_of.setdefault(failure, bug.primary.group_key)
    symptoms_by_bug: dict[tuple[str, ...], list[Occurrences]] = {}
    for symptom in symptoms:
        bug_key = bug_key_of.get(symptom.failure, symptom.failure.group_key)
        symptoms_by_bug.setdefault(bug_key, []).append(symptom)

    def clarity(symptom: Occurrences) -> tuple[int, bool, bool]:
        is_seen_by_clients = bool(symptom.failure.workload)
        is_primary = symptom.failure in primaries
        return symptom.times, is_seen_by_clients, is_primary

    ranked = [sorted(members, key=clarity, reverse=True) for members in symptoms_by_bug.values()]
    return [Group(clearest=members[0], others=members[1:]) for members in ranked]


def _searched_bugs(store: RunStore, report: Callable[[str], object]) -> list[SearchedBug]:
    """Returns the bugs of the latest searches. Those with the same system and key share a row."""
    bugs: dict[tuple[str, ...], SearchedBug] = {}
    for folder in list_searches(store.searches)[:MAX_RESULTS]:
        with contained(f"the search {folder.name}", report), suppress(BadInput):
            search = open_search(folder)
            system = str(search.settings.options.get("system") or "raft")
            for entry in bug_entries(search, [*search.journal.read()]):
                row = bugs.setdefault((system, *entry.group.key), SearchedBug(system, []))
                row.searches.append((folder.name, entry))
    return sorted(
        bugs.values(), key=lambda bug: (bool(bug.entry.limit), rank(bug.entry.group.primary, bug.entry.schedule))
    )


def failure_page(request: Request) -> Response:
    store: RunStore = request.app.state.store
    fields: dict[str, Any] = {name: request.query_params.get(name, "") for name in Failure.__struct_fields__}
    fields |= {name: fields[name] == "True" for name in ("cannot_restart", "lost")}
    fields["forms"] = tuple(request.query_params.getlist("forms"))
    failure = Failure(**fields)

    catching_up = not store.refresh()
    filters = Filters(system=failure.system, rule=failure.rule or failure.kind)
    with store.index() as index:
        in_runs = [stats for stats in index.failures(Filters(system=failure.system)) if stats.failure == failure]
        run_names = {name for stats in in_runs for name in stats.runs[-MAX_RUNS:]}
        newest_runs = [run for run in reversed(index.runs(filters)) if run.name in run_names]
    nightly = store.nightly_results()
    in_nights = [history for history in failure_histories(nightly) if history.failure == failure]
    occurrences = _merge(in_runs, in_nights)
    if not occurrences:
        raise NotFound("No run has shown this failure.")
    return render(
        request,
        "failure.html.j2",
        seen=occurrences[0],
        title=_titles(_bugs_in(newest_runs, nightly)).get(failure) or failure_title(failure),
        catching_up=catching_up,
        latest=_latest_occurrence(failure, nightly),
        text=text_summary,
        system_names=_system_names(store, nightly),
        rows=rows(store, newest_runs, filters),
        # The run list's template needs these for searching and paging, which this page does not have.
        words=[],
        first=False,
        total=0,
        shown=0,
    )


def _latest_occurrence(failure: Failure, nightly: Sequence[NightlyResult]) -> CurrentFailure | None:
    """Returns the report of a failure, with its commits, from the last night in which it occurred."""
    for index, result in reversed([*enumerate(nightly)]):
        if any(seen.failure == failure for run in result.conclusive for seen in run.failures):
            reported = compare_results(result, nightly[:index], ()).failures
            return next((each for each in reported if failure in each.group.symptoms), None)
    return None


def _system_names(store: RunStore, nightly: Sequence[NightlyResult]) -> dict[str, str]:
    tested = [(run.tested.system, run.tested.name) for result in nightly for run in result.runs]
    with store.index() as index:
        return display_names([*index.system_names(), *tested])


def nightly_list(request: Request) -> Response:
    store: RunStore = request.app.state.store
    shown = grids(store.nightly_results(), MAX_RESULTS)
    return render(request, "nightly_list.html.j2", grids=shown, folder=str(store.nights))


def nightly_result(request: Request) -> Response:
    """Shows a result's summary, or its runs if a cell is selected or there is no summary yet."""
    store: RunStore = request.app.state.store
    folder = store.nightly_folder(request.path_params["night"])
    result, cell = read_result(folder), request.query_params.get("cell")
    runs = [run for run in result.runs if cell in (None, run.cell)]
    failing_first = sorted(runs, key=lambda run: (not run.failures, run.outcome == "valid"))
    has_summary = cell is None and (folder / "index.html").is_file()
    return render(
        request, "nightly_result.html.j2", night=result, cell=cell, runs=failing_first, has_summary=has_summary
    )


def nightly_summary(request: Request) -> Response:
    """Serves the stored index.html, with links that open outside its frame."""
    store: RunStore = request.app.state.store
    page = read_file(store.nightly_folder(request.path_params["night"]), "index.html")
    if page is None:
        raise NotFound("This nightly run has no summary yet.")
    html = page.replace(b"<a href=", b'<a target="_top" href=')
    return HTMLResponse(html, headers={"Content-Security-Policy": SUMMARY_POLICY})
