"""Everything that differs between processor architectures: registers, system call numbers and one jump."""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from typing import NamedTuple


class Machine(NamedTuple):
    """The register layout and system call numbers of a CPU architecture.

    Registers are given as indexes into the kernel's `user_regs_struct`."""

    register_count: int
    program_counter: int
    stack_pointer: int
    number: int
    """The register that selects a system call."""
    arguments: tuple[int, ...]
    result: int
    restart: int | None
    """The register that must be -1 so that the kernel does not restart an interrupted system call."""
    syscall_instruction: bytes
    syscalls: Mapping[str, int]
    trampoline: Callable[[int, int], bytes]
    """Return code that passes a constant as the third argument to the function at an address."""


def _x86_64_trampoline(argument: int, function: int) -> bytes:
    return b"".join(
        (
            b"\x48\xba" + struct.pack("<Q", argument),  # mov rdx, argument
            b"\x48\xb8" + struct.pack("<Q", function),  # mov rax, function
            b"\xff\xe0",  # jmp rax
        )
    )


def _aarch64_trampoline(argument: int, function: int) -> bytes:
    instructions = (
        0x58000082,  # ldr x2, argument
        0x580000B0,  # ldr x16, function
        0xD61F0200,  # br x16
        0xD503201F,  # nop, to align the constants
    )
    return struct.pack("<4I2Q", *instructions, argument, function)


TRAMPOLINE_SIZE = 32
MACHINES = {
    "x86_64": Machine(
        register_count=27,
        program_counter=16,
        stack_pointer=19,
        number=10,
        arguments=(14, 13, 12, 7, 9, 8),
        result=10,
        restart=15,
        syscall_instruction=b"\x0f\x05",  # syscall
        syscalls={"close": 3, "mmap": 9, "mprotect": 10, "execve": 59, "openat": 257},
        trampoline=_x86_64_trampoline,
    ),
    "aarch64": Machine(
        register_count=34,
        program_counter=32,
        stack_pointer=31,
        number=8,
        arguments=(0, 1, 2, 3, 4, 5),
        result=0,
        restart=None,
        syscall_instruction=struct.pack("<I", 0xD4000001),  # svc #0
        syscalls={"close": 57, "mmap": 222, "mprotect": 226, "execve": 221, "openat": 56},
        trampoline=_aarch64_trampoline,
    ),
}
"""The supported machines, by the name that `uname -m` prints."""
