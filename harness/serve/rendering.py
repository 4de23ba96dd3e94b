"""Renders page templates. All values are escaped and stripped of control characters."""

from __future__ import annotations

import html
import re
from collections.abc import Sequence
from functools import cache, lru_cache
from pathlib import Path
from typing import Any, Final

from jinja2 import Environment
from markupsafe import Markup, escape
from starlette.requests import Request
from starlette.responses import HTMLResponse

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.harness.serve.run_store import page_of
from raftstorm.results.storage.sanitize import for_terminal
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views import report
from raftstorm.results.views.formatting import SYMBOLS
from raftstorm.results.views.template_cache import html_environment

HERE: Final = Path(__file__).parent
SHARED: Final = Path(report.__file__).parent / "shared"
"""The styles and timeline scripts shared with reports."""
MAX_TEXT: Final = 300
"""The maximum length of a text in a list, which shows two lines of it."""


def render(request: Request, template: str, status: int = 200, **values: Any) -> HTMLResponse:
    """Renders a template. Its variable `up` is the relative path to the site root."""
    up = "../" * (request.url.path.count("/") - 1)
    return HTMLResponse(_environment().get_template(template).render(up=up, **values), status)


@cache
def _environment() -> Environment:
    environment = html_environment(HERE / "templates")
    environment.filters |= {"plain": plain, "lines": for_terminal, "time": format_time, "invariant": invariant_title}
    environment.filters["page_of"] = page_of
    environment.globals |= {"symbols": SYMBOLS, "highlight": highlight, "plural": plural}
    return environment


def format_time(time: str) -> str:
    """Formats an ISO 8601 time as 2026-12-24 18:05."""
    return plain(time[:16].replace("T", " "), 16)


def highlight(text: str, words: Sequence[str]) -> Markup:
    """Escapes the text and marks the search terms in it."""
    text = plain(text, MAX_TEXT)
    if not words:
        return escape(text)
    parts, end = [], 0
    for found in _any_of(tuple(words)).finditer(text):
        parts.append(f"{html.escape(text[end : found.start()])}<mark>{html.escape(found[0])}</mark>")
        end = found.end()
    return Markup("".join([*parts, html.escape(text[end:])]))  # ten times faster than Markup.join


@lru_cache(16)
def _any_of(words: tuple[str, ...]) -> re.Pattern[str]:
    return re.compile("|".join(map(re.escape, sorted(words, key=len, reverse=True))), re.IGNORECASE)
