"""Opens pages in the system's Chromium with Playwright. Tests are skipped if there is none.

The `page` fixture is an empty page; `opened(browser, ...)` creates one with other options, such as a phone's width.
Both fail the test on a script error, a console error, or a request to another host, which is also blocked.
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

TIMEOUT_MS: Final = 120_000
"""Generous, because other tests may saturate the machine."""
_INTERRUPTED: Final = "net::ERR_NETWORK_CHANGED"
"""Chromium drops requests whenever another test adds or removes a network interface. Our scripts retry."""
_LOOPBACK_HOSTS: Final = ("127.0.0.1", "localhost", "::1")
_OPTIONS: Final = (
    "--disable-gpu",  # emulating a GPU is slower than drawing without one
    "--disable-software-rasterizer",
    "--no-sandbox",  # the sandbox refuses to run as root, which CI is
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE [::1]",
)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Module-scoped, because other tests cannot start an event loop while Playwright's is running."""
    chromium = shutil.which("chromium-headless-shell") or shutil.which("chromium")  # the latter is slower
    if chromium is None:
        pytest.skip("no Chromium is installed (Debian's package chromium-headless-shell)")
    from playwright.sync_api import expect, sync_playwright  # a late import, because conftest.py loads this module

    expect.set_options(timeout=TIMEOUT_MS)  # a context's default timeout does not apply to assertions
    with sync_playwright() as playwright:
        started = playwright.chromium.launch(executable_path=chromium, args=_OPTIONS, timeout=TIMEOUT_MS)
        yield started
        started.close()


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    with opened(browser) as empty:
        yield empty


@contextmanager
def opened(browser: Browser, **options: Any) -> Iterator[Page]:
    """An empty page. `options` are those of a browser context: viewport, color_scheme, permissions, ..."""
    problems: list[str] = []

    def refuse(route: Route) -> None:
        problems.append(f"request to another host: {route.request.url}")
        route.abort()

    def on_console(message: ConsoleMessage) -> None:
        if message.type == "error" and _INTERRUPTED not in message.text:
            problems.append(f"console: {message.text}")

    with browser.new_context(service_workers="block", **options) as context:
        steady(context)
        context.route(_is_external, refuse)
        context.set_default_timeout(TIMEOUT_MS)
        empty = context.new_page()
        empty.on("pageerror", lambda error: problems.append(f"a script failed: {error.stack or error}"))
        empty.on("console", on_console)
        empty.on("websocket", lambda opened: problems.append(opened.url) if _is_external(opened.url) else None)
        yield empty
    assert problems == []


def steady(context: BrowserContext) -> None:
    """Fetches pages, scripts and styles through Playwright, because nothing retries them if Chromium drops them.

    Requests made by scripts still go through the browser and its security rules.
    """
    from playwright.sync_api import Error

    def fetch(route: Route) -> None:
        with suppress(Error):  # the page may be closed meanwhile
            if route.request.resource_type in ("document", "script", "stylesheet"):
                route.fulfill(response=route.fetch(max_redirects=0))
            else:
                route.fallback()

    context.route(lambda url: urlsplit(url).hostname in _LOOPBACK_HOSTS, fetch)


def _is_external(url: str) -> bool:
    parts = urlsplit(url)
    return parts.scheme in ("http", "https", "ws", "wss") and parts.hostname not in _LOOPBACK_HOSTS
