"""Nights: a grid of cells by dates, and each night with what it told in the morning."""

from __future__ import annotations

from typing import Final

from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from raftstorm.harness.serve.rendering import rendered
from raftstorm.harness.serve.shelf import Missing, Shelf, content
from raftstorm.results.nightly.history import cell_histories
from raftstorm.results.nightly.reader import read_result

MOST_NIGHTS: Final = 60
MORNING_POLICY: Final = (
    "sandbox allow-top-navigation-by-user-activation; default-src 'none'; style-src 'unsafe-inline'; img-src data:; "
    "base-uri 'none'; frame-ancestors 'self'"
)


def nights(request: Request) -> Response:
    """The newest first."""
    shelf: Shelf = request.app.state.shelf
    newest = shelf.all_nights()[-MOST_NIGHTS:]
    lines = [line._replace(results=line.results[::-1]) for line in cell_histories(newest)]
    return rendered(request, "nights.html.j2", nights=newest[::-1], lines=lines, folder=str(shelf.nights))


def one_night(request: Request) -> Response:
    """All of its runs, or those of a cell; or, where nobody asks for runs, what it told in the morning."""
    shelf: Shelf = request.app.state.shelf
    folder = shelf.night(request.path_params["night"])
    night, cell = read_result(folder), request.query_params.get("cell")
    runs = [run for run in night.runs if cell in (None, run.cell)]
    failing_first = sorted(runs, key=lambda run: (not run.failures, run.outcome == "valid"))
    has_morning = cell is None and (folder / "index.html").is_file()
    return rendered(request, "night.html.j2", night=night, cell=cell, runs=failing_first, has_morning=has_morning)


def morning(request: Request) -> Response:
    """The night's own page. Its links open in the place of ours, not within the frame."""
    shelf: Shelf = request.app.state.shelf
    page = content(shelf.night(request.path_params["night"]), "index.html")
    if page is None:
        raise Missing("This night has not told anything yet.")
    whole = page.replace(b"<a href=", b'<a target="_top" href=')
    return HTMLResponse(whole, headers={"Content-Security-Policy": MORNING_POLICY})
