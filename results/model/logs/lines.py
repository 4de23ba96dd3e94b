"""Gives each line of a log its time on the run's clock, with bounds that say how well that time is known.

Lines are written in order. That settles most of the timestamps that a skewed clock has made ambiguous, and bounds the
lines that have none.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftstorm.results.model.logs.clocks import NS, UNBOUNDED_NS, Clock, Range
from raftstorm.results.model.logs.timestamps import Timestamp, find_elapsed, find_timestamp

DISORDER_NS: Final = 50_000_000
"""Threads and processes that share a log may write their lines this far out of order."""
_ZONE_STEP_NS: Final = 900 * NS
_ZONES_NS: Final = (3600 * NS, 14 * 3600 * NS)
"""The smallest and the largest distance of a time zone from UTC."""


class Line(NamedTuple):
    number: int
    text: str
    time: int | None
    """The best estimate, in nanoseconds since the run began. A line without a usable timestamp takes the time of the
    line before it, and None means that no line of the log has one."""
    earliest: int
    latest: int
    """Bounds of the true time, which are UNBOUNDED_NS away if nothing is known."""
    timestamp: Timestamp | None
    """None unless the line has a timestamp that the node's clock may have shown during the run."""


class TimedLog(NamedTuple):
    lines: list[Line]
    zone_ns: int
    """The time zone that the timestamps turned out to be in, though they do not name it."""


def place(numbered: Iterable[tuple[int, str]], clock: Clock) -> TimedLog:
    """Places lines of one log, which are given in order, with their numbers, and starting at the log's beginning."""
    lines = [*numbered]
    stamps = [_timestamp(text, clock) for _, text in lines]
    zone_ns = _zone(next(filter(None, stamps), None), clock)
    options = [[] if stamp is None else _true_times(stamp, zone_ns, clock) for stamp in stamps]
    if len(clock.pieces) > 1:
        options = _mirror(_drop_early(_mirror(_drop_early(options))))
    upper_bounds = _upper_bounds(options)
    first = next(filter(None, options), None)
    time, earliest = None if first is None else _estimate(first, -UNBOUNDED_NS), -UNBOUNDED_NS
    placed = []
    for (number, text), stamp, periods, latest in zip(lines, stamps, options, upper_bounds, strict=True):
        if periods and time is not None:
            time, earliest = _estimate(periods, time), periods[0][0]
        bounds = (-UNBOUNDED_NS, UNBOUNDED_NS) if clock.foreign else (earliest, max(earliest, latest))
        placed.append(Line(number, text, time, *bounds, stamp if periods else None))
    return TimedLog(placed, zone_ns)


def _timestamp(text: str, clock: Clock) -> Timestamp | None:
    """Returns a line's timestamp, counted from the start of the run."""
    if clock.simulated:
        return find_elapsed(text)
    if clock.base_ns is None or (stamp := find_timestamp(text, clock.year)) is None:
        return None
    return Timestamp(stamp.time - clock.base_ns, stamp.resolution, stamp.end)


def _zone(first: Timestamp | None, clock: Clock) -> int:
    """Infers the time zone from the first timestamp of a log, which is written shortly before the run begins."""
    if first is None or clock.true_times(first.time, first.resolution):
        return 0
    zone_ns = round(first.time / _ZONE_STEP_NS) * _ZONE_STEP_NS
    return zone_ns if _ZONES_NS[0] <= abs(zone_ns) <= _ZONES_NS[1] else 0


def _true_times(stamp: Timestamp, zone_ns: int, clock: Clock) -> list[Range]:
    found = clock.true_times(stamp.time - zone_ns, stamp.resolution)
    return clock.true_times(stamp.time, stamp.resolution) if zone_ns and not found else found


def _drop_early(options: Sequence[list[Range]]) -> list[list[Range]]:
    """Removes the times that lie before an earlier line. A line that is out of order keeps all of its times."""
    kept, floor = [], -UNBOUNDED_NS
    for periods in options:
        limit = floor - DISORDER_NS
        possible = [(max(begin, limit), end) for begin, end in periods if end >= limit]
        if periods:
            floor = max(floor, min(possible)[0]) if possible else min(periods)[0]
        kept.append(possible or periods)
    return kept


def _mirror(options: Sequence[list[Range]]) -> list[list[Range]]:
    """Reverses the direction of time."""
    return [sorted((-end, -begin) for begin, end in periods) for periods in reversed(options)]


def _upper_bounds(options: Sequence[list[Range]]) -> list[int]:
    bounds, latest = [], UNBOUNDED_NS
    for periods in reversed(options):
        latest = max((end for _, end in periods), default=latest)
        bounds.append(latest)
    return bounds[::-1]


def _estimate(periods: Sequence[Range], previous: int) -> int:
    """Picks the first narrow period that follows the previous line."""
    begin, end = min(periods, key=lambda each: (each[1] < previous - DISORDER_NS, each[1] - each[0] > DISORDER_NS))
    middle = begin if end - begin <= DISORDER_NS else (begin + end) // 2
    return max(middle, min(previous, end))
