"""Renders report.html, the self-contained report of a run or of a standalone history.

Each module prepares one section or diagram from the model of the run, and page.py fills the
templates. Everything that the templates draw can be read and printed without JavaScript. The scripts add the
tabs and the linked selection (workspace.js), the interactive timeline (explorer.js, history.js, operations.js), its
search (search.js), the log panel (logs.js), and the message diagram (messages.js). shared/ contains the timeline
widgets that `raftstorm serve` also uses.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raftstorm.results.views.report.page import render, render_history

__all__ = ["render", "render_history"]


def __getattr__(name: str) -> Any:
    """Imports Jinja only when a page is rendered, so that the formatting helpers load quickly."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raftstorm.results.views.report import page

    return getattr(page, name)
