"""The page of a search: its failures and warnings, what it tried and reached, and whether it still finds anything new.

It is rendered from the journal, so it also works for a search that is in progress or was killed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from math import ceil
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import best_known, tally
from raftstorm.harness.search.bug_entries import bug_entries, headings_of, not_seen_again
from raftstorm.harness.search.real.summary import add_up, avoided_in, item_rows, version_notice
from raftstorm.harness.search.real.survey_results import survey_table
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.totals import SearchTotals
from raftstorm.results.nightly.bug_report import stored_bug_report
from raftstorm.results.storage.sanitize import printable
from raftstorm.results.storage.store import write_atomically
from raftstorm.results.views import report
from raftstorm.results.views.copy_box import SCRIPT_POLICY, copy_box
from raftstorm.results.views.event_lanes import event_lanes
from raftstorm.results.views.template_cache import html_environment

PAGE: Final = "report.html"
WARNINGS: Final = "warnings.json"
"""The warnings are stored, because deriving them needs the system's code, which opening a search must not load."""
MAX_BARS: Final = 40
MAX_ROWS: Final = 200


def write_search_page(store: SearchStore, warnings: Sequence[str] | None = None) -> Path:
    """Writes the page. Without `warnings`, it shows the stored ones. Raises BadInput or StoreError."""
    if warnings is not None:
        write_atomically(store.folder / WARNINGS, msgspec.json.encode(warnings))
    write_atomically(store.folder / PAGE, render_search_page(store).encode())
    return store.folder / PAGE


def totals_of(outcomes: Sequence[FinishedRun]) -> SearchTotals:
    totals = SearchTotals()
    for outcome in outcomes:
        totals.add(outcome)
    return totals


def render_search_page(store: SearchStore, run_page: str | None = PAGE) -> str:
    """Returns a self-contained page. Links lead to `run_page` in a run's directory; None leaves them out."""
    outcomes = [*store.journal.read()]
    totals, novelty = totals_of(outcomes), _novelty(outcomes)  # a chart shows the novelty of the runs as bars
    environment = html_environment(Path(__file__).parent, Path(report.__file__).parent / "shared")
    environment.filters["text"] = lambda value: printable(str(value))
    rows = sorted(zip(outcomes, novelty, strict=True), key=lambda row: not row[0].unexpected)  # failures first
    runs_by_pattern: Counter[str] = Counter()
    for outcome in totals.expected:
        runs_by_pattern.update({finding.failure.pattern for finding in outcome.covered})
    runs_per_bar = ceil(len(novelty) / MAX_BARS) or 1
    return environment.get_template("search_page.html.j2").render(
        store=store,
        totals=totals,
        headings=lambda: headings_of(bug_entries(store, outcomes)),
        not_seen_again=lambda: not_seen_again(store, outcomes),
        bug_report=lambda run: copy_box("Bug report in Markdown", stored_bug_report(store.kept_run(run))),
        script_policy=SCRIPT_POLICY,
        survey_table=lambda: survey_table(store, outcomes),
        scenarios=best_known(play for run in outcomes for play in run.scenarios),
        tally=tally,
        expected=runs_by_pattern,
        avoided=avoided_in(outcomes),
        warnings=_stored_warnings(store),
        reached=add_up(totals.real) if totals.real else None,
        items=item_rows(totals.real),
        wall_s=sum(
            outcome.seconds or (outcome.main_phase.seconds if outcome.main_phase else 0.0) for outcome in outcomes
        ),
        version_notice=version_notice(totals.real),
        tried=_tried(outcomes),
        bars=[sum(novelty[start : start + runs_per_bar]) for start in range(0, len(novelty), runs_per_bar)],
        runs_per_bar=runs_per_bar,
        last_new=max((position for position, new in enumerate(novelty, start=1) if new), default=0),
        rows=rows[:MAX_ROWS],
        run_page=run_page,
        plural=plural,
        event_lanes=event_lanes,
    )


def _stored_warnings(store: SearchStore) -> list[str]:
    with suppress(OSError, msgspec.MsgspecError):
        return msgspec.json.decode((store.folder / WARNINGS).read_bytes(), type=list[str])
    return []


def _tried(outcomes: Sequence[FinishedRun]) -> dict[str, Counter[str]]:
    """Counts the runs that used each workload and each setting that the search chose."""
    tried = {}
    for title, key in (("Workloads", "workload"), ("Load shapes", "load-shape"), ("Server settings", "param")):
        choices = (outcome.choices.get(key) for outcome in outcomes)
        if counts := Counter(str(each) for chosen in choices if isinstance(chosen, list) for each in chosen):
            tried[title] = counts
    return tried


def _novelty(outcomes: Sequence[FinishedRun]) -> list[int]:
    """Returns how many events each run was the first to see. In the simulator, cluster states take their place."""
    seen: set[object] = set()
    counts = []
    for outcome in outcomes:
        before = len(seen)
        seen.update(outcome.main_phase.events if outcome.main_phase else (state for state, _ in outcome.states))
        counts.append(len(seen) - before)
    return counts
