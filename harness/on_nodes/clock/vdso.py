"""Builds a process's private vDSO. The kernel's own is only read.

The new memory is contiguous: a copy of the vDSO, a page of code, the context page and the shared control page.
"""

from __future__ import annotations

import mmap
import os
import struct

from raftstorm.harness.on_nodes.clock.cpu_architectures import TRAMPOLINE_SIZE
from raftstorm.harness.on_nodes.clock.elf import Elf
from raftstorm.harness.on_nodes.clock.offset_files import PAGE
from raftstorm.harness.on_nodes.clock.ptrace import Tracee, read_mappings

STUB = "stub.o"
"""The compiled clock_stub.ll, in the launcher's directory."""
AT_SYSINFO_EHDR = 33
"""The entry of the auxiliary vector that holds the address of the vDSO."""
_REPLACED = ("clock_gettime", "gettimeofday", "time")
_RECORDS_OFFSET = 16
"""The position of the last field of `%context` in clock_stub.ll."""
_MAP_FIXED = 0x10
_AT_FDCWD = -100


class PrivateVdso:
    def __init__(self, directory: str) -> None:
        self._control_path = f"{directory}/{PAGE}"
        with open(f"{directory}/{STUB}", "rb") as file:
            stub = Elf(file.read())
        self._code = stub.content(".text")
        self._entries = {symbol.name.removeprefix("skewed_"): symbol.value for symbol in stub.functions(".symtab")}

    def install(self, tracee: Tracee) -> int:
        """Maps the private vDSO into a process, and returns its address."""
        original, image = tracee.vdso
        base = tracee.allocate(len(image) + 3 * mmap.PAGESIZE)
        code, context, control = (base + len(image) + page * mmap.PAGESIZE for page in range(3))
        self._map_control(tracee, control)
        stub = code + len(_REPLACED) * TRAMPOLINE_SIZE
        tracee.write(stub, self._code)
        copy = bytearray(image)
        for symbol in Elf(image).functions(".dynsym"):
            name, target = symbol.name.removeprefix("__vdso_").removeprefix("__kernel_"), original + symbol.value
            if name == "clock_gettime":
                tracee.write_words(context, [target, control, 0])
            if name in _REPLACED:
                target = code + _REPLACED.index(name) * TRAMPOLINE_SIZE
                tracee.write(target, tracee.machine.trampoline(context, stub + self._entries[name]))
            # Other functions stay in the original: they find the kernel's data relative to their own address.
            struct.pack_into("<q", copy, symbol.value_offset, target - base)
        tracee.write(base, bytes(copy))
        tracee.syscall("mprotect", base, context - base, mmap.PROT_READ | mmap.PROT_EXEC)
        return base

    def set_records(self, tracee: Tracee, enabled: bool) -> None:
        """Sets whether a process's clock readings count as evidence. It need not be stopped."""
        for addresses, path in read_mappings(tracee.pid):
            if path == self._control_path:
                tracee.write_words(addresses.start - mmap.PAGESIZE + _RECORDS_OFFSET, [int(enabled)])

    def _map_control(self, tracee: Tracee, address: int) -> None:
        tracee.write(address, os.fsencode(self._control_path))
        file = tracee.syscall("openat", _AT_FDCWD, address, os.O_RDWR)
        protection = mmap.PROT_READ | mmap.PROT_WRITE
        tracee.syscall("mmap", address, mmap.PAGESIZE, protection, mmap.MAP_SHARED | _MAP_FIXED, file, 0)
        tracee.syscall("close", file)
