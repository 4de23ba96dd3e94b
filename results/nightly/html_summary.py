"""index.html of a night: one file that needs nothing else, readable on a phone and in the dark."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.comparison import Comparison
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_label
from raftstorm.results.report.values import plain
from raftstorm.results.templates import Compiled

MOST_REASONS: Final = 200


def render_html(night: NightlyResult, news: Comparison, kept: Mapping[str, str]) -> bytes:
    """`kept`: where folders of failing runs are, from that of the night, by their own."""
    environment = Environment(
        loader=FileSystemLoader(Path(__file__).parent),
        bytecode_cache=Compiled(),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    links = {run: _report(night.folder, place) for run, place in kept.items()}
    text = environment.get_template("page.html.j2").render(
        night=night,
        news=news,
        links={run: link for run, link in links.items() if link},
        cells=_cells(night.runs),
        came=[kind for kind in Outcome if any(run.came is kind for run in night.runs)],
        silent=[run for run in night.runs if run.came not in (Outcome.VALID, Outcome.INVALID)][:MOST_REASONS],
        versions=sorted({f"{run.tested.system} {version_label(run.tested) or ''}".strip() for run in night.runs}),
        tell=text_summary,
        plain=plain,
    )
    return text.encode("utf-8", "backslashreplace")


def _report(night: Path, place: str) -> str:
    """Its report, or the folder where there is none."""
    if (night / place / "report.html").is_file():
        return f"{place}/report.html"
    return f"{place}/"


def _cells(runs: Sequence[JournalEntry]) -> dict[str, Counter[Outcome]]:
    counts: dict[str, Counter[Outcome]] = {}
    for run in runs:
        counts.setdefault(run.cell, Counter())[run.came] += 1
    return counts
