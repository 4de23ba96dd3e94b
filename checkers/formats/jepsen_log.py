"""Reads history.txt and jepsen.log, whose events are tab-separated lines: PROCESS :TYPE :F VALUE [ERROR].

history.txt has only these. In jepsen.log they follow the logger's prefix, which over the years has been

    INFO  jepsen.util - 0 :invoke ...                                       2014 to 2016
    INFO [2016-08-25 12:00:00,000] jepsen worker 0 - jepsen.util 0 ...      by the logger's own pattern
    2024-02-03 04:05:06,001{GMT} INFO [jepsen worker 0] jepsen.util: 0 ...  since August 2016
    INFO [jepsen worker 0] jepsen.util: 0 ...                               the same on the console
    {"message": "0 :invoke ...", "logger_name": "jepsen.util", ...}         where a test asks for JSON

and from jepsen.print since 2026. The reader looks for the logger's name. Other lines of a log are ignored; in
history.txt only an error may continue over several lines. The value is EDN, the error is free text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.edn import read_all
from raftstorm.checkers.formats.file_decoding import decode_utf8, reject_long_lines
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import HistoryError

_LOGGER: Final = re.compile(r"\bjepsen\.(?:util|print|core)(?: -|:)?\s+(?=[0-9]|:nemesis)")
_EVENT: Final = re.compile(r"(?:[0-9]{1,18}|:nemesis)\s+:[a-z]")
_REST: Final = re.compile(
    r"(?P<process>[0-9]{1,18}|:nemesis)\s+:(?P<type>\S+)\s+:?(?P<f>\S+)\s+(?P<value>[^\s][^\t]*)(?:\t(?P<error>.*))?"
)
_COMPLETE: Final = re.compile(r"""(?:[])}"]|\snil)$""")
"""Matches a value that cannot be truncated. A final 4, by contrast, may be the start of 42."""
LINE_FORMAT: Final = "PROCESS :TYPE :F VALUE"


def is_jepsen_log(text: str) -> bool:
    """Returns True if the text starts like history.txt or contains a logged operation."""
    return _EVENT.match(text.lstrip()) is not None or next(_logged_lines(text.split("\n")), None) is not None


def log_events(data: bytes) -> list[tuple[int, dict[str, Any]]]:
    """Returns each event with its line number. Raises HistoryError."""
    reject_long_lines(data)
    lines = decode_utf8(data).split("\n")
    is_history_txt = _EVENT.match(next(filter(str.strip, lines)).lstrip())
    found = [*(_history_txt_events if is_history_txt else _logged_lines)(lines)]
    if not found:
        raise HistoryError(1, f"no line of the form 'INFO  jepsen.util - {LINE_FORMAT}'")
    for number in range(found[0][0], found[-1][0]):
        if "Running test" in lines[number] and "jepsen.core" in lines[number]:
            raise HistoryError(number + 1, "a second test starts here: check each test's part of the log separately")
    values: dict[str, Any] = {}
    events = [(number, _event(number, rest, values)) for number, rest in found]
    if found[-1][0] == len(lines) and not _COMPLETE.search(found[-1][1]):
        raise HistoryError(len(lines), "the last line may be truncated: add a newline if it is complete")
    return events


def _logged_lines(lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yields the line number and text of each logged event."""
    for number, line in enumerate(lines, 1):
        if "jepsen." not in line:
            continue
        line = _json_to_text(line) if line.startswith("{") else line
        match = _LOGGER.search(line)
        if match is not None and _EVENT.match(line, match.end()) and "INFO" in line[: match.start()]:
            yield number, line[match.end() :].rstrip()


def _json_to_text(line: str) -> str:
    """Converts a JSON log entry to the plain-text layout."""
    try:
        entry = json.loads(line)
        return f"{entry['level']} {entry['logger_name']} {entry['message']}"
    except (ValueError, KeyError, RecursionError, TypeError):
        return ""


def _history_txt_events(lines: list[str]) -> Iterator[tuple[int, str]]:
    error = False
    for number, line in enumerate(lines, 1):
        if _EVENT.match(line.lstrip(" ")):
            yield number, line.strip()
            error = line.count("\t") > 3
        elif line.strip() and not error:
            raise HistoryError(number, f"{short_repr(line)} is not '{LINE_FORMAT}'")


def _event(number: int, rest: str, values: dict[str, Any]) -> dict[str, Any]:
    """`values` has the value of each text so far. A log repeats them, and parsing one costs more than the rest."""
    match = _REST.fullmatch(rest)
    if match is None:
        raise HistoryError(number, f"{short_repr(rest)} is not '{LINE_FORMAT}'")
    process, type_, f, text, error = match.groups()
    value: Any = text
    if process != ":nemesis" and type_ == "info":  # its value repeats the argument, or is the error in old logs
        value, error = None, error or text.removeprefix(":")
    elif process != ":nemesis":
        if text not in values:
            values[text] = _value(number, text)
        value = values[text]
    return {
        "process": NEMESIS if process == ":nemesis" else int(process),
        "type": type_,
        "f": f,
        "value": value,
        "error": error,
    }


def _value(number: int, text: str) -> Any:
    try:
        values = [value for _, value in read_all(text)]
    except HistoryError as error:
        raise HistoryError(number, error.reason) from None
    if len(values) != 1:
        raise HistoryError(number, f"{short_repr(text)} is not one value")
    return values[0]
