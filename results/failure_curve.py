"""How likely a run's failure was from each of some moments on: pinpoint.json of its folder, and the same for people."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.errors import StoreError
from raftstorm.results.formats import why_unread
from raftstorm.results.store import write_atomically

FILE: Final = "pinpoint.json"
FORMAT: Final = 1
BAR: Final = 30
"""Characters, for a failure that always comes."""


class Point(msgspec.Struct, frozen=True):
    """From `at_s` on, with other chances, the failure came in `came` of `tries`."""

    at_s: float
    came: int
    tries: int

    @property
    def share(self) -> float:
        return self.came / self.tries if self.tries else 0.0

    def __str__(self) -> str:
        return f"{self.came} of {self.tries}"


class Step(msgspec.Struct, frozen=True):
    """Something decided between two moments: the failure is more likely from the second one on. The numbers are from
    tries that only had to confirm it."""

    before: Point
    after: Point
    chance: float
    """How likely such a rise, or a larger one, would be if nothing had happened."""
    events: tuple[str, ...] = ()
    """What the run recorded between them, or shortly before."""


class Curve(msgspec.Struct, frozen=True, kw_only=True):
    """Content of pinpoint.json. Times are run time, in seconds."""

    failure: str
    showed_s: float
    points: tuple[Point, ...]
    """In the order of their times."""
    step: Step | None = None
    answer: str
    """In a sentence or two."""
    complete: bool = True
    """False: somebody ended the search."""
    version: str = ""
    format: int = FORMAT


def save_curve(run: Path, curve: Curve) -> None:
    """Raises StoreError."""
    write_atomically(run / FILE, msgspec.json.format(msgspec.json.encode(curve), indent=1) + b"\n")


def read_curve(run: Path) -> Curve | None:
    """None: nobody has asked for it. Raises StoreError."""
    path = run / FILE
    if not path.exists():
        return None
    try:
        content = msgspec.json.decode(path.read_bytes(), type=dict[str, object])
        if why := why_unread(str(path), content.get("format"), FORMAT, content.get("version")):
            raise StoreError(why)
        return msgspec.convert(content, Curve)
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is not what raftstorm wrote: {error}.") from error


def render_curve(curve: Curve, width: int = 80) -> str:
    """For a terminal: a row for each moment, and the answer below."""
    rows = [_row(point, curve.step) for point in curve.points]
    head = f"{curve.failure}: it showed at {curve.showed_s:.3f} s"
    below = [curve.answer, *_events(curve.step)]
    told = [textwrap.fill(text, width, subsequent_indent="  " * (text != curve.answer)) for text in below]
    return "\n".join([head, "", f"{'from':>11}   it comes in", *rows, "", *told])


def _events(step: Step | None) -> Iterator[str]:
    if step is not None and not step.events:
        yield "Just then the run recorded no fault, no election and no start of a node: a message or a sync decided it."
    elif step is not None:
        yield f"What happened: {'; '.join(step.events)}."


def _row(point: Point, step: Step | None) -> str:
    mark = ">" if step is not None and point.at_s in (step.before.at_s, step.after.at_s) else " "
    return f"{mark}{point.at_s:8.3f} s   {point!s:<9}  {'█' * round(BAR * point.share)}".rstrip()
