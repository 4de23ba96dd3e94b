"""Transcodes large EDN histories to JSON.

Parsing EDN in Python takes several times as long as checking the history. A large file with one map per line, which is
how Jepsen writes them, is therefore transcoded to JSON lines by a compiled loop and then decoded by msgspec. The loop
handles the common subset of EDN and leaves other lines to edn.py.
"""

from __future__ import annotations

import re
from typing import Final

import msgspec

from raftstorm.checkers.formats.edn import KeyAndValue, read_all
from raftstorm.checkers.formats.edn_values import as_json
from raftstorm.checkers.formats.file_decoding import MAX_EVENT_BYTES, reject_large

MIN_TRANSCODED_BYTES: Final = 1 << 23
"""Below this size, loading the compiled loop costs more than it saves."""
_ORDERED_RESULT: Final = re.compile(rb":drain|[\[(]:r\s")
_SEEK: Final = re.compile(rb'"seek-to-beginning\?"[\s:]+true')
_FIRST_LINE: Final = re.compile(rb"(\[?)[{#][^\n]*\}\r?\n")


def transcode_large(data: bytes) -> bytes | None:
    """Returns the events as JSON with the same line numbers, or None if the file must be parsed as EDN."""
    reject_large(data)
    if len(data) < MIN_TRANSCODED_BYTES or (first := _FIRST_LINE.match(data)) is None:
        return None
    is_vector = bool(first[1])  # the maps may be enclosed in [ and ]
    begin, end = (1, data.rfind(b"]")) if is_vector else (0, len(data))
    if end < 0 or data[end + 1 :].strip():
        return None
    import numpy as np

    from raftstorm.checkers.formats.edn_transcoder import transcode_lines

    source, target = np.frombuffer(data, np.uint8), np.empty(2 * len(data) + 8, np.uint8)
    pieces: list[bytes | memoryview] = []
    written = 0
    while begin < end:
        begin, size = transcode_lines(source, begin, end, target[written:], MAX_EVENT_BYTES)
        pieces.append(target[written : written + size].data)
        written += size
        if begin < end:  # the compiled loop stopped at a line that it cannot handle
            line_end = data.find(b"\n", begin, end) + 1 or end
            if (line := _transcode_in_python(data[begin:line_end])) is None:
                return None
            pieces.append(line)
            begin = line_end
    lines = b"".join(pieces)
    del pieces, target
    # A seek to the beginning is offset 0. records.py could translate that too, but with three times the memory.
    return _SEEK.sub(b'"log_index":0', lines)


def _transcode_in_python(line: bytes) -> bytes | None:
    if b"#{" in line and _ORDERED_RESULT.search(line):  # JSON would hide that the result is a set
        return None
    try:
        match [element for _, element in read_all(line.decode())]:
            case []:
                return b"\n"
            case [dict() as event] if not isinstance(event.get("value"), KeyAndValue):
                return msgspec.json.encode(as_json(1, event)) + b"\n"
    except ValueError:
        pass  # Either the map spans several lines, or the EDN parser will report the error with its line.
    return None
