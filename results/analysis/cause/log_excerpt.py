"""Chooses the lines of each log that a report shows for an anomaly, by what the run recorded and not by their wording.

They are the lines that name its key and value, those near its events whose template is rare, and a crash's output.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.servers.stack_traces import bounded, crash_output
from raftstorm.results.analysis.cause.disruptions import NEAR_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.log_messages import lines_naming, rare_lines
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, whole

MAX_NAMING: Final = 3
MAX_RARE: Final = 5
"""The limits for each log."""


def log_excerpt(anomaly: StoredAnomaly, cause: Cause, evidence: Evidence) -> tuple[Claim, ...]:
    """Returns whole lines, by log and in their order."""
    events = [*cause.events] or [claim for claim in cause.claims if claim.time is not None]
    cited = [*cause.claims, *events]
    operations = evidence.operations_at([*anomaly.operations, *(e.operation for e in events if e.operation)])
    end_ns = whole(anomaly.details.get("until")) or max((event.moment_ns for event in events), default=0)
    excerpt = []
    for log in sorted(evidence.logs):
        lines = evidence.log_lines(log)
        numbers = {claim.log_line for claim in cited if claim.node == log and claim.log_line}
        naming = lines_naming(operations, log, evidence)
        numbers.update(line.number for line in (*naming[: MAX_NAMING - 1], *naming[-1:]))
        moments = [event.moment_ns for event in events if event.node in (None, log.partition("/")[0])]
        if moments:
            rare = rare_lines(log, min(moments) - NEAR_NS, end_ns, evidence, near=moments)
            numbers.update(line.number for line in rare[:MAX_RARE])
        if anomaly.details.get("node") == log and "site" in anomaly.details:
            numbers.update(_crash_lines(anomaly, [line.text for line in lines]))
        chosen = (lines[number - 1] for number in sorted(numbers) if 0 < number <= len(lines))
        excerpt += [Claim(text=bounded(line.text), node=log, log_line=line.number) for line in chosen if line.text]
    return tuple(excerpt)


def _crash_lines(anomaly: StoredAnomaly, lines: Sequence[str]) -> Iterator[int]:
    bounds = [whole(number) or 1 for number in listing(anomaly.details.get("log_range"))]
    if len(bounds) == 2:
        yield from (bounds[0] + position for position in crash_output(lines[bounds[0] - 1 : bounds[1]]))
    elif number := whole(anomaly.details.get("line")):
        yield from (1 + position for position in crash_output(lines, start=number - 1))
