"""The events that a trigger can wait for, and the conversion of a server's log lines to such events.

An event is a string, written as in a trigger's `on`: "log REGEX", "disk CRASH-POINT", or a change of status such as
"elected". The regular expression stands for all lines like one that was seen. It has the line's first words, with ".*"
in place of punctuation, node names and anything that contains a digit. For example, the line
"n2 became leader at term 7, sending heartbeats" gives "log became leader at term.*sending heartbeats".
"""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache
from typing import Final

from raftstorm.checkers.faults.crash_points import CrashPoint, read_crash_point
from raftstorm.results.model.logs.templates import template_of

LOG: Final = "log "
STATUS_EVENTS: Final = ("elected", "step-down")
POINT: Final = "disk "
"""The prefix of the event that a server reaches a crash point."""


def point_event(point: CrashPoint) -> str:
    return f"{POINT}{point}"


@lru_cache(maxsize=4096)
def crash_point_in(event: str) -> CrashPoint | None:
    """Reads an event as journals and triggers store it. Returns None unless it is a crash point."""
    return read_crash_point(event.removeprefix(POINT)) if event.startswith(POINT) else None


def log_event(line: str, nodes: Collection[str] = ()) -> str | None:
    """Returns the event for lines like this one, or None if it has no words or continues another line."""
    return LOG + ".*".join(template) if (template := template_of(line, nodes)) else None
