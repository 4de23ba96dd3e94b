"""The arguments, environment and auxiliary vector that the kernel puts on a new program's stack."""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterator, Sequence
from itertools import count

from raftstorm.harness.on_nodes.clock.ptrace import Tracee

_WORD = 8
_ALIGNMENT = 16


class InitialStack:
    """The stack of a process that is stopped before its first instruction. Changes take effect with `save`."""

    def __init__(self, tracee: Tracee) -> None:
        self._tracee = tracee
        self._address = tracee.registers()[tracee.machine.stack_pointer]
        words = self._read_words()
        next(words)  # the number of arguments
        self._arguments = list(iter(words.__next__, 0))
        pointers = list(iter(words.__next__, 0))
        self.auxiliary = {key: next(words) for key in iter(words.__next__, 0)}
        self._environment = list(zip(read_environment(tracee.pid), pointers, strict=True))
        self._size = len(self._words())

    def variable(self, name: bytes) -> bytes:
        return next((entry[len(name) + 1 :] for entry, _ in self._environment if entry.startswith(name + b"=")), b"")

    def replace_variables(self, names: Collection[bytes], entries: Sequence[bytes]) -> None:
        """Removes the named environment variables, and adds entries of the form NAME=VALUE."""
        self._environment = [item for item in self._environment if item[0].partition(b"=")[0] not in names]
        if entries:
            self._environment += zip(entries, self._tracee.write_strings(entries), strict=True)

    def save(self) -> None:
        """Writes the modified stack back to the process.

        It grows downwards, since the strings that it points to lie above it."""
        words, registers = self._words(), self._tracee.registers()
        address = (self._address - _WORD * max(0, len(words) - self._size)) // _ALIGNMENT * _ALIGNMENT
        self._tracee.write_words(address, words)
        registers[self._tracee.machine.stack_pointer] = address
        self._tracee.set_registers(registers)

    def _words(self) -> list[int]:
        environment = [pointer for _, pointer in self._environment]
        auxiliary = [word for pair in self.auxiliary.items() for word in pair]
        return [len(self._arguments), *self._arguments, 0, *environment, 0, *auxiliary, 0, 0]

    def _read_words(self) -> Iterator[int]:
        for address in count(self._address, _WORD):
            yield struct.unpack("<Q", self._tracee.read(address, _WORD))[0]


def read_environment(pid: int) -> list[bytes]:
    with open(f"/proc/{pid}/environ", "rb") as file:
        return file.read().split(b"\0")[:-1]
