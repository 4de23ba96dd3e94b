"""An error in explaining costs only the explanation: never a verdict, an exit code, or another part of a view.

Each step of the analysis goes through `with_explanation`. The views contain each of their optional parts, and the
summary and the report fall back on bare_verdict.py. checkers/explaining.py does the same within a checker.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

from markupsafe import Markup

from raftstorm.checkers.explaining import log
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.untrusted_values import plain

T = TypeVar("T")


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


def contained_value(what: str, build: Callable[[], T], substitute: Callable[[str], T]) -> T:
    """Returns what `build` does. If it raises an error, `substitute` gets a line that says so, and gives the result.

    StoreError is passed on, because it is about the user's files, and the command reports it."""
    try:
        return build()
    except StoreError:
        raise
    except Exception as error:
        return substitute(error_line(what, error))


def with_explanation(
    verdict: dict[str, Any], what: str, explain: Callable[[dict[str, Any]], dict[str, Any]]
) -> dict[str, Any]:
    """Applies one step of the analysis to a verdict object. If it fails, the verdict only gains a remark."""
    return contained_value(what, lambda: explain(verdict), lambda line: with_remark(verdict, line))


def with_remark(verdict: dict[str, Any], *sentences: str) -> dict[str, Any]:
    remark = " ".join(filter(None, [verdict.get("remark"), *sentences]))
    return verdict | {"remark": remark} if remark else verdict


def contained_html(what: str, caller: Callable[[], str], markup: str = "<p>{}</p>") -> str:
    """The same for a template, as `{% call contained(what) %}`. The line takes the place of the block."""
    lines: list[str] = []
    with contained(what, lines.append):
        return caller()
    return Markup(markup).format(*lines)
