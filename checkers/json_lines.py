"""The records of a file of JSON lines, which stay in the file.

The traces of a long run take a kilobyte for each record as dicts. Here a record takes only its offsets, and each pass
decodes it again, into whatever type the reader needs.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final, TypeVar, overload

import msgspec

from raftstorm.checkers.derived import KeepsDerived

if TYPE_CHECKING:
    from raftstorm.checkers.operations.lazy_events import Bytes

T = TypeVar("T")
CHUNK_LINES: Final = 512
BLOCK_BYTES: Final = 1 << 18


class _AnyObject(msgspec.Struct, gc=False):
    """Decoding this checks a line's syntax, and creates none of its values."""


_object_decoder = msgspec.json.Decoder(_AnyObject)
_record_decoder = msgspec.json.Decoder(dict[str, Any], float_hook=float)  # the hook accepts numbers of any size


class JsonLines(Sequence[dict[str, Any]], KeepsDerived):
    """The lines that are JSON objects. Others are left out, since a writer that is killed truncates its line."""

    def __init__(self, data: Bytes) -> None:
        self._data = data
        self._begins = array("q")
        self._ends = array("q")
        offset = 0
        for line in _split_lines(data):
            if _is_object(line):
                self._begins.append(offset)
                self._ends.append(offset + len(line))
            offset += len(line)

    def decoded_chunks(self, decoder: msgspec.json.Decoder[T]) -> Iterator[list[T]]:
        """Yields all records, a few hundred at a time. Raises ValidationError if one lacks the decoder's type."""
        for first in range(0, len(self), CHUNK_LINES):
            begins = self._begins[first : first + CHUNK_LINES]
            ends = self._ends[first : first + CHUNK_LINES]
            offset = begins[0]
            text = self._data[offset : ends[-1]]
            yield [decoder.decode(text[begin - offset : end - offset]) for begin, end in zip(begins, ends, strict=True)]

    def __len__(self) -> int:
        return len(self._begins)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        for chunk in self.decoded_chunks(_record_decoder):
            yield from chunk

    @overload
    def __getitem__(self, at: int) -> dict[str, Any]: ...

    @overload
    def __getitem__(self, at: slice) -> list[dict[str, Any]]: ...

    def __getitem__(self, at: int | slice) -> dict[str, Any] | list[dict[str, Any]]:
        if isinstance(at, slice):
            return [self[row] for row in range(len(self))[at]]
        return _record_decoder.decode(self._data[self._begins[at] : self._ends[at]])

    def __reduce__(self) -> tuple[Any, ...]:
        """A checker may send a trace to another process, which cannot use the open file."""
        return JsonLines, (self._data[:],)


def _split_lines(data: Bytes) -> Iterator[bytes]:
    unfinished: list[bytes] = []
    for offset in range(0, len(data), BLOCK_BYTES):
        finished, newline, rest = data[offset : offset + BLOCK_BYTES].rpartition(b"\n")
        if newline:
            yield from BytesIO(b"".join([*unfinished, finished, newline]))
            unfinished = []
        unfinished.append(rest)
    yield b"".join(unfinished)


def _is_object(line: bytes) -> bool:
    try:
        _object_decoder.decode(line.decode())  # skipped strings are not checked for their encoding
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return False
    return True
