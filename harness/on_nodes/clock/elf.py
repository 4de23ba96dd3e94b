"""Reads the sections and symbols of 64-bit little-endian ELF files."""

from __future__ import annotations

import mmap
import struct
from collections.abc import Iterator
from typing import NamedTuple

MAGIC = b"\x7fELF\x02\x01"
_FUNCTION = 2
_SYMBOL = struct.Struct("<IBBHQQ")
_SECTION = struct.Struct("<IIQQQQI")


class Section(NamedTuple):
    name: int
    kind: int
    flags: int
    address: int
    offset: int
    size: int
    link: int


class Symbol(NamedTuple):
    name: str
    value: int
    value_offset: int
    """The position of `value` in the file."""


class Elf:
    def __init__(self, data: bytes | mmap.mmap) -> None:
        self._data = data
        (table,) = struct.unpack_from("<Q", data, 40)
        size, count, names = struct.unpack_from("<HHH", data, 58)
        self._table = [Section(*_SECTION.unpack_from(data, table + size * index)) for index in range(count)]
        self.sections = {self._string(self._table[names], section.name): section for section in self._table}

    def content(self, name: str) -> bytes:
        section = self.sections[name]
        return self._data[section.offset : section.offset + section.size]

    def contains(self, data: bytes) -> bool:
        return self._data.find(data) >= 0

    def functions(self, table: str) -> Iterator[Symbol]:
        """Yields the functions in a symbol table, such as ".dynsym"."""
        section = self.sections[table]
        for offset in range(section.offset, section.offset + section.size, _SYMBOL.size):
            name, info, _, _, value, _ = _SYMBOL.unpack_from(self._data, offset)
            if info & 15 == _FUNCTION:
                yield Symbol(self._string(self._table[section.link], name), value, offset + 8)

    def _string(self, table: Section, index: int) -> str:
        start = table.offset + index
        return self._data[start : self._data.find(b"\0", start)].decode(errors="replace")
