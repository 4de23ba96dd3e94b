"""Reads, writes and makes system calls in a process that ptrace has stopped."""

from __future__ import annotations

import ctypes
import mmap
import os
import signal
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property

from raftstorm.harness.on_nodes.clock.cpu_architectures import MACHINES

CONT, DETACH, SYSCALL = 7, 17, 24
GETREGSET, SETREGSET, SEIZE, INTERRUPT, LISTEN = range(0x4204, 0x4209)
EVENT_EXEC, EVENT_STOP = 4, 128
OPTIONS = 0x01 | 0x02 | 0x04 | 0x08 | 0x10
"""TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE and TRACEEXEC. Any thread may start a program."""
WAIT_ALL = 0x40000000
_SYSCALL_STOP = signal.SIGTRAP | 0x80
_GENERAL_REGISTERS = 1
_PR_SET_PTRACER = 0x59616D61

_LIBC = ctypes.CDLL(None, use_errno=True)


def ptrace(request: int, pid: int, address: int = 0, data: int = 0) -> None:
    if _LIBC.ptrace(*map(ctypes.c_long, (request, pid, address, data))) < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"ptrace: {os.strerror(number)}")


def allow_tracer(pid: int) -> None:
    """Lets a process that is not an ancestor trace this one. Kernels without Yama reject this, and do not need it."""
    _LIBC.prctl(_PR_SET_PTRACER, *map(ctypes.c_ulong, (pid, 0, 0, 0)))


def read_mappings(pid: int) -> list[tuple[range, str]]:
    """Returns the addresses and the path of each memory mapping."""
    with open(f"/proc/{pid}/maps", errors="surrogateescape") as file:
        rows = [line.rstrip("\n").split(maxsplit=5) for line in file]
    return [(range(*(int(end, 16) for end in row[0].split("-"))), "".join(row[5:])) for row in rows]


@contextmanager
def open_tracee(pid: int) -> Iterator[Tracee]:
    """Gives access to a process in a ptrace stop. Signals that arrive in the meantime are redelivered afterwards."""
    memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
    tracee = Tracee(pid, memory)
    try:
        yield tracee
    finally:
        os.close(memory)
        for number in tracee.deferred_signals:
            os.kill(pid, number)


class Tracee:
    """A process in a ptrace stop. All methods raise OSError, and ProcessLookupError if it has been killed."""

    def __init__(self, pid: int, memory: int) -> None:
        self.pid = pid
        self.machine = MACHINES[os.uname().machine]
        self.deferred_signals: list[int] = []
        self._memory = memory

    def read(self, address: int, size: int) -> bytes:
        data = os.pread(self._memory, size, address)
        if not data:
            raise ProcessLookupError
        return data

    def write(self, address: int, data: bytes) -> None:
        os.pwrite(self._memory, data, address)

    def write_words(self, address: int, words: Sequence[int]) -> None:
        self.write(address, struct.pack(f"<{len(words)}Q", *words))

    def write_strings(self, strings: Sequence[bytes]) -> list[int]:
        """Copies strings to new memory in the process, and returns their addresses."""
        address = self.allocate(sum(len(string) + 1 for string in strings))
        self.write(address, b"\0".join(strings))
        addresses = []
        for string in strings:
            addresses.append(address)
            address += len(string) + 1
        return addresses

    def allocate(self, size: int) -> int:
        flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS
        return self.syscall("mmap", 0, size, mmap.PROT_READ | mmap.PROT_WRITE, flags, -1, 0)

    def registers(self) -> list[int]:
        return self._transfer_registers(GETREGSET, ())

    def set_registers(self, values: Sequence[int]) -> None:
        self._transfer_registers(SETREGSET, values)

    @cached_property
    def vdso(self) -> tuple[int, bytes]:
        """The address and content of the kernel's vDSO."""
        for addresses, path in read_mappings(self.pid):
            if path == "[vdso]":
                return addresses.start, self.read(addresses.start, len(addresses))
        raise OSError("the kernel provides no vDSO")

    def syscall(self, name: str, *arguments: int) -> int:
        """Makes a system call in the process, and restore its registers."""
        saved = self.registers()
        self.enter_syscall(name, *arguments)
        self.resume_until_stop()
        result = self.registers()[self.machine.result]
        self.set_registers(saved)
        if result < 0:
            raise OSError(-result, f"{name}: {os.strerror(-result)}")
        return result

    def enter_syscall(self, name: str, *arguments: int) -> None:
        machine, registers = self.machine, self.registers()
        address, code = self.vdso
        registers[machine.program_counter] = address + code.index(machine.syscall_instruction)
        registers[machine.number] = machine.syscalls[name]
        if machine.restart is not None:
            registers[machine.restart] = -1
        for register, value in zip(machine.arguments, arguments, strict=False):
            registers[register] = value
        self.set_registers(registers)
        self.resume_until_stop()

    def resume_until_stop(self) -> int:
        """Runs until the process enters or leaves a system call, or execs. Returns the ptrace event, or 0."""
        while True:
            ptrace(SYSCALL, self.pid)
            _, status = os.waitpid(self.pid, WAIT_ALL)
            if not os.WIFSTOPPED(status):
                raise ProcessLookupError
            event, number = status >> 16, os.WSTOPSIG(status)
            if number == _SYSCALL_STOP or event == EVENT_EXEC:
                return event
            if not event:
                self.deferred_signals.append(number)

    def _transfer_registers(self, request: int, values: Sequence[int]) -> list[int]:
        registers = (ctypes.c_long * self.machine.register_count)(*values)
        vector = (ctypes.c_size_t * 2)(ctypes.addressof(registers), ctypes.sizeof(registers))
        ptrace(request, self.pid, _GENERAL_REGISTERS, ctypes.addressof(vector))
        return list(registers)
