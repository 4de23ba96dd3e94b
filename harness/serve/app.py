"""The web application's routes and error pages."""

from __future__ import annotations

from collections.abc import Collection
from http import HTTPStatus

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from raftstorm.harness.serve import live_page, run_page
from raftstorm.harness.serve.access_control import Guard
from raftstorm.harness.serve.compare_page import compare_page, timelines
from raftstorm.harness.serve.failure_pages import failure_list, failure_page
from raftstorm.harness.serve.nightly_pages import nightly_list, nightly_result, nightly_summary
from raftstorm.harness.serve.rendering import HERE, SHARED, render
from raftstorm.harness.serve.run_list import run_list
from raftstorm.harness.serve.run_store import NotFound, RunStore
from raftstorm.results.storage.errors import StoreError


def application(
    store: RunStore, *, names: Collection[str] = (), token: str | None = None, own_names: Collection[str] = ()
) -> ASGIApp:
    app = Starlette(
        routes=[
            Route("/", run_list),
            Route("/compare", compare_page),
            Route("/compare/courses", timelines),
            *_run_routes("/runs/{run}"),
            Route("/failures/", failure_list),
            Route("/failures/one", failure_page),
            Route("/nights/", nightly_list),
            Route("/nights/{night}/", nightly_result),
            Route("/nights/{night}/index.html", nightly_summary),
            *_run_routes("/nights/{night}/{directory}/{run}"),
            Mount("/static/shared", StaticFiles(directory=SHARED)),
            Mount("/static", StaticFiles(directory=HERE / "static")),
        ],
        exception_handlers={StoreError: _store_error, HTTPException: _http_error},
    )
    app.router.redirect_slashes = False  # Starlette's redirect is absolute, which breaks behind a proxy
    app.state.store = store
    return Guard(app, names=names, token=token, own_names=own_names)


def _run_routes(prefix: str) -> list[Route]:
    return [
        Route(prefix, _with_slash),
        Route(f"{prefix}/", live_page.live_or_finished_run),
        Route(f"{prefix}/events", live_page.events),
        Route(f"{prefix}/report.html", run_page.report),
        Route(f"{prefix}/comments", run_page.comments),
        Route(f"{prefix}/comments", run_page.post_comment, methods=["POST"]),
    ]


def _with_slash(request: Request) -> Response:
    """Adds the trailing slash that the page's relative links depend on."""
    return RedirectResponse(f"{request.url.path.rpartition('/')[2]}/", 301)


def _store_error(request: Request, error: Exception) -> Response:
    status = HTTPStatus.NOT_FOUND if isinstance(error, NotFound) else HTTPStatus.BAD_REQUEST
    return render(request, "error.html.j2", status, message=str(error))


def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    message = "Page not found." if error.status_code == HTTPStatus.NOT_FOUND else f"{error.detail}."
    return render(request, "error.html.j2", error.status_code, message=message)
