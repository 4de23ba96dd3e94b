"""Renders summary.md, the nightly summary that CI systems show on the page of a job."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.nightly.comparison import Comparison, CurrentFailure
from raftstorm.results.nightly.journal_entry import format_counts
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.storage.plural import plural
from raftstorm.results.storage.sanitize import encodable, for_terminal

MAX_DETAILED: Final = 20
_MARKUP: Final = re.compile(r"[\\`*_\[\]<>|#~&$@]|:(?=//)")


def render_markdown(result: NightlyResult, comparison: Comparison) -> bytes:
    blocks = [f"## raftstorm nightly: {text_summary.headline(result, comparison)}", f"{format_counts(result.runs)}."]
    if gaps := result.coverage_gaps():
        blocks.append(f"**Not fully checked:** {_escape('; '.join(gaps))}.")
    if uncovered := result.uncovered_assertions(MAX_DETAILED):
        blocks.append(f"**Coverage:** {_escape(uncovered)}")
    sections = (*text_summary.summary_rows(comparison), map(text_summary.reproduction_row, result.reproductions()))
    if rows := [row for section in sections for row in section]:
        table = [("Status", "What and where", "Result", "Origin"), ("---",) * 4, *rows]
        blocks.append("\n".join(f"| {' | '.join(map(_escape, row))} |" for row in table))
    if unmatched := text_summary.unmatched_patterns(comparison):
        blocks.append(_escape(unmatched))
    for failure in comparison.failures[:MAX_DETAILED]:
        blocks += _failure_blocks(result, comparison, failure)
    if skipped := text_summary.skip_reasons(result):
        blocks += ["### Skipped cells", "\n".join(f"- {_escape(f'{cells}: {reason}')}" for cells, reason in skipped)]
    if reasons := text_summary.inconclusive_reasons(result)[:MAX_DETAILED]:
        items = (f"- {plural(count, 'run')} of {_escape(reason)}" for reason, count in reasons)
        blocks += ["### Inconclusive runs", "\n".join(items)]
    return encodable(for_terminal("\n\n".join(blocks)) + "\n").encode()


def _failure_blocks(result: NightlyResult, comparison: Comparison, failure: CurrentFailure) -> Iterator[str]:
    yield f"### {failure.status}: {_escape(text_summary.title(failure.failure, comparison))}"
    facts = {
        "Anomaly": failure.text if failure.text != failure.cause else None,
        "Cause": failure.cause or "not determined",
        "Evidence": text_summary.evidence(failure),
        "Bisection": failure.bisection and text_summary.describe_bisection(failure.bisection),
        "Shrunk to": failure.shrunk_size,
        "Artifact": failure.artifact and str(portable_path(result.folder / failure.artifact)),
    }
    yield "\n".join(f"- **{label}:** {_escape(text)}" for label, text in facts.items() if text)
    if location := text_summary.replay_location(failure):
        yield f"Replay{location}:"
    fence = "`" * max(3, 1 + max(map(len, re.findall("`+", failure.command)), default=0))
    yield f"{fence}sh\n{failure.command}\n{fence}"


def _escape(text: str) -> str:
    """Makes text from the system under test safe to embed in one line of Markdown."""
    return _MARKUP.sub(r"\\\g<0>", " ".join(text.split()))
