"""Gives each line of a log its time on the run's clock, with bounds that say how well that time is known.

The first half of this file parses timestamps. The second half, `place`, turns them into true times:

1. Find each line's *candidates*: the periods in which the node's clock may have shown the line's timestamp. Its
   arrival, if the backend recorded that, decides among them.
2. Drop the candidates that contradict the order of the lines.
3. Estimate each line's time from its remaining candidates.
4. Bound that time. A line without candidates lies between its neighbours.

For example, a clock that jumps back by 5 s at 10 s shows each time from 5 s to 10 s twice:

    timestamp   candidates    in order   estimate   bounds
    9 s         9 s or 14 s   9 s        9 s        9 s
    none                                 9 s        9 s to 11 s
    6 s         6 s or 11 s   11 s       11 s       11 s
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from operator import itemgetter
from typing import Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.results.model.logs.clocks import UNBOUNDED_NS, Clock, Range

DISORDER_NS: Final = 50_000_000
"""Threads and processes that share a log may write their lines this far out of order."""
ARRIVAL_NS: Final = 10_000_000
"""The precision with which the arrival of lines is recorded."""
_ZONE_STEP_NS: Final = 900 * NS
_MIN_ZONE_NS: Final = 3600 * NS
_MAX_ZONE_NS: Final = 14 * 3600 * NS

WARNING: Final = re.compile(
    r'"level":"(?:warn|error|fatal|panic)"|"s":"[WEF]"|\[(?:WRN|ERR|FTL|Warning)\]|\b(?:WARN(?:ING)?|ERROR|FATAL|PANIC)\b'
    r"|\bCRITICAL\b"
    r"|\[(?:warn(?:ing)?|error|critical)\]|\blevel=(?:warn(?:ing)?|error|fatal)\b| [WEC] \| | [WEF]> |^[WEF]\d{4,6} "
)
PREFIX_CHARACTERS: Final = 80
"""In a line of plain text, a time that ends later than this belongs to the message."""
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_CLOCK: Final = r"(?P<time>\d\d?:\d\d:\d\d)(?:[.,](?P<fraction>\d+))?"
_MONTH_NAME: Final = f"(?P<month>{'|'.join(_MONTHS)})"
_ZONE: Final = r"(?: ?(?P<zone>Z|[-+]\d\d:?\d\d)\b)?"
_DATED: Final = (
    re.compile(rf"(?P<year>\d{{4}})[-/](?P<month>\d\d)[-/](?P<day>\d\d)(?:T| +){_CLOCK}{_ZONE}"),  # ISO 8601, Go
    re.compile(rf"(?P<day>\d\d?) {_MONTH_NAME} (?P<year>\d{{4}}) {_CLOCK}"),  # Redis
    re.compile(rf"^[IWEF](?P<year>\d\d|\d{{4}})?(?P<month>\d\d)(?P<day>\d\d) {_CLOCK}"),  # glog
    re.compile(rf"^{_MONTH_NAME} +(?P<day>\d\d?) {_CLOCK}"),  # syslog
)
_EPOCH: Final = re.compile(r'"(?:ts|time|timestamp)": ?(?P<seconds>\d{10})(?:\.(?P<fraction>\d+))?\b')
_ELAPSED: Final = re.compile(r"(?P<seconds>\d{1,9})\.(?P<fraction>\d{6})(?= )")


class Timestamp(NamedTuple):
    time: int
    """Nanoseconds since the run began. Only `find_timestamp` counts from the epoch, in UTC unless a zone is named."""
    resolution: int
    """The nanoseconds that its last digit stands for."""
    end: int
    """The position in the line at which it ends."""


def find_timestamp(line: str, year: int = 1970) -> Timestamp | None:
    """Returns the time at which a line says it was logged. `year` completes the formats that omit it."""
    is_json = line.startswith("{")
    if is_json and (found := _EPOCH.search(line)):
        return _parse_match(int(found["seconds"]), found)
    for pattern in _DATED:
        if found := pattern.search(line, 0, len(line) if is_json else PREFIX_CHARACTERS):
            try:
                parts = found.groupdict()
                date = parts.get("year") or str(year), parts["month"], parts["day"]
                return _parse_match(_epoch_seconds(*date, parts["time"], parts.get("zone") or ""), found)
            except ValueError:
                return None
    return None


def find_elapsed(line: str) -> Timestamp | None:
    """Returns the timestamp of a simulated node's line, which counts from the start of the run."""
    return _parse_match(int(found["seconds"]), found) if (found := _ELAPSED.match(line)) else None


@lru_cache(maxsize=64)  # consecutive lines mostly share their second
def _epoch_seconds(year: str, month: str, day: str, clock: str, zone: str) -> int:
    century = "20" if len(year) == 2 else ""
    month = f"{_MONTHS.index(month) + 1:02}" if month in _MONTHS else month
    time = datetime.fromisoformat(f"{century}{year}-{month}-{day:0>2}T{clock:0>8}{zone}")
    return int(time.replace(tzinfo=time.tzinfo or UTC).timestamp())


def _parse_match(seconds: int, found: re.Match[str]) -> Timestamp:
    digits = (found["fraction"] or "")[:9]
    return Timestamp(seconds * 10**9 + int(digits.ljust(9, "0")), 10 ** (9 - len(digits)), found.end())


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
    lines = [(number, text, _timestamp(text, clock)) for number, text in numbered]
    zone_ns = _zone(next((stamp for _, _, stamp in lines if stamp), None), clock)
    usable_stamps, candidates = [], []
    for number, _, stamp in lines:
        usable_stamp, periods = _candidates(stamp, zone_ns, clock)
        earlier_records = bisect_right(clock.arrivals, number, key=itemgetter(0))
        if earlier_records and (arrival_ns := clock.arrivals[earlier_records - 1][1]) is not None:
            usable_stamp = usable_stamp or Timestamp(arrival_ns, ARRIVAL_NS, stamp.end if stamp else 0)
            periods = [_given_arrival(periods, arrival_ns)]
        usable_stamps.append(usable_stamp)
        candidates.append(periods)
    if len(clock.pieces) > 1:  # the clock's offset changed during the run
        candidates = _drop_late(_drop_early(candidates))
    times = _estimates(candidates)
    # A foreign clock differs from the harness's by an unknown amount.
    bounds = [(-UNBOUNDED_NS, UNBOUNDED_NS)] * len(lines) if clock.foreign else _bounds(candidates)
    placed = [Line(number, text, times[i], *bounds[i], usable_stamps[i]) for i, (number, text, _) in enumerate(lines)]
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
    return zone_ns if _MIN_ZONE_NS <= abs(zone_ns) <= _MAX_ZONE_NS else 0


def _candidates(stamp: Timestamp | None, zone_ns: int, clock: Clock) -> tuple[Timestamp | None, list[Range]]:
    """Step 1. Returns a line's timestamp if it is usable, and the line's candidates in order."""
    if stamp is None:
        return None, []
    periods = clock.true_times(stamp.time - zone_ns, stamp.resolution)
    if zone_ns and not periods:  # this line may be in UTC, unlike the first
        periods = clock.true_times(stamp.time, stamp.resolution)
    return (stamp, periods) if periods else (None, [])


def _given_arrival(periods: Sequence[Range], arrival_ns: int) -> Range:
    """A line's own time counts if it is finer, or shows that the line was buffered. It cannot follow the arrival."""
    arrival = arrival_ns, arrival_ns + ARRIVAL_NS
    begin, end = max((period for period in periods if period[0] <= arrival_ns + DISORDER_NS), default=arrival)
    return (begin, end) if end - begin <= ARRIVAL_NS or end < arrival_ns - DISORDER_NS else arrival


def _drop_early(candidates: Sequence[list[Range]]) -> list[list[Range]]:
    """Step 2. Removes the times that lie before an earlier line. A line that is out of order keeps all of its times."""
    kept = []
    floor = -UNBOUNDED_NS  # the earliest time at which the previous line may have been written
    for periods in candidates:
        limit = floor - DISORDER_NS
        possible = [(max(begin, limit), end) for begin, end in periods if end >= limit]
        if possible:
            floor = max(floor, min(begin for begin, _ in possible))
        elif periods:  # the line is out of order, so the following ones are compared with it alone
            floor = min(begin for begin, _ in periods)
        kept.append(possible or periods)
    return kept


def _drop_late(candidates: Sequence[list[Range]]) -> list[list[Range]]:
    """Removes the times that lie after a later line."""
    return _mirror(_drop_early(_mirror(candidates)))


def _mirror(candidates: Sequence[list[Range]]) -> list[list[Range]]:
    """Reverses the direction of time."""
    return [sorted((-end, -begin) for begin, end in periods) for periods in reversed(candidates)]


def _estimates(candidates: Sequence[list[Range]]) -> Sequence[int | None]:
    """Step 3. Returns the likeliest time of each line. A line without candidates takes the previous line's."""
    first_periods = next(filter(None, candidates), None)
    if first_periods is None:
        return [None] * len(candidates)
    times, time = [], _estimate(first_periods, previous=-UNBOUNDED_NS)
    for periods in candidates:
        if periods:
            time = _estimate(periods, previous=time)
        times.append(time)
    return times


def _estimate(periods: Sequence[Range], previous: int) -> int:
    """Picks the start of the first narrow period after the `previous` line, or else the middle of the first one."""
    following = [(begin, end) for begin, end in periods if end >= previous - DISORDER_NS] or periods
    narrow = [(begin, end) for begin, end in following if end - begin <= DISORDER_NS]
    begin, end = narrow[0] if narrow else following[0]
    guess = begin if narrow else (begin + end) // 2
    return max(guess, min(previous, end))  # not before the previous line, as far as the period allows


def _bounds(candidates: Sequence[list[Range]]) -> list[Range]:
    """Step 4. A line without candidates takes its lower bound from the line before, and its upper from the next."""
    lower_bounds, earliest = [], -UNBOUNDED_NS
    for periods in candidates:
        if periods:
            earliest, _ = periods[0]
        lower_bounds.append(earliest)
    upper_bounds, latest = [], UNBOUNDED_NS
    for periods in reversed(candidates):
        if periods:
            latest = max(end for _, end in periods)
        upper_bounds.append(latest)
    return [(lower, max(lower, upper)) for lower, upper in zip(lower_bounds, reversed(upper_bounds), strict=True)]
