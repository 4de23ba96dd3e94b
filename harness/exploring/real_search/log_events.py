"""Turns the lines of a server's log into events that a trigger can wait for.

An event is written as in a trigger's `on`: "log REGEX", or a change of status such as "elected". The regular expression
is the line's template: its first words, with everything that contains a digit left open.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Final

from raftstorm.checkers.crash_points import CrashPoint, read_crash_point
from raftstorm.results.model.logs.lines import find_timestamp

LOG: Final = "log "
STATUS_EVENTS: Final = ("elected", "step-down")
POINT: Final = "disk "
"""Followed by a crash point, it is the event that the server reaches that point."""
MAX_WORDS: Final = 9
MAX_FRAGMENTS: Final = 4
MAX_PREFIX: Final = 60
"""A timestamp that ends within this many characters is part of the line's prefix, and not of its message."""
_MESSAGE: Final = re.compile(r'\b(?:msg|message)(?:": ?|=)"((?:[^"\\]|\\.)*)')
_VARIABLE: Final = re.compile(r"(?<![\w./-])[\w./-]*\d[\w./-]*")
_MASKED: Final = re.compile(r"\w*\[masked [\w.-]+\]\w*")
"""The stored log has this in place of a secret, but a trigger reads the live one."""
_FRAGMENT: Final = re.compile(r"[A-Za-z][A-Za-z_-]+(?: [A-Za-z][A-Za-z_-]*)*")


def point_event(point: CrashPoint) -> str:
    return f"{POINT}{point}"


@lru_cache(maxsize=4096)
def crash_point_in(event: str) -> CrashPoint | None:
    """Reads an event as journals and triggers store it. Returns None unless it is a crash point."""
    return read_crash_point(event.removeprefix(POINT)) if event.startswith(POINT) else None


def log_event(line: str, nodes: Collection[str] = ()) -> str | None:
    """Returns the event for lines like this one, or None if it has no words or continues another line."""
    stamp = find_timestamp(line)
    prefix = stamp.end if stamp is not None and stamp.end <= MAX_PREFIX else 0
    if line[:1].isspace() and not prefix:  # some servers, such as Consul, indent every line
        return None
    line = structured[1] if (structured := _MESSAGE.search(line)) else line[prefix:]
    line = _VARIABLE.sub("#", _MASKED.sub("#", line)[:300])
    for node in nodes:
        if node in line:
            line = re.sub(rf"\b{re.escape(node)}\b", "#", line)
    fragments: list[str] = []
    room = MAX_WORDS
    for fragment in _FRAGMENT.findall(line)[:MAX_FRAGMENTS]:
        if words := fragment.split()[:room]:
            fragments.append(" ".join(words))
            room -= len(words)
    return LOG + ".*".join(fragments) if fragments else None
