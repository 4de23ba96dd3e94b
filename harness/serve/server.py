"""The web application's routes and error pages, and the server that runs it."""

from __future__ import annotations

import errno
import ipaddress
import secrets
import socket
from collections.abc import Callable, Collection
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.serve import live_page, run_page, search_pages
from raftstorm.harness.serve.access_control import Guard
from raftstorm.harness.serve.failure_pages import (
    failure_list,
    failure_page,
    nightly_list,
    nightly_result,
    nightly_summary,
)
from raftstorm.harness.serve.rendering import HERE, SHARED, render
from raftstorm.harness.serve.run_list import run_list
from raftstorm.harness.serve.run_page import compare_page, timelines
from raftstorm.harness.serve.run_store import NotFound, RunStore
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.views.contained import error_line

SHUTDOWN_TIMEOUT_S: Final = 1
"""Keeps shutdown short, since live pages never close their connections."""


def listen(host: str, port: int) -> socket.socket:
    try:
        family, *_, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
        return socket.create_server(address, family=family)
    except (OSError, UnicodeError, OverflowError) as error:
        if getattr(error, "errno", None) == errno.EADDRINUSE:
            raise CannotRun(f"Port {port} on {host} is in use: choose another one with --port.") from error
        raise CannotRun(f"Cannot listen on {host}, port {port}: {error}.") from error


def is_loopback(listener: socket.socket) -> bool:
    return ipaddress.ip_address(listener.getsockname()[0]).is_loopback


def serve(
    listener: socket.socket,
    store: RunStore,
    *,
    host: str,
    names: Collection[str],
    token: str | None,
    echo: Callable[[str], None],
) -> None:
    """Serves until Ctrl-C. Generates a token if none is given and other machines can connect."""
    if token is not None and not token.strip():
        raise BadInput("The token must not be empty.")
    if token is None and not is_loopback(listener):
        token = secrets.token_urlsafe(24)
    echo(f"{link(host, listener.getsockname()[1], token)}   (press Ctrl-C to stop)")
    app = application(store, names=names, own_names=[host, socket.gethostname()], token=token)
    config = uvicorn.Config(
        app,
        lifespan="off",
        ws="none",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        timeout_graceful_shutdown=SHUTDOWN_TIMEOUT_S,
    )
    with suppress(KeyboardInterrupt):
        uvicorn.Server(config).run(sockets=[listener])


def link(host: str, port: int, token: str | None) -> str:
    """Returns the URL to open. A wildcard address is replaced with the host name."""
    with suppress(ValueError):
        address = ipaddress.ip_address(host)
        host = socket.gethostname() if address.is_unspecified else f"[{host}]" if address.version == 6 else host
    return f"http://{host}:{port}/{'' if token is None else f'?token={token}'}"


def application(
    store: RunStore, *, names: Collection[str] = (), token: str | None = None, own_names: Collection[str] = ()
) -> ASGIApp:
    """The web application's routes and error pages."""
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
            Route("/nights/{night}/{page}.html", search_pages.nightly_search_page),
            Route("/searches/", search_pages.search_list),
            Route("/searches/{search}/", search_pages.search_page),
            *_run_routes("/runs/{list}/parts/{run}"),
            *_run_routes("/searches/{search}/runs/{run}"),
            *_run_routes("/nights/{night}/{directory}/{run}"),
            Mount("/static/shared", StaticFiles(directory=SHARED)),
            Mount("/static", StaticFiles(directory=HERE / "static")),
        ],
        exception_handlers={StoreError: _store_error, HTTPException: _http_error, Exception: _unexpected_error},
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
        Route(f"{prefix}/nodes/{{node}}/{{name}}.log", run_page.log),
        Route(f"{prefix}/comments", run_page.comments),
        Route(f"{prefix}/comments", run_page.post_comment, methods=["POST"]),
    ]


def _with_slash(request: Request) -> Response:
    """Adds the trailing slash that the page's relative links depend on."""
    return RedirectResponse(f"{request.url.path.rpartition('/')[2]}/", 301)


def _store_error(request: Request, error: Exception) -> Response:
    status = HTTPStatus.NOT_FOUND if isinstance(error, NotFound) else HTTPStatus.BAD_REQUEST
    return render(request, "error.html.j2", status, message=str(error))


def _unexpected_error(request: Request, error: Exception) -> Response:
    return render(request, "error.html.j2", HTTPStatus.INTERNAL_SERVER_ERROR, message=error_line("this page", error))


def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    message = "Page not found." if error.status_code == HTTPStatus.NOT_FOUND else f"{error.detail}."
    return render(request, "error.html.j2", error.status_code, message=message)
