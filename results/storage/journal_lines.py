"""Encodes and decodes the lines of a journal.

A resumed batch appends to a journal that another version may have begun, so each line starts with its format number.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar

import msgspec

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.format_versions import unsupported_format
from raftstorm.results.storage.migration.chain import apply_steps

E = TypeVar("E")
Steps = Sequence[Callable[[dict[str, Any]], dict[str, Any]]]


class LineFormat(Generic[E]):
    """The lines of one msgspec type or tagged union. A type that has no migration `steps` yet needs no number."""

    def __init__(self, entry_type: Any, steps: Steps = ()) -> None:
        self._steps = steps
        self._decoder = msgspec.json.Decoder(entry_type)
        self._prefix = b'{"format":%d,' % len(steps) if steps else b""

    def encode(self, entry: E) -> bytes:
        line = msgspec.json.encode(entry) + b"\n"
        return self._prefix + line.removeprefix(b"{") if self._prefix else line

    def decode(self, line: bytes, source: object) -> E:
        """Raises MsgspecError, or a StoreError that names the `source` if the format is too new."""
        if not line.startswith(self._prefix):  # today's lines need no detour through a dictionary
            line = self._migrate(line, source)
        entry: E = self._decoder.decode(line)
        return entry

    def _migrate(self, line: bytes, source: object) -> bytes:
        record = msgspec.json.decode(line, type=dict[str, Any])
        if reason := unsupported_format(str(source), record.get("format"), len(self._steps), record.get("version")):
            raise StoreError(reason)
        return msgspec.json.encode(apply_steps(self._steps, record, record.get("format")))
