"""Foreign text on its way out: to terminals, which obey control characters, and to files and streams, which cannot hold
every character. Unsafe characters become visible escapes, so that nothing is lost and nothing is obeyed.
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

_UNPRINTABLE: Final = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff\ud800-\udfff]")
"""Control characters, characters that change the direction of the text around them, and single surrogates."""


def printable(text: str) -> str:
    """One line, without anything that a terminal or a page would obey."""
    return _UNPRINTABLE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def for_terminal(text: str, encoding: str | None = None) -> str:
    """Lines that can be shown. `encoding`: the terminal's, which may have few characters; None: it has all."""
    safe = "\n".join(map(printable, text.split("\n")))
    return safe.encode(encoding, "backslashreplace").decode(encoding) if encoding else safe


def encodable(text: str) -> str:
    """Text that UTF-8 can represent. File names that are not UTF-8 arrive as single surrogates."""
    return text.encode("utf-8", "backslashreplace").decode()


def to_json(value: Any) -> bytes:
    """A JSON value with safe text in all its parts."""
    try:
        return msgspec.json.encode(value)
    except UnicodeEncodeError:
        return msgspec.json.encode(_encodable(msgspec.to_builtins(value)))


def _encodable(value: Any) -> Any:
    if isinstance(value, str):
        return encodable(value)
    if isinstance(value, dict):
        return {_encodable(name): _encodable(each) for name, each in value.items()}
    return [_encodable(each) for each in value] if isinstance(value, list | tuple) else value
