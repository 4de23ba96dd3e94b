"""Decodes text files in UTF-8, or in UTF-16 or UTF-32 with a byte order mark."""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins like UTF-16's, so it comes first
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""A byte order mark -> its encoding."""


class NotText(ValueError):
    """The bytes cannot be decoded as text. `line` is the 1-based line number of the error."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")
        self.line = line
        self.reason = reason


def decode_text(data: bytes) -> str:
    """Decodes by the byte order mark, or as UTF-8. Raises NotText rather than guessing another encoding."""
    mark, encoding = next((each for each in _MARKS if data.startswith(each[0])), (b"", "utf-8"))
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(encoding, "replace")
        raise NotText(before.count("\n") + 1, f"it is not {encoding.upper()}: save it as UTF-8") from None
    if (at := text.find("\0")) >= 0:
        raise NotText(text.count("\n", 0, at) + 1, "a NUL byte, so this is not a text file")
    return text
