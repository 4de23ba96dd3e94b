"""The list of searches, and the page of each."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from raftstorm.harness.errors import BadInput
from raftstorm.harness.search.bug_entries import bug_entries, headings_of
from raftstorm.harness.search.search_page import render_search_page, totals_of
from raftstorm.harness.search.search_store import list_searches, open_search
from raftstorm.harness.serve.failure_pages import SUMMARY_POLICY
from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_store import NotFound, RunStore, read_file
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.views.contained import contained
from raftstorm.results.views.copy_box import SCRIPT_POLICY

MAX_SEARCHES: Final = 60
SEARCH_POLICY: Final = (
    f"default-src 'none'; {SCRIPT_POLICY}; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'"
)


def search_list(request: Request) -> Response:
    store: RunStore = request.app.state.store
    searches, errors = [], list[str]()
    for folder in list_searches(store.searches)[:MAX_SEARCHES]:
        with contained(f"the search {folder.name}", errors.append), suppress(BadInput):
            search = open_search(folder)
            outcomes = [*search.journal.read()]
            titles = [heading.example.group.title for heading in headings_of(bug_entries(search, outcomes))]
            searches.append((folder.name, search.settings.options.get("system") or "raft", totals_of(outcomes), titles))
    return render(request, "searches.html.j2", searches=searches, errors=errors, folder=str(store.searches))


def search_page(request: Request) -> Response:
    store: RunStore = request.app.state.store
    try:
        page = render_search_page(open_search(store.search_folder(request.path_params["search"])), run_page="")
    except BadInput as error:
        raise StoreError(str(error)) from error
    return HTMLResponse(page, headers={"Content-Security-Policy": SEARCH_POLICY})


def nightly_search_page(request: Request) -> Response:
    """Serves the page that a night has stored for a search cell. It may come from anywhere, so it is sandboxed."""
    store: RunStore = request.app.state.store
    page = read_file(store.nightly_folder(request.path_params["night"]), f"{request.path_params['page']}.html")
    if page is None:
        raise NotFound("This nightly run has no such page.")
    return HTMLResponse(page, headers={"Content-Security-Policy": SUMMARY_POLICY})
