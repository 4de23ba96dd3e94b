"""The morning text: what a night has found, on a screen at most, the most urgent first."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from raftstorm.results.failure import Failure
from raftstorm.results.figures import THROUGHPUT
from raftstorm.results.nightly.comparison import AbsentFailure, Comparison, CurrentFailure, Status
from raftstorm.results.nightly.journal_entry import Outcome
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.regressions import Regression
from raftstorm.results.nightly.versions import version_label
from raftstorm.results.report.values import plain

MOST_FOUND: Final = 10
MOST_MISSING: Final = 4
MOST_SLOWER: Final = 4
MOST_COMMANDS: Final = 3
"""Together with the sentences they fit on 24 lines."""
WIDEST: Final = 60


class Row(NamedTuple):
    word: str
    what: str
    often: str
    rest: str = ""


def render_text(night: NightlyResult, news: Comparison) -> str:
    """Lines for a terminal, without the last line's end."""
    lines = [*_sentences(night, news), *_table(_rows(night, news))]
    return "\n".join([*lines, *_commands([one for one in news.found if not one.expected])])


def _sentences(night: NightlyResult, news: Comparison) -> Iterable[str]:
    if night.canary and not canary_found(night):
        yield f"The canary was not found in {runs(len(night.canary))}: this night could not have found much."
    if not night.runs:
        yield "No run was made."
    elif not night.judged:
        yield "No run says anything."
    elif not news.found:
        yield f"Nothing failed in {runs(len(night.judged))}."


def canary_found(night: NightlyResult) -> bool:
    return any(run.came is Outcome.INVALID for run in night.canary)


def _rows(night: NightlyResult, news: Comparison) -> list[Row]:
    found = [Row(one.word, f"{what(one.failure, news)}, {where(one.cells)}", *count(one)) for one in news.found]
    missing = [Row(gone(one), what(one.failure, news), absent(one)) for one in news.missing]
    slower = [Row("SLOWER", figure(one, news.slower), difference(one)) for one in news.slower]
    return [
        *_first(found, MOST_FOUND),
        *_first(missing, MOST_MISSING),
        *_first(slower, MOST_SLOWER),
        *_silent(night),
    ]


def _first(rows: Sequence[Row], most: int) -> list[Row]:
    if len(rows) <= most:
        return [*rows]
    return [*rows[: most - 1], Row("", f"and {len(rows) - most + 1} more, in index.html", "")]


def _silent(night: NightlyResult) -> list[Row]:
    """Runs that say nothing are no news, and are not hidden."""
    came = Counter(run.came for run in night.runs if run.came not in (Outcome.VALID, Outcome.INVALID))
    if not came:
        return []
    each = ", ".join(f"{number} {kind}" for kind, number in came.most_common() if kind is not Outcome.UNKNOWN)
    return [Row("UNKNOWN", "runs that say nothing", f"{came.total()} of {len(night.runs)}", each)]


def _table(rows: Sequence[Row]) -> list[str]:
    """Only counts with something behind them make that column wider."""
    words, whats = (max((len(row[place]) for row in rows), default=0) for place in (0, 1))
    counts = max((len(row.often) for row in rows if row.rest), default=0)
    return [
        f"{row.word:<{words}}  {row.what:<{whats}}   {row.often:<{counts if row.rest else 0}}   {row.rest}".rstrip()
        for row in rows
    ]


def _commands(found: Sequence[CurrentFailure]) -> list[str]:
    """What repeats the most urgent ones."""
    told = [one for one in found if one.command][:MOST_COMMANDS]
    return [f"replay{f' {words(one.failure)}' if len(told) > 1 else ''}{_story(one)}: {one.command}" for one in told]


def _story(found: CurrentFailure) -> str:
    return "" if found.story is None else f" ({plain(found.story, WIDEST)})"


def words(failure: Failure) -> str:
    """stale read; "votes are kept" broken"""
    said = plain(failure.rule or failure.kind, WIDEST).replace("-", " ")
    return f'"{said}" broken' if failure.rule else said


def what(failure: Failure, news: Comparison) -> str:
    """With what tells it from others that are called the same."""
    failures = [one.failure for one in news.found] + [one.failure for one in news.missing]
    told = Counter(map(words, failures))
    more = failure.workload or failure.checker
    return f"{words(failure)} ({plain(more, 30)})" if told[words(failure)] > 1 else words(failure)


def where(cells: Sequence[str]) -> str:
    """reads/clock; reads (3 cells); 5 cells"""
    if len(cells) == 1:
        return plain(cells[0], WIDEST)
    tables = {cell.partition("/")[0] for cell in cells}
    return f"{plain(min(tables), WIDEST)} ({len(cells)} cells)" if len(tables) == 1 else f"{len(cells)} cells"


def count(found: CurrentFailure) -> tuple[str, str]:
    """How often, and since when."""
    return f"{found.seen} of {found.of}", f"{since(found)}{', expected' if found.expected else ''}"


def since(found: CurrentFailure) -> str:
    version = version_label(found.since)
    if found.word is Status.FOUND:
        return "nobody had looked there before"
    if found.word is Status.RARE:
        return "first seen, " + (f"{version} was tested before" if version else "nobody knows which version")
    if version is None or found.before is None:
        return f"since {day(found.first_seen)}"
    again = "again " if found.word is Status.BACK else ""
    number = found.commits
    commits = "" if number is None else f" ({number} commit{'' if number == 1 else 's'})"
    return f"{again}since {plain(version, 40)}{commits}"


def gone(missing: AbsentFailure) -> str:
    return "GONE?" if missing.more else "GONE"


def absent(missing: AbsentFailure) -> str:
    more = f": {missing.more:,} more runs" if missing.more else ""
    return f"{missing.seen} of {missing.of} before, 0 of {missing.clean} now{more}"


def figure(one: Regression, others: Sequence[Regression]) -> str:
    """first write after kill; with its cell if others have it too"""
    said = f"{one.figure.removesuffix(' ms')} latency" if one.figure.endswith(" ms") else one.figure
    same = sum(other.figure == one.figure for other in others)
    return f"{plain(said, WIDEST)}, {plain(one.cell, WIDEST)}" if same > 1 else plain(said, WIDEST)


def difference(one: Regression) -> str:
    unit = "ms" if one.figure.endswith(" ms") else "answers/s" if one.figure == THROUGHPUT else "s"
    return f"{_rounded(one.old)} -> {_rounded(one.new)} {unit}   ({one.pairs} pairs)"


def _rounded(value: float) -> str:
    """0.38, 1.7, 67, 2,100"""
    return f"{value:.2g}" if value < 99.5 else f"{float(f'{value:.2g}'):,.0f}"


def runs(number: int) -> str:
    return f"{number:,} run{'' if number == 1 else 's'}"


def day(moment: str) -> str:
    """2 December"""
    try:
        at = datetime.fromisoformat(moment)
    except ValueError:
        return plain(moment, 30) or "an unknown day"
    return f"{at.day} {at:%B}"
