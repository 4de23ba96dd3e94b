"""Reduces a log line to its template: the words that other instances of the same message would have too."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from raftstorm.checkers.servers.stack_traces import FATAL_SEVERITY, severity
from raftstorm.results.model.logs.lines import find_timestamp

Template = tuple[str, ...]

MAX_WORDS: Final = 9
MAX_FRAGMENTS: Final = 4
MAX_CHARACTERS: Final = 2000
"""The rest of a line is ignored, as it is by a trigger."""
MAX_PREFIX: Final = 60
"""A timestamp that ends within this many characters is part of the line's prefix, and not of its message."""
_MESSAGE_FIELD: Final = re.compile(r'\b(?:msg|message)(?:": ?|=)"((?:[^"\\]|\\.)*)')  # msg="..." or "msg": "..."
_WORD_WITH_DIGIT: Final = re.compile(r"(?<![\w./-])[\w./-]*\d[\w./-]*")
_MASKED: Final = re.compile(r"(?:\b\w++)?\[masked [\w.-]+\]\w*")
"""The stored log has this in place of a secret, but a trigger reads the live one."""
_CONSECUTIVE_WORDS: Final = re.compile(r"[A-Za-z][A-Za-z_-]+(?: [A-Za-z][A-Za-z_-]*)*")
_SAME_DIGIT: Final = str.maketrans("123456789", "0" * 9)


def template_of(line: str, nodes: Collection[str] = ()) -> Template:
    """Returns the first runs of constant words. There are none in a line that continues another, unless fatal.

    "n2 became leader at term 7, sending heartbeats" gives ("became leader at term", "sending heartbeats")."""
    line = line[:MAX_CHARACTERS]
    stamp = find_timestamp(line)
    prefix_length = stamp.end if stamp is not None and stamp.end <= MAX_PREFIX else 0
    # An indented line continues another, unless it has a timestamp: some servers, such as Consul, indent every line.
    if line[:1].isspace() and not prefix_length and severity(line) < FATAL_SEVERITY:
        return ()
    structured = _MESSAGE_FIELD.search(line)
    message = _WORD_WITH_DIGIT.sub("#", _MASKED.sub("#", structured[1] if structured else line[prefix_length:])[:300])
    for node in nodes:
        if node in message:
            message = re.sub(rf"\b{re.escape(node)}\b", "#", message)
    fragments = []
    words_left = MAX_WORDS
    for fragment in _CONSECUTIVE_WORDS.findall(message)[:MAX_FRAGMENTS]:
        if words := fragment.split()[:words_left]:
            fragments.append(" ".join(words))
            words_left -= len(words)
    return tuple(fragments)


def templates_of(lines: Iterable[str], nodes: Collection[str]) -> Iterator[Template]:
    """Is several times faster than `template_of`, since most lines differ from an earlier one only in digits."""
    known: dict[str, Template] = {}
    for line in lines:
        shape = line[:MAX_CHARACTERS].translate(_SAME_DIGIT)
        if shape not in known:
            known[shape] = template_of(line, nodes)
        yield known[shape]
