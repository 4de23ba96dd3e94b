"""Decodes text files in UTF-8, UTF-16 or UTF-32. Code pages such as Latin-1 cannot be recognized, and are rejected."""

from __future__ import annotations

from json import detect_encoding


class NotText(ValueError):
    """The bytes cannot be decoded as text. `line` is the 1-based line number of the error."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")
        self.line = line
        self.reason = reason


def is_utf8(data: bytes) -> bool:
    """Returns whether `decode_text` would take the data for UTF-8. It looks only at the first bytes."""
    return detect_encoding(data).startswith("utf-8")


def decode_text(data: bytes) -> str:
    """Decodes a file, which has a byte order mark or begins with ASCII characters. Raises NotText."""
    encoding = detect_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(encoding, "replace").count("\n") + 1
        if is_utf8(data):
            raise NotText(line, "it is not UTF-8: save it as UTF-8") from None
        raise NotText(line, f"the {encoding.upper()} text is corrupt or truncated") from None
    if "\0" in text:
        raise NotText(text.count("\n", 0, text.index("\0")) + 1, "a NUL byte, so this is not a text file")
    return text
