"""The pages for nightly results: a grid of cells by date, and each result's summary and runs."""

from __future__ import annotations

from typing import Final

from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from raftstorm.harness.serve.rendering import rendered
from raftstorm.harness.serve.run_store import Missing, Shelf, content
from raftstorm.results.nightly.history import cell_histories
from raftstorm.results.nightly.reader import read_result

MOST_NIGHTS: Final = 60
MORNING_POLICY: Final = (
    "sandbox allow-top-navigation-by-user-activation; default-src 'none'; style-src 'unsafe-inline'; img-src data:; "
    "base-uri 'none'; frame-ancestors 'self'"
)


def nights(request: Request) -> Response:
    store: Shelf = request.app.state.store
    newest = store.all_nights()[-MOST_NIGHTS:]
    lines = [line._replace(results=line.results[::-1]) for line in cell_histories(newest)]
    return rendered(request, "nightly_list.html.j2", nights=newest[::-1], lines=lines, folder=str(store.nights))


def one_night(request: Request) -> Response:
    """Shows a result's summary, or its runs if a cell is selected or there is no summary yet."""
    store: Shelf = request.app.state.store
    folder = store.night(request.path_params["night"])
    night, cell = read_result(folder), request.query_params.get("cell")
    runs = [run for run in night.runs if cell in (None, run.cell)]
    failing_first = sorted(runs, key=lambda run: (not run.failures, run.outcome == "valid"))
    has_summary = cell is None and (folder / "index.html").is_file()
    return rendered(
        request, "nightly_result.html.j2", night=night, cell=cell, runs=failing_first, has_summary=has_summary
    )


def morning(request: Request) -> Response:
    """Serves the stored index.html, with links that open outside its frame."""
    store: Shelf = request.app.state.store
    page = content(store.night(request.path_params["night"]), "index.html")
    if page is None:
        raise Missing("This nightly run has no summary yet.")
    html = page.replace(b"<a href=", b'<a target="_top" href=')
    return HTMLResponse(html, headers={"Content-Security-Policy": MORNING_POLICY})
