"""Recognizes the timestamp and the severity of a log line, in the formats that servers commonly use."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final, NamedTuple

WARNING: Final = re.compile(
    r'"level":"(?:warn|error|fatal|panic)"|"s":"[WEF]"|\[(?:WRN|ERR|FTL|Warning)\]|\b(?:WARN(?:ING)?|ERROR|FATAL|PANIC)\b'
    r"| [WEC] \| |^[WEF]\d{4,6} "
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
    """Nanoseconds since the epoch. A time without a zone is read as UTC."""
    resolution: int
    """The nanoseconds that its last digit stands for."""
    end: int
    """The position in the line at which it ends."""


def find_timestamp(line: str, year: int = 1970) -> Timestamp | None:
    """Returns the time at which a line says it was logged. `year` completes the formats that omit it."""
    is_json = line.startswith("{")
    if is_json and (found := _EPOCH.search(line)):
        return _timestamp(int(found["seconds"]), found)
    for pattern in _DATED:
        if found := pattern.search(line, 0, len(line) if is_json else PREFIX_CHARACTERS):
            try:
                parts = found.groupdict()
                date = parts.get("year") or str(year), parts["month"], parts["day"]
                return _timestamp(_epoch_seconds(*date, parts["time"], parts.get("zone") or ""), found)
            except ValueError:
                return None
    return None


def find_elapsed(line: str) -> Timestamp | None:
    """Returns the timestamp of a simulated node's line, which counts from the start of the run."""
    return _timestamp(int(found["seconds"]), found) if (found := _ELAPSED.match(line)) else None


@lru_cache(maxsize=64)  # consecutive lines mostly share their second
def _epoch_seconds(year: str, month: str, day: str, clock: str, zone: str) -> int:
    century = "20" if len(year) == 2 else ""
    month = f"{_MONTHS.index(month) + 1:02}" if month in _MONTHS else month
    time = datetime.fromisoformat(f"{century}{year}-{month}-{day:0>2}T{clock:0>8}{zone}")
    return int(time.replace(tzinfo=time.tzinfo or UTC).timestamp())


def _timestamp(seconds: int, found: re.Match[str]) -> Timestamp:
    digits = (found["fraction"] or "")[:9]
    return Timestamp(seconds * 10**9 + int(digits.ljust(9, "0")), 10 ** (9 - len(digits)), found.end())
