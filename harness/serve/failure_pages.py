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

from raftstorm.harness.errors import BadInput
from raftstorm.harness.search.bug_entries import BugEntry, bug_entries
from raftstorm.harness.search.search_store import list_searches, open_search
from raftstorm.harness.serve.night_grid import Summary, grids, summary_of
from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_list import rows
from raftstorm.harness.serve.run_store import NotFound, RunStore, read_file
from raftstorm.results.analysis.failure_signature import BugKey, Failure
from raftstorm.results.analysis.likeness import (
    is_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.bugs.bug_list import rank
from raftstorm.results.index import Filters
from raftstorm.results.index.bugs import BugHistory, bug_histories, find_bug
from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.comparison import CurrentFailure, compare_results
from raftstorm.results.nightly.reader import NightlyResult, read_result
from raftstorm.results.storage.recorded_cluster import display_names
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.views.contained import contained
from raftstorm.results.views.headings import by_heading

MAX_RUNS: Final = 200

MAX_RESULTS: Final = 60
SUMMARY_POLICY: Final = (
    "sandbox allow-top-navigation-by-user-activation; default-src 'none'; style-src 'unsafe-inline'; img-src data:; "
    "base-uri 'none'; frame-ancestors 'self'"
)


@dataclass
class SearchedBug:
    """A bug that searches have found, in one row with the other runs that showed it."""

    system: str
    searches: list[tuple[str, BugEntry]]
    """The name of each search with its description of the bug, newest first."""
    elsewhere: list[BugHistory] = field(default_factory=list)

    @property
    def entry(self) -> BugEntry:
        """The latest description that has a schedule, or else the latest one."""
        entries = [entry for _, entry in self.searches]
        return next((entry for entry in entries if entry.schedule is not None), entries[0])

    def has(self, failure: Failure) -> bool:
        return failure.key == msgspec.structs.replace(self.entry.group.primary, system=self.system).key


class LaterState(NamedTuple):
    label: str
    night: NightlyResult
    evidence: str = ""


def failure_list(request: Request) -> Response:
    """Lists each bug once, and if searches have found it, in their row."""
    store: RunStore = request.app.state.store
    catching_up = not store.refresh()
    nightly = store.nightly_results()
    errors: list[str] = []
    searched_bugs = _searched_bugs(store, errors.append)
    histories: list[BugHistory] = []
    summaries = [(night, summary_of(night)) for night in nightly]
    with contained("the failures of runs and nights", errors.append), store.index() as index:
        histories = bug_histories(index, nightly, (each for _, summary in summaries for each in summary.found))
    other_bugs = []
    for history in histories:
        same_bugs = [bug for bug in searched_bugs if bug.has(history.group.primary)]
        if same_bugs:
            same_bugs[0].elsewhere.append(history)
        else:
            other_bugs.append(history)
    return render(
        request,
        "failures.html.j2",
        searched=by_heading(
            searched_bugs, lambda bug: bug.entry.group, lambda bug: bug.system, lambda bug: bug.entry.schedule
        ),
        bugs=other_bugs,
        address=_address,
        system_names=_system_names(store, nightly),
        state_of=partial(_later_state, summaries),
        errors=errors,
        catching_up=catching_up,
    )


def _address(bug: BugHistory) -> str:
    """Returns the query string by which `failure_page` finds a bug."""
    fields = {name: part for name, part in msgspec.structs.asdict(bug.group.primary).items() if name != "id"}
    return urlencode({**fields, "kept_forms": bug.group.kept_forms}, doseq=True)


def _later_state(summaries: Sequence[tuple[NightlyResult, Summary]], bug: BugHistory) -> LaterState | None:
    """Returns what a night has said of a bug since it last occurred. That it is gone comes first."""
    later = [(night, summary) for night, summary in summaries if night.began >= bug.last_seen]
    primary = bug.group.primary
    for night, summary in later:
        for each in summary.missing:
            if not each.more and is_same(each.failure, primary):
                rates = f"it occurred in {Rate(each.seen, each.of)} before, and in {Rate(0, each.clean)} since"
                return LaterState("Gone", night, rates)
    for night, summary in later:
        if any(is_same(each.failure, primary) for each in summary.untested):
            return LaterState("No longer tested", night)
    return None


def _searched_bugs(store: RunStore, report: Callable[[str], object]) -> list[SearchedBug]:
    """Returns the bugs of the latest searches. Those with the same system and key share a row."""
    bugs: dict[BugKey, SearchedBug] = {}
    for folder in list_searches(store.searches)[:MAX_RESULTS]:
        with contained(f"the search {folder.name}", report), suppress(BadInput):
            search = open_search(folder)
            system = str(search.settings.options.get("system") or "raft")
            for entry in bug_entries(search, [*search.journal.read()]):
                row = bugs.setdefault(entry.group.key._replace(system=system), SearchedBug(system, []))
                row.searches.append((folder.name, entry))
    return sorted(
        bugs.values(), key=lambda bug: (bool(bug.entry.limit), rank(bug.entry.group.primary, bug.entry.schedule))
    )


def failure_page(request: Request) -> Response:
    store: RunStore = request.app.state.store
    fields: dict[str, Any] = {name: request.query_params.get(name, "") for name in Failure.__struct_fields__}
    fields |= {name: fields[name] == "True" for name in ("cannot_restart", "lost")}
    fields["forms"] = tuple(request.query_params.getlist("forms"))
    catching_up = not store.refresh()
    nightly = store.nightly_results()
    summaries = [(night, summary_of(night)) for night in nightly]
    with store.index() as index:
        histories = bug_histories(index, nightly, (each for _, summary in summaries for each in summary.found))
    bug = find_bug(histories, Failure(**fields), request.query_params.getlist("kept_forms"))
    if bug is None:
        raise NotFound("No run has shown this failure.")
    entries = {run.location: run.entry for run in reversed(bug.failed_runs) if run.entry}
    stored = [run.location for run in reversed(bug.failed_runs) if run.location]
    failure = bug.group.primary
    latest = _latest_account(bug, nightly)
    return render(
        request,
        "failure.html.j2",
        bug=bug,
        latest=latest,
        state=_later_state(summaries, bug),
        report=next(iter(stored), None),
        command=latest.command if latest else _replay_command(store, stored),
        of_nights=[*dict.fromkeys(name for name in stored if name not in entries)],
        catching_up=catching_up,
        text=text_summary,
        system_names=_system_names(store, nightly),
        rows=rows(store, [*entries.values()][:MAX_RUNS], Filters(rule=failure.rule or failure.kind)),
        # The run list's template needs these for searching and paging, which this page does not have.
        words=[],
        first=False,
        total=0,
        shown=0,
    )


def _replay_command(store: RunStore, locations: Sequence[str]) -> str:
    for location in locations:
        with suppress(NotFound):  # it may have been removed since the index was updated
            return replay_command(store.locate(location).path)
    return ""


def _latest_account(bug: BugHistory, nightly: Sequence[NightlyResult]) -> CurrentFailure | None:
    """Returns what the last night with this bug has reported about it. One that is running has no summary yet."""
    night = next((run.night for run in reversed(bug.failed_runs) if run.night), None)
    if night is None:
        return None
    earlier = [each for each in nightly if each.began < night.began]
    reported = summary_of(night).found or compare_results(night, earlier, ()).failures
    alike = [each for each in reported if is_same(bug.group, each.group)]
    return max(alike, key=lambda each: each.group.key == bug.group.key, default=None)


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
