"""The compiled loop that transcodes EDN lines to JSON lines. Tests compare it with edn.py.

It handles maps, vectors, integers, nil, booleans, ASCII keywords, and strings without escapes.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
import numpy.typing as npt

from raftstorm.checkers.jit import compiled

Bytes = npt.NDArray[np.uint8]

NEWLINE, QUOTE, COLON, COMMA, BACKSLASH, MINUS, ZERO, NINE, BRACE, SPACE = b'\n":,\\-09{ '
INVALID, BLANK, OPEN, CLOSE, ATOM = range(5)
CLASSES: Final = np.full(256, INVALID, np.uint8)
CLASSES[[*b" ,\t\r"]], CLASSES[[*b"[{"]], CLASSES[[*b"]}"]] = BLANK, OPEN, CLOSE
CLASSES[[byte for byte in range(128) if chr(byte).isalnum() or chr(byte) in ":-_.?!/*+<>="]] = ATOM
NIL, NIL_KEYWORD, TRUE, FALSE = (int.from_bytes(word) for word in (b"nil", b":nil", b"true", b"false"))
_to_int64: Any = np.int64
NULL: Final = tuple(b"null")
MAX_DEPTH: Final = 30


@compiled
def transcode_lines(source: Bytes, at: int, end: int, target: Bytes, max_line_bytes: int) -> tuple[int, int]:
    """Transcodes lines up to the first unsupported one. Returns that line's offset and the number of bytes written.

    `target` must be more than twice as long as the input."""
    brackets, items = np.zeros(MAX_DEPTH + 1, np.int64), np.zeros(MAX_DEPTH + 1, np.int64)
    depth, size, line, line_size = 0, 0, at, 0
    while at < end:
        byte = source[at]
        kind = CLASSES[byte]
        at += 1
        if kind == BLANK:
            continue
        if byte == NEWLINE:
            if depth or at - line > max_line_bytes:
                break
            target[size] = NEWLINE
            size += 1
            line, line_size, items[0] = at, size, 0
            continue
        in_map, odd = brackets[depth] == BRACE, items[depth] & 1
        if kind == CLOSE:
            if not _may_close(byte, brackets[depth], items[depth]):
                break
            target[size] = byte
            depth, size = depth - 1, size + 1
            continue
        if not _may_start_item(byte, depth, items[0]):
            break
        if items[depth]:
            target[size] = _separator(brackets[depth], items[depth])
            size += 1
        items[depth] += 1
        first, length, word, digits = size, 1, _to_int64(byte), int(ZERO <= byte <= NINE)
        target[size] = QUOTE if byte == COLON else byte
        if kind == OPEN and depth < MAX_DEPTH:
            depth += 1
            brackets[depth], items[depth] = byte, 0
        elif byte == QUOTE:
            copied = _copy_plain_text(source, at, end, target, size + length)
            at, length = at + copied, length + copied
            if at == end or source[at] != QUOTE:
                break
            at += 1
        elif kind == ATOM:
            while at < end and CLASSES[source[at]] == ATOM:
                following = source[at]
                target[size + length] = following
                at, length, word = at + 1, length + 1, word << 8 | following
                digits += ZERO <= following <= NINE
            if word in (NIL, NIL_KEYWORD):
                target[size], target[size + 1], target[size + 2], target[size + 3] = NULL
                length = 4
            elif not _is_supported(byte, length, word, digits, source[at - max(digits, 1)]):
                break
        else:
            break
        size += length
        if target[first] == QUOTE:
            target[size] = QUOTE
            size += 1
        elif in_map and not odd:  # JSON keys must be strings
            break
    return line, line_size


@compiled
def _may_close(byte: int, opener: int, items: int) -> bool:
    """In ASCII, a closing bracket is two after its opener. A map needs a value for each key."""
    return byte == opener + 2 and not (opener == BRACE and items & 1)


@compiled
def _may_start_item(byte: int, depth: int, items_on_line: int) -> bool:
    """A line holds exactly one map."""
    return depth > 0 or (byte == BRACE and items_on_line == 0)


@compiled
def _separator(opener: int, items: int) -> int:
    return COLON if opener == BRACE and items & 1 else COMMA


@compiled
def _copy_plain_text(source: Bytes, start: int, end: int, target: Bytes, to: int) -> int:
    """Copies up to the first quote, backslash or control character. Returns the number of bytes."""
    for at in range(start, end):
        byte = source[at]
        if byte < SPACE or byte in (QUOTE, BACKSLASH):
            return at - start
        target[to + at - start] = byte
    return end - start


@compiled
def _is_supported(first: int, length: int, word: int, digits: int, first_digit: int) -> bool:
    """Returns True for a keyword, a boolean or a plain integer. `word` holds the atom's last eight bytes."""
    if first == COLON:
        return length > 1
    integer = 0 < digits < 20 and digits == length - (first == MINUS) and (first_digit != ZERO or length == 1)
    return integer or word in (TRUE, FALSE)
