"""The rows of a comparison, with the relative change between two measurements."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

import msgspec

NOTABLE_RATIO: Final = 1.25
"""Measurements always differ somewhat, so a change is marked only from this ratio on."""
NOTHING: Final = "–"


class Tone(StrEnum):
    SAME = ""
    BETTER = "better"
    """The second run is better."""
    WORSE = "worse"
    OTHER = "other"
    """The values differ, but neither is better."""


class Row(msgspec.Struct, frozen=True):
    what: str
    one: str
    other: str
    change: str = ""
    """The change from the first run to the second, such as "-81 %" or "× 3.4"."""
    tone: Tone = Tone.SAME
    began_s: tuple[float, float] | None = None
    """For a fault that both runs have, its start time in each."""

    @property
    def change_text(self) -> str:
        """The change in words, such as "81 % lower (better)"."""
        direction = {"+": "higher", "-": "lower"}.get(self.change[:1])
        text = f"{self.change[1:]} {direction}" if direction else self.change
        return f"{text} ({self.tone})" if self.tone in (Tone.BETTER, Tone.WORSE) else text


def text_row(what: str, values: tuple[str, str]) -> Row:
    one, other = values
    return Row(what, one or NOTHING, other or NOTHING, tone=Tone.SAME if one == other else Tone.OTHER)


def metric_row(what: str, values: tuple[float | None, float | None], unit: str, *, more_is_better: bool = False) -> Row:
    one, other = values
    shown_one, shown_other = (NOTHING if value is None else _format_value(value, unit) for value in values)
    if one is None or other is None or min(one, other) <= 0:
        return Row(what, shown_one, shown_other)
    ratio = other / one
    worse = (1 / ratio if more_is_better else ratio) >= NOTABLE_RATIO
    better = (ratio if more_is_better else 1 / ratio) >= NOTABLE_RATIO
    tone = Tone.WORSE if worse else Tone.BETTER if better else Tone.SAME
    return Row(what, shown_one, shown_other, _change(ratio), tone)


def _format_value(value: float, unit: str) -> str:
    """Formats a value with three significant digits."""
    return f"{float(f'{value:.3g}'):,.10g} {unit}".rstrip()


def _change(ratio: float) -> str:
    """Formats a ratio as a relative change such as "+12 %" or "× 3.4", or as an empty string if it rounds to
    no change.
    """
    if ratio >= 2:
        return f"× {ratio:.2g}" if ratio < 100 else f"× {ratio:,.0f}"
    percent = round(100 * (ratio - 1))
    return f"{percent:+d} %" if percent else ""
