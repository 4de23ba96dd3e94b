"""The searchable list of runs. Filters are part of the URL, so that a search can be shared."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from starlette.requests import Request
from starlette.responses import Response

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.serve import request_params
from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_store import NotFound, RunStore, is_running
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.index import Entry, Filters
from raftstorm.results.index.query import terms
from raftstorm.results.storage.recorded_cluster import display_names

PAGE_SIZE: Final = 60


class Row(NamedTuple):
    run: Entry
    failures: Callable[[], list[tuple[str, ObservedFailure]]]
    """Returns, for each of the run's bugs, its title and the symptom that best matches the search."""
    running: bool


def run_list(request: Request) -> Response:
    """Renders the page, or only the table rows from offset `part` if that parameter is given."""
    store: RunStore = request.app.state.store
    filters = request_params.parse_filters(request.query_params)
    part = request.query_params.get("part", "")
    skip = int(part) if part.isdecimal() and len(part) < 10 else 0
    catching_up = not store.refresh()
    with store.index() as index:
        found = index.runs(filters, newest=PAGE_SIZE, skip=skip)[::-1]
        counts = index.counts(filters)
        choices = {} if part else index.choices()
        system_names = {} if part else display_names(index.system_names())
        is_empty = not found and not index.counts()
    return render(
        request,
        "rows.html.j2" if part else "runs.html.j2",
        rows=rows(store, found, filters),
        words=terms(filters.text),
        counts=counts,
        only={
            verdict.value: request_params.query_string(replace(filters, verdict=verdict.value)) for verdict in Verdict
        },
        total=counts.total(),
        shown=skip + len(found),
        first=skip == 0,
        more=request_params.query_string(filters, part=skip + len(found)),
        filters=filters,
        choices=choices,
        system_names=system_names,
        options=options,
        is_empty=is_empty,
        catching_up=catching_up,
        folder=str(store.runs),
    )


def rows(store: RunStore, found: Iterable[Entry], filters: Filters) -> list[Row]:
    words = terms(filters.text)
    return [Row(run, partial(_best_matches, run, words, filters), _is_running(store, run)) for run in found]


def _is_running(store: RunStore, run: Entry) -> bool:
    with suppress(NotFound):  # it may have been removed since the index was updated
        return run.verdict is None and is_running(store.locate(run.name))
    return False


def _best_matches(run: Entry, words: list[str], filters: Filters) -> list[tuple[str, ObservedFailure]]:
    def rank(seen: ObservedFailure) -> tuple[bool, int]:
        text = seen.text.lower()
        rule = filters.rule in (None, seen.failure.rule, seen.failure.kind)
        return not rule, -sum(word.lower() in text for word in words)

    by_bug: dict[int, ObservedFailure] = {}
    for symptom in sorted(run.failures, key=rank):
        by_bug.setdefault(symptom.group, symptom)
    titles = {each.group: each.title for each in reversed(run.failures)}  # the first symptom names a bug
    return [(titles[number], symptom) for number, symptom in by_bug.items()]


def options(choices: dict[str, list[str]], name: str, chosen: str | None) -> list[str]:
    """Lists a filter's options, including a selected value that no run has any more."""
    known = [*Verdict] if name == "verdict" else choices.get(name, [])
    return known if chosen is None or chosen in known else [chosen, *known]
