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
from raftstorm.results.storage.store import find
from raftstorm.results.views.compare import Section, load_compared_run
from raftstorm.results.views.compare import compare as compare_runs

MIN_WIDTH: Final = 16
GAP: Final = 2
MAX_ROWS: Final = 25


@click.command()
@click.argument("one", metavar="RUN")
@click.argument("other", metavar="RUN")
@results_option
@json_option
@debug_option
def compare(one: str, other: str, results: Path, as_json: bool) -> None:
    """Compare two runs side by side: verdicts, options, versions, latency and recovery.

    Identical values are omitted. Metrics that differ by 25 % or more are marked.
    """
    sides = [load_compared_run(find(results, run)) for run in (one, other)]
    sections = compare_runs(*sides)
    if as_json:
        echo_json({"runs": [side.name for side in sides], "parts": sections})
        return
    names = [side.name for side in sides]
    echo("\n\n".join(_table(section, names, shutil.get_terminal_size().columns) for section in sections))


def _table(section: Section, names: Sequence[str], terminal_width: int) -> str:
    shown = section.rows[:MAX_ROWS]
    cells = [[row.what, row.one, row.other, row.change_text] for row in shown]
    head = [section.heading, *names, "change"]
    if not any(change for *_, change in cells):
        head, cells = head[:-1], [others for *others, _ in cells]
    widths = _widths([head, *cells], terminal_width)
    headers, *rows = (_wrap(row, widths) for row in (head, *cells))
    table = tabulate(rows, headers=headers, disable_numparse=True)
    more = len(section.rows) - len(shown)
    return f"{table}\n... and {more} more (--json lists all)" if more else table


def _widths(rows: Sequence[Sequence[str]], terminal_width: int) -> list[int]:
    """Returns the width of each column. The two runs share the space equally, unless one of them needs less."""
    what, one, other, *change = (max(map(len, column)) for column in zip(*rows, strict=True))
    what = min(what, max(terminal_width // 3, MIN_WIDTH))
    spacing = GAP * (len(rows[0]) - 1) + GAP * len(rows[0])  # tabulate separates the columns, and also pads each
    available = max(terminal_width - what - sum(change) - spacing, 2 * MIN_WIDTH)
    half = available // 2
    return [what, min(one, max(half, available - other)), min(other, max(half, available - one)), *change]


def _wrap(row: Sequence[str], widths: Sequence[int]) -> list[str]:
    return ["\n".join(textwrap.wrap(cell, width)) for cell, width in zip(row, widths, strict=True)]
