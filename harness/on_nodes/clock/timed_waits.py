"""Preloads libfaketime into the programs whose timed waits an offset in the vDSO would break.

glibc's pthread_cond_timedwait passes an absolute wall-clock deadline to the kernel, whose clock is not skewed, so the
wait would be off by the offset. libfaketime converts the deadline back. Go and musl compute relative timeouts, and need
no help. The preloaded copy exports only the condition variable functions, so the time itself always comes from the
vDSO.
"""

from __future__ import annotations

import mmap
import os
import re
from collections.abc import Sequence
from contextlib import suppress

from raftstorm.harness.on_nodes.clock.elf import Elf
from raftstorm.harness.on_nodes.clock.offset_files import FAKETIME_OFFSET
from raftstorm.harness.on_nodes.clock.ptrace import read_mappings
from raftstorm.harness.on_nodes.clock.stack import InitialStack

LIBRARY = "libfaketime-waits.so"
_PRELOAD = b"LD_PRELOAD"
_GO_SECTIONS = {".go.buildinfo", ".note.go.buildid", ".gopclntab"}


class TimedWaits:
    """Preloads libfaketime into new programs by editing their environment.

    It does nothing if the library is not in `directory`."""

    def __init__(self, directory: str) -> None:
        self._library = os.fsencode(f"{directory}/{LIBRARY}")
        self._settings = {
            b"FAKETIME_TIMESTAMP_FILE": os.fsencode(f"{directory}/{FAKETIME_OFFSET}"),
            b"FAKETIME_NO_CACHE": b"1",
            b"FAKETIME_DONT_FAKE_MONOTONIC": b"1",
            b"FAKETIME_FORCE_MONOTONIC_FIX": b"0",  # otherwise monotonic waits return at once, and the JVM spins
        }
        self._needed: set[bytes] = set()
        self._versions: set[bytes] = set()
        if os.path.exists(self._library):
            names = _read_elf(os.fsdecode(self._library)).content(".dynstr").split(b"\0")
            self._needed = {name for name in names if re.fullmatch(rb"lib(?!faketime)\w+\.so\.\d", name)}
            self._versions = {name for name in names if name.startswith(b"GLIBC_")}

    def configure(self, pid: int, stack: InitialStack) -> None:
        """Adds libfaketime to the environment of a program that needs it, and removes it from programs that merely
        inherited it."""
        preloads = [path for path in re.split(rb"[: ]", stack.variable(_PRELOAD)) if path and path != self._library]
        variables: dict[bytes, bytes] = {}
        with suppress(KeyError, IndexError):  # a program without section headers cannot be examined
            if self._applies_to(pid) and not _uses_jemalloc(pid, preloads):
                preloads.append(self._library)
                variables |= self._settings
        if preloads:
            variables[_PRELOAD] = b":".join(preloads)
        stack.replace_variables({_PRELOAD, *self._settings}, [b"=".join(item) for item in variables.items()])

    def _applies_to(self, pid: int) -> bool:
        """Returns True for a dynamically linked glibc program, other than Go, that can load the library."""
        loaders = [path for _, path in read_mappings(pid) if re.search(r"/ld-(linux|2\.)[^/]*$", path)]
        if not self._needed or not loaders or _GO_SECTIONS & _read_elf(f"/proc/{pid}/exe").sections.keys():
            return False
        # An older glibc, or an image without libm, would refuse to start the program.
        libraries = f"/proc/{pid}/root{os.path.dirname(loaders[0])}"
        if not all(os.path.exists(f"{libraries}/{name.decode()}") for name in {*self._needed, b"libc.so.6"}):
            return False
        available = set(_read_elf(f"{libraries}/libc.so.6").content(".dynstr").split(b"\0"))
        return max(self._versions, key=_version_key) in available


def _uses_jemalloc(pid: int, preloads: Sequence[bytes]) -> bool:
    """Returns True if the program uses jemalloc, which deadlocks with libfaketime at startup."""
    program = _read_elf(f"/proc/{pid}/exe")
    if any(b"libjemalloc" in names for names in (*preloads, program.content(".dynstr"))):
        return True
    defines_malloc = any(symbol.name == "malloc" and symbol.value for symbol in program.functions(".dynsym"))
    return defines_malloc and program.contains(b"<jemalloc>")


def _version_key(version: bytes) -> list[int]:
    return [int(number) for number in re.findall(rb"\d+", version)]


def _read_elf(path: str) -> Elf:
    with open(path, "rb") as file:
        return Elf(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ))
