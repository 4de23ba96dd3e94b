"""Locates the libfaketime shared library in its Python package."""

from __future__ import annotations

import platform
from importlib.metadata import PackageNotFoundError, files
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import CannotRun

LIBRARY: Final = "libfaketime.so.1"
_ELF_MACHINE: Final = slice(18, 20)
"""Where an ELF file names its machine."""
_MACHINES: Final = {62: "x86_64", 183: "aarch64"}


def faketime_machine() -> str:
    """The kind of machine that the library is for, as `uname -m` prints it. Raises CannotRun."""
    number = int.from_bytes(faketime_library()[_ELF_MACHINE], "little")
    return _MACHINES.get(number, platform.machine())


def faketime_library() -> bytes:
    """The content of the shared library. Raises CannotRun."""
    return faketime_path().read_bytes()


def faketime_path() -> Path:
    """Return the path of the PyPI build, because Debian's build breaks time.sleep. Raises CannotRun."""
    try:
        carried = [file for file in files("libfaketime") or () if file.name == LIBRARY]
    except PackageNotFoundError:
        carried = []
    if not carried:
        raise CannotRun(
            "The Python package libfaketime, which clock faults need, is not installed or has no library: "
            "on Linux, install it with `pip install libfaketime`."
        )
    return Path(str(carried[0].locate()))
