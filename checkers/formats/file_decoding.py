"""Decompresses history files and converts them to UTF-8.

Files may be gzipped, in any encoding of text_encoding.py, and have old Mac line endings.
"""

from __future__ import annotations

import codecs
import gzip
import io
import re
import zlib
from collections.abc import Collection, Mapping
from typing import Final

from raftstorm.checkers.formatting.text_encoding import NotText, decode_text, is_utf8
from raftstorm.checkers.history import HistoryError

MAX_BYTES: Final = 1 << 30
"""The limit for a decompressed history.jsonl: about three million operations."""
MAX_TEXT_BYTES: Final = 1 << 29
"""The limit for other formats, which need ten times their size in memory."""
MAX_LINES: Final = 20_000_000
"""Short or blank lines cost far more time and memory than their bytes suggest."""
MAX_OBJECTS: Final = 20_000_000
"""The same for JSON objects and EDN maps, which may all be on one line."""
MAX_EVENT_BYTES: Final = 1 << 24
"""The limit for one event: twice the size of a read of a million elements."""
_CHUNK_BYTES: Final = 1 << 20
_GZIP: Final = b"\x1f\x8b"
_CI_PREFIX: Final = re.compile(
    rb"^(?:[^\t\n]*\t[^\t\n]*\t)?(?:\xef\xbb\xbf)?"
    rb"\[?(?:\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?\]? ?",
    re.MULTILINE,
)
"""A timestamp as GitHub Actions and Jenkins add it. `gh run view --log` also puts the job and the step before it."""
_COLOR: Final = re.compile(rb"\x1b\[[0-9;]*m")
_OTHER_FILES: Final = {
    re.compile(rb"JEPSEN\0|[\x80-\xc1]"): (  # no text begins with those bytes
        "this is a binary file; instead of test.jepsen or test.fressian, use the history.edn next to it"
    ),
    re.compile(rb"PK\x03\x04|7z\xbc\xaf|.{257}ustar[\0 ]", re.DOTALL): (
        "this is an archive: unpack it, and pass the history file or the store directory"
    ),
    re.compile(
        rb"\xfd7zXZ|BZh\d1AY|\x28\xb5\x2f\xfd"
    ): "this file is compressed, but not with gzip: decompress it first",
    re.compile(rb"\s*<(?:!doctype html|html)", re.IGNORECASE): (
        "this is an HTML page, such as Porcupine's visualization: pass the operations that it was made from, "
        "which in Go are json.Marshal of the []porcupine.Operation"
    ),
}


def to_utf8(data: bytes) -> bytes:
    """Returns the content as UTF-8. Raises HistoryError if it is too large, corrupt, or another kind of file."""
    if data.startswith(_GZIP):
        data = _decompress(data)
    if len(data) > MAX_BYTES:
        raise _too_large("the file")
    for signature, reason in _OTHER_FILES.items():
        if signature.match(data, 0, 1000):
            raise HistoryError(1, reason)
    if not is_utf8(data):
        data = _decode(data).encode()
    data = data.removeprefix(codecs.BOM_UTF8)
    if b"\n" not in data:
        data = data.replace(b"\r", b"\n")
    _reject_many_lines([data])
    reject_long_lines(data, b"{")  # each reader has a stricter test, but comes to it only after several passes
    return data


def all_to_utf8(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Like `to_utf8`, for the files of one history, which share its limits."""
    texts, size = {}, 0
    for name, data in files.items():
        texts[name] = to_utf8(data)
        size += len(texts[name])
        if size > MAX_TEXT_BYTES:
            raise HistoryError(1, f"the files together exceed the limit of {MAX_TEXT_BYTES >> 20} MB")
    _reject_many_lines(texts.values())
    return texts


def _reject_many_lines(texts: Collection[bytes]) -> None:
    if sum(map(len, texts)) > MAX_LINES and sum(text.count(b"\n") for text in texts) > MAX_LINES:
        raise HistoryError(MAX_LINES + 1, f"the history exceeds the limit of {MAX_LINES:,} lines")


def strip_ci_prefixes(data: bytes) -> bytes:
    """Removes the timestamps and colors that a CI system adds to every line of a log."""
    return _COLOR.sub(b"", _CI_PREFIX.sub(b"", data)) if _CI_PREFIX.match(data[:1000]) else data


def reject_large(data: bytes) -> None:
    if len(data) > MAX_TEXT_BYTES:
        raise HistoryError(
            1, f"the file exceeds {MAX_TEXT_BYTES >> 20} MB, the limit for formats other than history.jsonl"
        )
    if len(data) > MAX_OBJECTS and data.count(b"{") > MAX_OBJECTS:
        raise HistoryError(1, f"the file exceeds the limit of {MAX_OBJECTS:,} objects")


def reject_long_lines(data: bytes, separator: bytes = b"\n") -> None:
    """Rejects oversized events cheaply, by checking that every window of MAX_EVENT_BYTES has a newline or separator."""
    begin = 0
    while len(data) - begin > MAX_EVENT_BYTES:
        end = data.rfind(b"\n", begin, begin + MAX_EVENT_BYTES)
        end = data.rfind(separator, begin, begin + MAX_EVENT_BYTES) if end < 0 else end
        if end < 0:
            raise event_too_large(data.count(b"\n", 0, begin) + 1)
        begin = end + 1


def event_too_large(line: int) -> HistoryError:
    return HistoryError(line, f"the event exceeds {MAX_EVENT_BYTES >> 20} MB")


def _decompress(data: bytes) -> bytes:
    unpacked = io.BytesIO()
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(data)) as packed:
            while piece := packed.read(_CHUNK_BYTES):
                unpacked.write(piece)
                if unpacked.tell() > MAX_BYTES:
                    raise _too_large("the decompressed file")
    except (EOFError, OSError, zlib.error):
        raise HistoryError(1, "the gzip data is corrupt or truncated") from None
    return unpacked.getvalue()


def _too_large(subject: str) -> HistoryError:
    return HistoryError(1, f"{subject} exceeds the limit of {MAX_BYTES >> 30} GiB")


def _decode(data: bytes) -> str:
    try:
        return decode_text(data)
    except NotText as error:
        raise HistoryError(error.line, error.reason) from None


def decode_utf8(data: bytes) -> str:
    """Decodes the result of `to_utf8`. Raises HistoryError if the data is empty, not text, or too large."""
    reject_large(data)
    text = _decode(data)
    if not text or text.isspace():
        raise HistoryError(1, "the file is empty")
    return text
