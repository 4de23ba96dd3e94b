"""`raftstorm compare`: shows the differences between two runs."""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click
from tabulate import tabulate

from raftstorm.harness.cli.options import debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.results.compare import Part, Row, read_side
from raftstorm.results.compare import compare as compared
from raftstorm.results.compare.rows import Tone
from raftstorm.results.store import find

NARROWEST: Final = 16
GAP: Final = 2
MOST_ROWS: Final = 25
MARKS: Final = {Tone.WORSE: "worse", Tone.BETTER: "better"}


@click.command()
@click.argument("one", metavar="RUN")
@click.argument("other", metavar="RUN")
@results_option
@json_option
@debug_option
def compare(one: str, other: str, results: Path, as_json: bool, debug: bool) -> None:
    """Compare two runs side by side: verdicts, options, versions, latency and recovery.

    Identical values are omitted. Figures that differ by 25 % or more are marked.
    """
    sides = [read_side(find(results, run)) for run in (one, other)]
    parts = compared(*sides)
    if as_json:
        echo_json({"runs": [side.name for side in sides], "parts": parts})
        return
    names = [side.name for side in sides]
    echo("\n\n".join(_table(part, names, shutil.get_terminal_size().columns) for part in parts))


def _table(part: Part, names: Sequence[str], columns: int) -> str:
    shown = part.rows[:MOST_ROWS]
    cells = [[row.what, row.one, row.other, _change(row)] for row in shown]
    head = [part.heading, *names, "change"]
    if not any(change for *_, change in cells):
        head, cells = head[:-1], [others for *others, _ in cells]
    wrapped = [_wrapped(row, _widths([head, *cells], columns)) for row in cells]
    table = tabulate(wrapped, headers=head, disable_numparse=True)
    more = len(part.rows) - len(shown)
    return f"{table}\n... and {more} more (--json has all)" if more else table


def _change(row: Row) -> str:
    return " ".join(part for part in (row.change, MARKS.get(row.tone, "")) if part)


def _widths(rows: Sequence[Sequence[str]], columns: int) -> list[int]:
    """Splits the width evenly between the runs; either may use space that the other does not need."""
    what, one, other, *change = (max(map(len, column)) for column in zip(*rows, strict=True))
    what = min(what, max(columns // 3, NARROWEST))
    available = max(columns - what - sum(change) - GAP * (len(rows[0]) - 1), 2 * NARROWEST)
    half = available // 2
    return [what, min(one, max(half, available - other)), min(other, max(half, available - one)), *change]


def _wrapped(row: Sequence[str], widths: Sequence[int]) -> list[str]:
    return ["\n".join(textwrap.wrap(cell, width)) for cell, width in zip(row, widths, strict=True)]
