"""Sanitizes untrusted text for terminals, which interpret control characters, and for files, which cannot encode every
character. Unsafe characters become visible escapes, so no information is lost.
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from raftstorm.results.storage.masking import mask

_UNPRINTABLE: Final = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff\ud800-\udfff]")
"""Matches control characters, bidirectional overrides and lone surrogates."""


def printable(text: str) -> str:
    """Escapes line breaks and every character that a terminal or browser would interpret, and masks secrets."""
    return _UNPRINTABLE.sub(lambda match: f"\\u{ord(match[0]):04x}", mask(text))


def for_terminal(text: str, encoding: str | None = None) -> str:
    """Escapes unsafe characters except line breaks, and those that the terminal's `encoding` cannot represent."""
    safe = "\n".join(map(printable, text.split("\n")))
    return safe.encode(encoding, "backslashreplace").decode(encoding) if encoding else safe


def encodable(text: str) -> str:
    """Escapes lone surrogates, which appear in file names that are not valid UTF-8."""
    return text.encode("utf-8", "backslashreplace").decode()


def to_json(value: Any) -> bytes:
    """Encodes a value as JSON, escaping lone surrogates in all its strings."""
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
