"""Parses the timestamps of other tools: integers, decimal numbers, ISO 8601 dates and times of day."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import Decimal
from itertools import pairwise
from typing import Any, Final, NamedTuple

from raftstorm.checkers.events import MAX_TIME_NS
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import HistoryError

DAY_NS: Final = 24 * 3600 * 10**9
UNITS_NS: Final = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9}
_NUMBER: Final = re.compile(r"[+-]?[0-9]{1,19}(?:\.[0-9]{1,20})?(?:[eE][+-]?[0-9]{1,2})?")
_TIME_OF_DAY: Final = re.compile(r"(?P<seconds>\d\d:\d\d:\d\d)(?:[.,](?P<fraction>\d+))? ?", re.ASCII)
"""Finds the fraction of a second in an ISO 8601 time, because `datetime` would cut it to microseconds."""
_ANY_DAY: Final = "2000-01-01T"


class _Moment(NamedTuple):
    ns: int
    has_date: bool


def to_nanoseconds(values: Sequence[Any], lines: Sequence[int], unit_ns: int | None = None) -> list[int]:
    """Converts timestamps, counting from the earliest unless they start near zero. Raises HistoryError.

    Without a unit, numbers are seconds if any has a fraction, and otherwise nanoseconds."""
    if {*map(type, values)} <= {int} or are_digits(values):
        times = [value * unit_ns for value in map(int, values)] if unit_ns else [*map(int, values)]
    else:
        numbers = [_number(value) for value in values]
        if None in numbers:
            return _rebase(_dates(values, lines, numbers.index(None)), lines)
        unit_ns = unit_ns or _default_unit(numbers)
        times = [int((number or 0) * unit_ns) for number in numbers]
        if unit_ns == 1 and len({*times}) < len({*numbers}):
            raise HistoryError(lines[0], "the times differ by less than a nanosecond, so their unit must be another")
    return _rebase(times, lines)


def are_digits(values: Sequence[Any]) -> bool:
    """Returns True if all values are the text of an integer. It is much faster than parsing each one."""
    if {*map(type, values)} != {str} or not all(values) or max(map(len, values)) > 19:
        return False
    return "".join(values).encode(errors="replace").isdigit()


def add_durations(
    times: Sequence[Any], durations: Sequence[Any], lines: Sequence[int], units: Sequence[int | None], sign: int
) -> tuple[list[int | None], int]:
    """Returns the times in nanoseconds, followed by each time plus `sign` times its duration, if it has one. Also
    returns the resolution of the durations.

    `units` are those of the times and the durations. If neither has one, they share it. Raises HistoryError."""
    numbers = [_number(each) for each in durations]
    for duration, number, line in zip(durations, numbers, lines, strict=True):
        if number is None and duration is not None:
            raise HistoryError(line, f"cannot read the duration {short_repr(duration)}: use a plain number")
    if (units[0] is None and _number(times[0]) is not None) != (units[1] is None):
        raise HistoryError(
            lines[0], "only one of the time and the duration has a unit: add unit=s, ms, us or ns to --map"
        )
    time_unit, unit = (each or _default_unit([*map(_number, times), *numbers]) for each in units)
    known = to_nanoseconds(times, lines, time_unit)
    others = [time + sign * int((number or 0) * unit) for time, number in zip(known, numbers, strict=True)]
    both = _rebase(known + others, [*lines, *lines])
    decimals = max((-int(number.normalize().as_tuple().exponent) for number in {*numbers} if number), default=0)
    step = unit // 10 ** max(0, decimals)
    return [None if value is None else time for time, value in zip(both, [*times, *numbers], strict=True)], step


def clock_kind(value: Any) -> str | None:
    """Returns "integer", "fraction", "date" or "time of day", or None if the value is not a time."""
    if (number := _number(value)) is not None:
        return "integer" if number == number.to_integral_value() else "fraction"
    moment = _moment(value)
    if moment is None:
        return None
    return "date" if moment.has_date else "time of day"


def epoch_unit(value: Any) -> str | None:
    """Returns ms or us if a time in that unit is a date from 2017 to 2039. Smaller numbers may be nanoseconds."""
    number = _number(value) or 0
    return next((unit for unit in ("ms", "us") if 15 * 10**17 <= number * UNITS_NS[unit] < 22 * 10**17), None)


def _default_unit(numbers: Sequence[Decimal | None]) -> int:
    return 10**9 if any(number and number != int(number) for number in numbers) else 1


def _number(value: Any) -> Decimal | None:
    """Returns None also for a text that lacks its last digits, since a spreadsheet rounds a timestamp to 1.7E+12."""
    if type(value) in (int, float):
        return Decimal(str(value))
    if not isinstance(value, str) or not _NUMBER.fullmatch(value):
        return None
    number = Decimal(value)
    lacks_digits = ("e" in value or "E" in value) and int(number.as_tuple().exponent) > 0
    return None if lacks_digits else number


def _dates(values: Sequence[Any], lines: Sequence[int], first: int) -> list[int]:
    _require_moment(values[first], lines[first])  # If this one is no date either, it is the one to report.
    moments = [*map(_require_moment, values, lines)]
    dated = [moment.has_date for moment in moments]
    if all(dated):
        return [moment.ns for moment in moments]
    if any(dated):
        raise HistoryError(lines[dated.index(False)], "the time has no date, although others do")
    return _across_midnight([moment.ns % DAY_NS for moment in moments], lines)


def _across_midnight(times: list[int], lines: Sequence[int]) -> list[int]:
    """Counts times of day from the start of the history, which follows the longest gap. Raises HistoryError."""
    ordered = sorted(times)
    gap, start = max((later - earlier, later) for earlier, later in pairwise([ordered[-1] - DAY_NS, *ordered]))
    if start != ordered[0] and (gap <= DAY_NS // 2 or times[0] < start):
        raise HistoryError(lines[times.index(start)], "the times may or may not cross midnight: add their dates")
    return [(time - start) % DAY_NS for time in times]


def _moment(value: Any) -> _Moment | None:
    """Parses an ISO 8601 time with seconds, with or without its date. Without a zone, it is in UTC."""
    time = _TIME_OF_DAY.search(value) if isinstance(value, str) else None
    if time is None:
        return None
    day = value[: time.start()]
    zone = value[time.end() :]
    try:
        moment = datetime.fromisoformat(f"{day or _ANY_DAY}{time['seconds']}{zone}")
    except ValueError:
        return None
    seconds = int(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp())
    nanoseconds = int((time["fraction"] or "")[:9].ljust(9, "0"))
    return _Moment(seconds * 10**9 + nanoseconds, has_date=bool(day))


def _require_moment(value: Any, line: int) -> _Moment:
    moment = _moment(value)
    if moment is None:
        advice = "use either plain numbers with all their digits or ISO 8601 dates"
        raise HistoryError(line, f"cannot read the time {short_repr(value)}: {advice}")
    return moment


def _rebase(times: list[int], lines: Sequence[int]) -> list[int]:
    earliest = min(times, default=0)
    if not 0 <= earliest <= DAY_NS:
        times = [time - earliest for time in times]
    if (latest := max(times, default=0)) >= MAX_TIME_NS:
        raise HistoryError(lines[times.index(latest)], "the time is more than a century after the start of the history")
    return times
