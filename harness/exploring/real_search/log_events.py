"""Turns the lines of a server's log into events that a trigger can wait for, and sorts them by topic.

An event is written as in a trigger's `on`: "log REGEX", or a change of status such as "elected". The regular expression
is the line's template: its first words, with everything that contains a digit left open.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Final

from raftstorm.results.model.logs.lines import find_timestamp

LOG: Final = "log "
STATUS_EVENTS: Final = ("elected", "step-down")
SNAPSHOT: Final = "snapshot"
OTHER: Final = "other"
TOPICS: Final = {
    SNAPSHOT: re.compile(r"^(?!.*recover).*((?<!no )snap ?shot|checkpoint|state transfer|full (re)?sync)", re.I),
    "compaction": re.compile(r"compact|truncat|\btrim|purg|defrag|rotat|rewrit|segment|flush", re.I),
    "election": re.compile(
        r"elect|vot(e|ing)|leader|candidate|follower|campaign|primary|promot|failover|step.*down", re.I
    ),
    "recovery": re.compile(r"recover|restor|replay|restart|\bload|repair|catch.?up|caught up", re.I),
    "membership": re.compile(r"member|conf\w* ?change|configuration|learner|\bjoin", re.I),
}
"""The steps of a protocol, in which a crash is most likely to do harm. The first match counts."""
PASSIVE: Final = re.compile(r"\b(sen[dt]|skip|ignor|drop|fail(ed)? to|too long)", re.I)
"""A server that logs one of these is not changing its own state."""
MAX_WORDS: Final = 9
MAX_FRAGMENTS: Final = 4
MAX_PREFIX: Final = 60
"""A timestamp that ends within this many characters is part of the line's prefix, and not of its message."""
_MESSAGE: Final = re.compile(r'\b(?:msg|message)(?:": ?|=)"((?:[^"\\]|\\.)*)')
_VARIABLE: Final = re.compile(r"(?<![\w./-])[\w./-]*\d[\w./-]*")
_FRAGMENT: Final = re.compile(r"[A-Za-z][A-Za-z_-]+(?: [A-Za-z][A-Za-z_-]*)*")


def log_event(line: str, nodes: Collection[str] = ()) -> str | None:
    """Returns the event for lines like this one, or None if it has no words or continues another line."""
    stamp = find_timestamp(line)
    prefix = stamp.end if stamp is not None and stamp.end <= MAX_PREFIX else 0
    if line[:1].isspace() and not prefix:  # some servers, such as Consul, indent every line
        return None
    line = structured[1] if (structured := _MESSAGE.search(line)) else line[prefix:]
    line = _VARIABLE.sub("#", line[:300])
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


@lru_cache(maxsize=4096)
def topic_of(event: str) -> str:
    return next((topic for topic, words in TOPICS.items() if words.search(event)), OTHER)
