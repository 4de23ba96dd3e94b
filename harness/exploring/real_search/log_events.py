"""The events that a trigger can wait for, and the conversion of a server's log lines to such events.

An event is a string, written as in a trigger's `on`: "log REGEX", "disk CRASH-POINT", or a change of status such as
"elected". The regular expression stands for all lines like one that was seen. It has the line's first words, with ".*"
in place of punctuation, node names and anything that contains a digit. For example, the line
"n2 became leader at term 7, sending heartbeats" gives "log became leader at term.*sending heartbeats".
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
"""The prefix of the event that a server reaches a crash point."""
MAX_WORDS: Final = 9
MAX_FRAGMENTS: Final = 4
MAX_PREFIX: Final = 60
"""A timestamp that ends within this many characters is part of the line's prefix, and not of its message."""
_MESSAGE_FIELD: Final = re.compile(r'\b(?:msg|message)(?:": ?|=)"((?:[^"\\]|\\.)*)')  # msg="..." or "msg": "..."
_WORD_WITH_DIGIT: Final = re.compile(r"(?<![\w./-])[\w./-]*\d[\w./-]*")
_MASKED: Final = re.compile(r"\w*\[masked [\w.-]+\]\w*")
"""The stored log has this in place of a secret, but a trigger reads the live one."""
_CONSECUTIVE_WORDS: Final = re.compile(r"[A-Za-z][A-Za-z_-]+(?: [A-Za-z][A-Za-z_-]*)*")


def point_event(point: CrashPoint) -> str:
    return f"{POINT}{point}"


@lru_cache(maxsize=4096)
def crash_point_in(event: str) -> CrashPoint | None:
    """Reads an event as journals and triggers store it. Returns None unless it is a crash point."""
    return read_crash_point(event.removeprefix(POINT)) if event.startswith(POINT) else None


def log_event(line: str, nodes: Collection[str] = ()) -> str | None:
    """Returns the event for lines like this one, or None if it has no words or continues another line."""
    stamp = find_timestamp(line)
    prefix_length = stamp.end if stamp is not None and stamp.end <= MAX_PREFIX else 0
    # An indented line continues another, unless it has a timestamp: some servers, such as Consul, indent every line.
    if line[:1].isspace() and not prefix_length:
        return None
    structured = _MESSAGE_FIELD.search(line)
    message = structured[1] if structured else line[prefix_length:]
    fragments = _constant_fragments(message, nodes)
    return LOG + ".*".join(fragments) if fragments else None


def _constant_fragments(message: str, nodes: Collection[str]) -> list[str]:
    """Returns the first runs of words that would be the same in another instance of a message."""
    template = _WORD_WITH_DIGIT.sub("#", _MASKED.sub("#", message)[:300])
    for node in nodes:
        if node in template:
            template = re.sub(rf"\b{re.escape(node)}\b", "#", template)
    fragments = []
    words_left = MAX_WORDS
    for fragment in _CONSECUTIVE_WORDS.findall(template)[:MAX_FRAGMENTS]:
        if words := fragment.split()[:words_left]:
            fragments.append(" ".join(words))
            words_left -= len(words)
    return fragments
