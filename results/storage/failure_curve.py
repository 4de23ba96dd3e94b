"""The probability of a run's failure over time: read, write and print pinpoint.json."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.format_versions import unsupported_format
from raftstorm.results.storage.store import write_atomically

FILE: Final = "pinpoint.json"
FORMAT: Final = 1
BAR: Final = 30
"""The width of the bar for a probability of 1."""


class Point(msgspec.Struct, frozen=True):
    """One measurement: the failure occurred in `failed` out of `tries` simulations forked at time `at_s`."""

    at_s: float
    failed: int = msgspec.field(name="came")  # the documented key
    tries: int

    @property
    def share(self) -> float:
        return self.failed / self.tries if self.tries else 0.0

    def __str__(self) -> str:
        return f"{self.failed} of {self.tries}"


class Rise(msgspec.Struct, frozen=True):
    """A significant rise in the failure probability between two times, with the counts from the confirming sample."""

    before: Point
    after: Point
    chance: float
    """The p-value of the rise."""
    events: tuple[str, ...] = ()
    """The events recorded in the interval, or shortly before it."""


class Curve(msgspec.Struct, frozen=True, kw_only=True):
    """The content of pinpoint.json. Times are seconds since the start of the run."""

    failure: str
    showed_s: float
    points: tuple[Point, ...]
    step: Rise | None = None
    answer: str
    """The conclusion, in one sentence."""
    complete: bool = True
    """False if the search was interrupted or inconclusive."""
    version: str = ""
    format: int = FORMAT


def save_curve(run: Path, curve: Curve) -> None:
    write_atomically(run / FILE, msgspec.json.format(msgspec.json.encode(curve), indent=1) + b"\n")


def read_curve(run: Path) -> Curve | None:
    """Returns the stored curve, or None if `pinpoint` has not been run. Raises StoreError."""
    path = run / FILE
    if not path.exists():
        return None
    try:
        content = msgspec.json.decode(path.read_bytes(), type=dict[str, object])
        if why := unsupported_format(str(path), content.get("format"), FORMAT, content.get("version")):
            raise StoreError(why)
        return msgspec.convert(content, Curve)
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is corrupt: {error}.") from error


def render_curve(curve: Curve, width: int = 80) -> str:
    """Renders the curve as a bar chart for the terminal, followed by the conclusion."""
    rows = [_row(point, curve.step) for point in curve.points]
    head = f"{curve.failure}: detected at {curve.showed_s:.3f} s"
    below = [curve.answer, *_events(curve.step)]
    paragraphs = [textwrap.fill(text, width, subsequent_indent="" if text == curve.answer else "  ") for text in below]
    return "\n".join([head, "", f"{'fork at':>11}   failing forks", *rows, "", *paragraphs])


def _events(step: Rise | None) -> Iterator[str]:
    if step is not None and not step.events:
        yield "No fault, election or restart was recorded then, so a message or a disk sync was decisive."
    elif step is not None:
        yield f"What happened: {'; '.join(step.events)}."


def _row(point: Point, step: Rise | None) -> str:
    mark = ">" if step is not None and point.at_s in (step.before.at_s, step.after.at_s) else " "
    return f"{mark}{point.at_s:8.3f} s   {point!s:<9}  {'█' * round(BAR * point.share)}".rstrip()
