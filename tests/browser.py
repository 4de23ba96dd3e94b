"""Pages in a real browser: Playwright with the Chromium that the system has. Tests skip where there is none.

The fixture `page` is an empty page; `opened(browser, ...)` makes one with options of its own, such as a phone's width.
Both fail the test if a script fails, if the console tells of an error, or if the page asks any host but this machine
for anything; such a request never leaves.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import pytest

if TYPE_CHECKING:
    from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Page, Route

PATIENCE_MS: Final = 120_000
"""Other tests may have the machine to themselves for a while."""
_INTERRUPTED: Final = "net::ERR_NETWORK_CHANGED"
"""Whenever an interface comes or goes, Chromium drops requests: other tests start containers. Scripts ask again."""
_OWN_HOSTS: Final = ("127.0.0.1", "localhost", "::1")
_OPTIONS: Final = (
    "--disable-gpu",  # there is none: to compute what it would draw takes longer than to draw
    "--disable-software-rasterizer",
    "--no-sandbox",  # which root cannot have, as in CI
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE [::1]",
)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """For a module and not for longer: while it is there, Playwright's event loop counts as running, and other tests
    could not start theirs."""
    chromium = shutil.which("chromium-headless-shell") or shutil.which("chromium")  # which computes twice as long
    if chromium is None:
        pytest.skip("no Chromium is installed (Debian's package chromium-headless-shell)")
    from playwright.sync_api import sync_playwright  # here, since every test run reads this module

    with sync_playwright() as playwright:
        started = playwright.chromium.launch(executable_path=chromium, args=_OPTIONS, timeout=PATIENCE_MS)
        yield started
        started.close()


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    with opened(browser) as empty:
        yield empty


@contextmanager
def opened(browser: Browser, **options: Any) -> Iterator[Page]:
    """An empty page. `options` are those of a browser context: viewport, color_scheme, permissions, ..."""
    troubles: list[str] = []

    def refuse(route: Route) -> None:
        troubles.append(f"asked another host: {route.request.url}")
        route.abort()

    def hear(said: ConsoleMessage) -> None:
        if said.type == "error" and _INTERRUPTED not in said.text:
            troubles.append(f"console: {said.text}")

    with browser.new_context(service_workers="block", **options) as context:
        steady(context)
        context.route(_leaves, refuse)
        context.set_default_timeout(PATIENCE_MS)
        empty = context.new_page()
        empty.on("pageerror", lambda error: troubles.append(f"a script failed: {error.stack or error}"))
        empty.on("console", hear)
        empty.on("websocket", lambda opened: troubles.append(opened.url) if _leaves(opened.url) else None)
        yield empty
    assert troubles == []


def steady(context: BrowserContext) -> None:
    """Has Playwright fetch pages, scripts and styles, which nobody asks for again if Chromium drops them. What scripts
    ask for is left to the browser and its rules."""
    from playwright.sync_api import Error

    def fetch(route: Route) -> None:
        with suppress(Error):  # the page may be closed meanwhile
            if route.request.resource_type in ("document", "script", "stylesheet"):
                route.fulfill(response=route.fetch(max_redirects=0))
            else:
                route.fallback()

    context.route(lambda url: urlsplit(url).hostname in _OWN_HOSTS, fetch)


def _leaves(url: str) -> bool:
    parts = urlsplit(url)
    return parts.scheme in ("http", "https", "ws", "wss") and parts.hostname not in _OWN_HOSTS
