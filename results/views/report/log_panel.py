"""Merges the logs of a run into columns for the panel beside the timeline (logs.js). Times are in microseconds."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any, Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.logs.clocks import UNBOUNDED_NS, Clock
from raftstorm.results.model.logs.excerpts import LINE_COST, Moment, read_excerpt
from raftstorm.results.model.logs.lines import ARRIVAL_NS, DISORDER_NS, WARNING, Line
from raftstorm.results.model.run_data import Log, RunData
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.untrusted_values import microseconds, plain
from raftstorm.results.views.report.anomalies import AnomalyView

BUDGET_BYTES: Final = 1_500_000
"""The limit for all logs together. What a small log does not need goes to the larger ones."""
MAX_CHARACTERS: Final = 2000
MAX_MOMENTS: Final = 40
ANOMALY_WEIGHT, FAULT_WEIGHT = 1, 4
"""A line's distance from a moment is multiplied by this, so more lines are kept around anomalies."""
PLAIN, WARNS, OMITTED = range(3)
"""The kinds of row: an ordinary line, a warning or an error, and a notice of omitted lines."""
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*m")
_JSON_MESSAGE: Final = re.compile(r'"(?:msg|message)": ?"')


class _Row(NamedTuple):
    source: int
    """The position of its log in `RunData.logs`."""
    line: Line
    kind: int
    sort_time: int = 0


def log_panel(
    data: RunData, views: Sequence[AnomalyView], causes: Sequence[Cause], faults: Sequence[Fault] = ()
) -> dict[str, Any]:
    """Returns the lines in order of time. Those of logs without timestamps come last."""
    moments = _moments(faults, views, causes)
    claims = [claim for cause in causes for claim in (*cause.claims, *cause.account, *cause.excerpt)]
    rows: list[_Row] = []
    notes: dict[str, list[str]] = {}
    bytes_left = BUDGET_BYTES
    by_size = sorted(enumerate(data.logs), key=lambda each: each[1].size)
    for logs_read, (source, log) in enumerate(by_size):
        share = bytes_left // (len(data.logs) - logs_read)
        clock = data.model.clock(log.node, log.name)
        quoted = [claim.log_line for claim in claims if claim.node == log.name and claim.log_line]
        try:
            timed, count = read_excerpt(log.path, clock, share, moments, quoted)
        except OSError as error:
            notes.setdefault(f"the log cannot be read: {error.strerror}", []).append(log.name)
            continue
        bytes_left -= sum(len(line.text) + LINE_COST for line in timed.lines)
        rows += _with_sort_times([*_rows(source, log, timed.lines, count)])
        for note in _notes(timed.lines, count, timed.zone_ns, clock):
            notes.setdefault(note, []).append(log.name)
    rows.sort(key=lambda row: (row.sort_time, row.source))
    return {
        "sources": [
            {"name": plain(log.name, 60), "file": plain(log.file, 160), "server": log.node is not None}
            for log in data.logs
        ],
        "notes": [plain(f"{', '.join(sorted(names))}: {note}.", 600) for note, names in notes.items()],
        **_columns(rows),
    }


def _with_sort_times(rows: Sequence[_Row]) -> list[_Row]:
    """Gives each row the latest time so far, so that a log keeps its order even where its timestamps go back."""
    times = (UNBOUNDED_NS if row.line.time is None else row.line.time for row in rows)
    return [row._replace(sort_time=time) for row, time in zip(rows, accumulate(times, max), strict=True)]


def _moments(faults: Sequence[Fault], views: Sequence[AnomalyView], causes: Sequence[Cause]) -> list[Moment]:
    """Returns the times around which a large log is excerpted."""
    cited = [claim.time for cause in causes for claim in cause.claims if claim.time is not None]
    cited += [operation.invoke.time for view in views for operation in view.operations[-3:]]
    begins = [fault.from_ns for fault in faults if fault.in_force]
    return [
        *(Moment(time, ANOMALY_WEIGHT) for time in cited[:MAX_MOMENTS]),
        *(Moment(time, FAULT_WEIGHT) for time in begins[:MAX_MOMENTS]),
    ]


def _rows(source: int, log: Log, lines: Sequence[Line], total_lines: int) -> Iterator[_Row]:
    """Yields the lines that are not blank, and a notice for each stretch that is left out."""

    def omission(after: Line, last_number: int) -> _Row:
        text = f"Lines {after.number + 1:,} to {last_number:,} are omitted: see {log.file}"
        return _Row(source, after._replace(number=after.number + 1, text=text, timestamp=None), OMITTED)

    first_time = lines[0].time if lines else None
    previous = Line(number=0, text="", time=first_time, earliest=-UNBOUNDED_NS, latest=UNBOUNDED_NS, timestamp=None)
    for line in lines:
        if line.number > previous.number + 1:
            yield omission(previous, line.number - 1)
        if line.text.strip():
            kind = WARNS if WARNING.search(line.text, 0, 200) else PLAIN
            yield _Row(source, line, kind)
        previous = line
    if previous.number < total_lines:
        yield omission(previous, total_lines)


def _notes(lines: Sequence[Line], total_lines: int, zone_ns: int, clock: Clock) -> Iterator[str]:
    """Yields what a reader must know to trust the times of a log."""
    if len(lines) < total_lines:
        yield "too large to include in full, so only the lines near anomalies, faults and the end are here"
    if not any(line.timestamp for line in lines):
        if any(line.text.strip() for line in lines):
            yield "no timestamp could be placed in the run, so the lines are listed last"
        return
    if clock.foreign:
        yield "the times are those of the node's own clock, whose difference from the run's clock is unknown"
    if clock.measured:
        yield "the times are corrected by the clock offset that the status polls measured"
    if clock.skewed:
        yield "the times are corrected for the injected clock skew, and given as bounds (≥, ≤) where that is ambiguous"
    if zone_ns:
        yield f"the timestamps are taken to be in UTC{zone_ns / (3600 * NS):+g}"


def _columns(rows: Sequence[_Row]) -> dict[str, Any]:
    """`bounds` has the earliest and latest time of each line whose time is uncertain, with null for no bound."""
    texts = [plain(_COLOUR.sub("", row.line.text).rstrip().replace("\t", "    "), MAX_CHARACTERS) for row in rows]
    return {
        "source": [row.source for row in rows],
        "number": [row.line.number for row in rows],
        "time": [None if row.line.time is None else microseconds(row.line.time) for row in rows],
        "stamped": [int(row.line.timestamp is not None) for row in rows],
        "bounds": {position: _bounds(row.line) for position, row in enumerate(rows) if _is_uncertain(row.line)},
        "decimals": [3 if row.line.latest - row.line.earliest < ARRIVAL_NS else 2 for row in rows],
        "kind": [row.kind for row in rows],
        "text": texts,
        "skip": [_message_start(row.line, text) for row, text in zip(rows, texts, strict=True)],
    }


def _is_uncertain(line: Line) -> bool:
    return line.timestamp is None or line.latest - line.earliest > DISORDER_NS


def _bounds(line: Line) -> list[int | None]:
    return [None if abs(time) >= UNBOUNDED_NS else microseconds(time) for time in (line.earliest, line.latest)]


def _message_start(line: Line, shown_text: str) -> int:
    """Returns the length of the prefix that a collapsed row hides, because it mostly repeats the time."""
    prefix = ""
    if shown_text.startswith("{"):
        if message_field := _JSON_MESSAGE.search(shown_text):
            prefix = shown_text[: message_field.end()]
    elif line.timestamp:
        prefix = line.text[: line.timestamp.end]
    # Removing colours may have changed the prefix. JavaScript counts characters beyond ASCII differently.
    return len(prefix) if shown_text.startswith(prefix) and prefix.isascii() else 0
