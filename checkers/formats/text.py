"""Bytes as text: the only place where a file is unpacked and decoded, or refused because of its encoding.

People's files may be compressed by gzip, in UTF-16 (as Windows saves "Unicode"), with a byte order mark, or with the
line ends of an old Mac. After `opened` all are UTF-8. A code page such as Latin-1, which no file names, is refused, not
guessed.
"""

from __future__ import annotations

import codecs
import gzip
import io
import re
import zlib
from typing import Final

from raftstorm.checkers.history import HistoryError

MOST_BYTES: Final = 1 << 30
"""For a history in our own format, unpacked: three times a million operations."""
MOST_TEXT_BYTES: Final = 1 << 29
"""For a history in any other format, which takes ten times its size in memory while it is read."""
MOST_EVENT_BYTES: Final = 1 << 24
"""For one event: a final read of a million elements has half of that."""
_PIECE: Final = 1 << 20
_GZIP: Final = b"\x1f\x8b"
_JEPSEN: Final = b"JEPSEN\0"
_MARKS: Final = (
    (b"\xff\xfe\0\0", "utf-32"),
    (b"\0\0\xfe\xff", "utf-32"),
    (b"\xff\xfe", "utf-16"),
    (b"\xfe\xff", "utf-16"),
)
_CI_PREFIX: Final = re.compile(
    rb"^(?:[^\t\n]*\t[^\t\n]*\t)?(?:\xef\xbb\xbf)?"
    rb"\[?(?:\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?\]? ?",
    re.MULTILINE,
)
"""A timestamp as GitHub Actions and Jenkins add it. `gh run view --log` also puts the job and the step before it."""
_COLOR: Final = re.compile(rb"\x1b\[[0-9;]*m")
_OTHER_FILE: Final = "this is a binary file; instead of test.jepsen or test.fressian, use the history.edn next to it"


def opened(data: bytes) -> bytes:
    """The file's content, in UTF-8. Raises HistoryError if it is too large, damaged, or Jepsen's binary form."""
    if data.startswith(_GZIP):
        data = _unpacked(data)
    if len(data) > MOST_BYTES:
        raise _too_large("the file")
    if data.startswith(_JEPSEN):
        raise HistoryError(1, _OTHER_FILE)
    encoding = _encoding(data)
    if encoding is not None:
        try:
            data = data.decode(encoding).encode()
        except UnicodeError:
            raise HistoryError(1, f"the {encoding.upper()} text is corrupt or truncated") from None
    data = data.removeprefix(codecs.BOM_UTF8)
    return data.replace(b"\r", b"\n") if b"\n" not in data else data


def strip_ci_prefixes(data: bytes) -> bytes:
    """Removes the timestamps and colors that a CI system adds to every line of a log."""
    return _COLOR.sub(b"", _CI_PREFIX.sub(b"", data)) if _CI_PREFIX.match(data[:1000]) else data


def reject_large(data: bytes) -> None:
    if len(data) > MOST_TEXT_BYTES:
        raise HistoryError(1, f"the file exceeds {MOST_TEXT_BYTES >> 20} MB, the limit for all except history.jsonl")


def _unpacked(data: bytes) -> bytes:
    unpacked = io.BytesIO()
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(data)) as packed:
            while piece := packed.read(_PIECE):
                unpacked.write(piece)
                if unpacked.tell() > MOST_BYTES:
                    raise _too_large("the decompressed file")
    except (EOFError, OSError, zlib.error):
        raise HistoryError(1, "the gzip data is corrupt or truncated") from None
    return unpacked.getvalue()


def _too_large(subject: str) -> HistoryError:
    return HistoryError(1, f"{subject} exceeds the limit of {MOST_BYTES >> 30} GiB")


def _encoding(data: bytes) -> str | None:
    """For text that is not UTF-8: by the byte order mark, or by the zero byte in each of the first two characters."""
    for mark, name in _MARKS:
        if data.startswith(mark):
            return name
    zeros = tuple(byte == 0 for byte in data[:4])
    return "utf-16-le" if zeros == (False, True) * 2 else "utf-16-be" if zeros == (True, False) * 2 else None


def decoded(data: bytes) -> str:
    """Raises HistoryError, with the line, if it is empty, not text, or too large."""
    reject_large(data)
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        if error.start < 4 and len(data) > 4:
            raise HistoryError(1, f"not UTF-8: {_OTHER_FILE}") from None
        raise HistoryError(data.count(b"\n", 0, error.start) + 1, "not UTF-8") from None
    if (at := text.find("\0")) >= 0:
        raise HistoryError(text.count("\n", 0, at) + 1, "a NUL byte, so this is no text")
    if not text or text.isspace():
        raise HistoryError(1, "the file is empty")
    return text
