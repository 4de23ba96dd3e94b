"""Keeps an error in one part of a view, such as the entry of one failure, from costing the other parts."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from markupsafe import Markup

from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.untrusted_values import plain

log: Final = logging.getLogger("raftstorm.contained")
log.addHandler(logging.NullHandler())


def error_line(what: str, error: Exception) -> str:
    """Logs the error, and returns one line with enough to report it as a bug."""
    log.warning("%s failed", what, exc_info=error)
    frame = traceback.extract_tb(error.__traceback__)[-1]
    message = plain(mask(f"{type(error).__name__}: {error}"), 300).rstrip(".")
    return f"raftstorm could not show {plain(what, 200)}: {message} ({Path(frame.filename).name}:{frame.lineno})."


@contextmanager
def contained(what: str, report: Callable[[str], object]) -> Iterator[None]:
    """If the block raises an error, the rest of it is skipped, and `report` gets a line that says so."""
    try:
        yield
    except Exception as error:
        report(error_line(what, error))


def contained_html(what: str, caller: Callable[[], str], markup: str = "<p>{}</p>") -> str:
    """The same for a template, as `{% call contained(what) %}`. The line takes the place of the block."""
    lines: list[str] = []
    with contained(what, lines.append):
        return caller()
    return Markup(markup).format(*lines)
