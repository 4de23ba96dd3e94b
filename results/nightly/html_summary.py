"""Renders index.html, a self-contained page with the failures, recent results and trends of a nightly run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.analysis.metrics import COSTS, FAILOVER
from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.artifacts import main_file
from raftstorm.results.nightly.bug_report import stored_bug_report
from raftstorm.results.nightly.comparison import Comparison
from raftstorm.results.nightly.history import cell_histories
from raftstorm.results.nightly.journal_entry import CellRun, format_counts
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.copy_box import SCRIPT_POLICY, copy_box
from raftstorm.results.views.event_lanes import event_lanes
from raftstorm.results.views.template_cache import html_environment

MAX_REASONS: Final = 200
RECENT_RESULTS: Final = 14
CHART_WIDTH: Final = 84
CHART_HEIGHT: Final = 22


class Trend(NamedTuple):
    title: str
    metric: str
    unit: str = ""
    scale: float = 1
    """It converts the metric to that unit."""


TIME_TRENDS: Final = (
    Trend("p50 latency", "p50 ms", " ms"),
    Trend("p99 latency", "p99 ms", " ms"),
    Trend("Failover time", FAILOVER, " ms", 1000),
)
COST_TRENDS: Final = tuple(Trend(f"{name.capitalize()} per operation", name) for name in COSTS)


class TrendPoint(NamedTuple):
    x: float
    y: float
    value: float
    result: NightlyResult


def render_html(
    result: NightlyResult, earlier: Sequence[NightlyResult], comparison: Comparison, copies: Mapping[str, str]
) -> bytes:
    """Renders the page. `copies` maps run directories to their copies under `failures/`."""
    environment = html_environment(Path(__file__).parent)
    recent = [*earlier, result][-RECENT_RESULTS:]
    measured = {name for run in result.runs for name in run.figures}
    columns = [*TIME_TRENDS, *(trend for trend in COST_TRENDS if trend.metric in measured)]
    page = environment.get_template("page.html.j2").render(
        result=result,
        comparison=comparison,
        event_lanes=event_lanes,
        links={run: link for run, copy in copies.items() if (link := main_file(result.folder, copy))},
        bug_reports={copy: stored_bug_report(result.folder / copy) for copy in copies.values()},
        copy_box=copy_box,
        script_policy=SCRIPT_POLICY,
        recent=recent,
        histories=dict(cell_histories(recent)),
        columns=columns,
        trends=_trends(recent, columns),
        width=CHART_WIDTH,
        height=CHART_HEIGHT,
        inconclusive=[run for run in result.runs if not run.has_verdict],
        max_reasons=MAX_REASONS,
        text=text_summary,
        format_counts=format_counts,
        plural=plural,
        plain=plain,
    )
    return page.encode("utf-8", "backslashreplace")


def _trends(results: Sequence[NightlyResult], columns: Sequence[Trend]) -> dict[str, list[list[TrendPoint]]]:
    """Returns each of these trends for each cell of the last result."""
    nights = [result.by_cell() for result in results]
    trends = {}
    for cell in nights[-1]:
        runs_per_night = [night.get(cell, []) for night in nights]
        trends[cell] = [_trend(results, runs_per_night, trend.metric, trend.scale) for trend in columns]
    return trends


def _trend(
    results: Sequence[NightlyResult], runs_per_night: Sequence[Sequence[CellRun]], metric: str, scale: float
) -> list[TrendPoint]:
    """Plots the median of a metric for one matrix cell across nightly runs.

    The y axis starts at zero to avoid exaggerating noise.
    """
    medians = {}
    for index, entries in enumerate(runs_per_night):
        if values := [run.figures[metric] for run in entries if run.has_verdict and metric in run.figures]:
            medians[index] = scale * median(values)
    top = max(medians.values(), default=0) or 1
    points = []
    for index, value in medians.items():
        share_of_width = index / (len(results) - 1) if len(results) > 1 else 1
        x = round(CHART_WIDTH * share_of_width, 1)
        y = round(CHART_HEIGHT * (1 - value / top), 1)  # in SVG, y grows downwards
        points.append(TrendPoint(x, y, value, results[index]))
    return points
