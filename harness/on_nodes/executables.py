"""Switches a server's executable for an upgrade, and verifies that the server has started from it."""

from __future__ import annotations

import filecmp
import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

from raftstorm.harness.on_nodes.server_processes import process_table, read, with_descendants

NAME_FILE = ".name"
ACCESS_TIMEOUT_S = 2.0


def select(version_directory: str, command: str) -> None:
    """Links a version's executable, if it has one, into the directory above. It clears the file's access time."""
    source = Path(version_directory, command)
    target = Path(version_directory).parent / command
    target.unlink(missing_ok=True)
    if source.exists():
        os.link(source, target)
        os.utime(target, ns=(0, target.stat().st_mtime_ns))
    shutil.copy(Path(version_directory, NAME_FILE), target.parent)


def was_launched(file: str, pid: int) -> bool:
    """Returns True if a server was launched from this file, or if there is none because it is the installed one.

    A new access time shows that the start has loaded it, even if it is a wrapper that has since replaced itself. Where
    access times are not kept, it must be the executable or an argument of a server process."""
    deadline = time.monotonic() + ACCESS_TIMEOUT_S
    while os.path.exists(file) and os.stat(file).st_atime_ns == 0:
        if time.monotonic() > deadline:
            return any(_runs(each, file) for each in with_descendants([pid], process_table()))
        time.sleep(0.05)
    return True


def _runs(pid: int, file: str) -> bool:
    arguments = [os.path.join(f"/proc/{pid}/cwd", word) for word in read(f"/proc/{pid}/cmdline").split("\0")]
    for path in (f"/proc/{pid}/exe", *arguments):
        with suppress(OSError):
            if os.path.isfile(path) and filecmp.cmp(path, file, shallow=False):
                return True
    return False
