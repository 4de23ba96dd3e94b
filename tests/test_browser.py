"""The browser fixture detects script errors and requests to other hosts."""

from __future__ import annotations

import pytest
from playwright.sync_api import Browser, Page

from tests.browser import opened


def test_a_clean_page_passes(page: Page) -> None:
    page.set_content("<p>here</p><img src='data:image/gif;base64,R0lGODlhAQABAAAAACw='>")
    assert page.inner_text("p") == "here"


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("<script>nonsense()</script>", "nonsense is not defined"),
        ("<script>console.error('odd')</script>", "console: odd"),
        ("<img src='http://elsewhere.invalid/a.png'>", "request to another host: http://elsewhere.invalid/a.png"),
        ("<script>new WebSocket('ws://elsewhere.invalid/')</script>", "ws://elsewhere.invalid/"),
    ],
)
def test_a_problem_fails_the_test(content: str, problem: str, browser: Browser) -> None:
    with pytest.raises(AssertionError, match=problem):
        show(browser, content)


def show(browser: Browser, content: str) -> None:
    with opened(browser) as page:
        page.set_content(content)
        page.wait_for_load_state("networkidle")
